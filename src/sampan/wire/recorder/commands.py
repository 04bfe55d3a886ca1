"""Shell quoting that makes any command safe to paste into sh, bash, zsh and fish."""

from collections.abc import Iterable

from sampan.lib.text.lazy_regex import compile_lazily

_SAFE_ARG = compile_lazily(r"[A-Za-z0-9_@+:,./-][A-Za-z0-9_@+:,./=-]*")
_ESCAPED = compile_lazily(r"([\\'])")  # fish reads these two inside single quotes too


def join_command(args: Iterable[str]) -> str:
    """Quote and join the arguments; nonprintable characters become question marks."""
    return " ".join(arg if _SAFE_ARG.fullmatch(arg) else _quote(arg) for arg in args)


def _quote(arg: str) -> str:
    """Single-quote the argument, escaping backslashes and single quotes outside the quotes.

    Nonprintable characters become question marks.
    """
    parts = _ESCAPED.split("".join(char if char.isprintable() else "?" for char in arg))
    quoted = (
        f"\\{part}" if index % 2 else part and f"'{part}'" for index, part in enumerate(parts)
    )
    return "".join(quoted) or "''"
