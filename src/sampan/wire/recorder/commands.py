"""Shell quoting that makes any command safe to paste into sh, bash, zsh and fish."""

from collections.abc import Iterable

from sampan.lib.text.latepattern import compile_lazily

_PLAIN = compile_lazily(r"[A-Za-z0-9_@+:,./-][A-Za-z0-9_@+:,./=-]*")
_ESCAPED = compile_lazily(r"([\\'])")  # fish reads these two inside single quotes too


def join_command(words: Iterable[str]) -> str:
    """Quote and join the arguments; nonprintable characters become question marks."""
    return " ".join(word if _PLAIN.fullmatch(word) else _quote(word) for word in words)


def _quote(word: str) -> str:
    parts = _ESCAPED.split("".join(sign if sign.isprintable() else "?" for sign in word))
    quoted = (f"\\{part}" if at % 2 else part and f"'{part}'" for at, part in enumerate(parts))
    return "".join(quoted) or "''"
