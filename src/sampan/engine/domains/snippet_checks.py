"""Find the lines of a site's snippet that Caddy accepts, but that defeat a guard. Pure.

Caddy sorts directives by their kind, and takes a missing password for an error. Only the snippet's
own text is read, without the files that it imports.
"""

import re

from msgspec import Struct

_WORD = re.compile(r'"(?:\\.|[^"\\])*"|`[^`]*`|#.*|\n|\S+')
_SORTED_FIRST = {"handle", "handle_path", "route"}
_ANSWERS = {"respond", "file_server", "reverse_proxy", "php_fastcgi"}
_REFUSALS = {"respond", "abort", "error"}
_BY_ADDRESS = re.compile(r"\b(?:remote|client)_ip\b")
_STATUS = re.compile(r"[2-5]\d\d")


class _Directive(Struct, frozen=True):
    """A directive outside of all blocks, with the words of its own block."""

    line: int
    words: list[str]


def explain_defeated_guard(snippet: str, *, has_login: bool) -> str:
    """Return the line that doesn't do what it seems to, with its mend, or ""."""
    directives = _parse(snippet)
    by_address = {
        directive.words[0]
        for directive in directives
        if directive.words[0].startswith("@") and _BY_ADDRESS.search(" ".join(directive.words))
    }
    guard = None
    for directive in directives:
        name, *words = directive.words
        if name in _REFUSALS and words and words[0] in by_address:
            guard = directive
        elif guard and _passes(directive, guard):
            return (
                f"line {guard.line} doesn't guard the `{name}` of line {directive.line}, which"
                f" Caddy runs first: put it into `handle {guard.words[1]} {{ }}`, or below that"
                " block if it is for everybody"
            )
        elif has_login and _replaces_each_error(directive):
            return (
                f"line {directive.line} also replaces the question for the password: limit its"
                " answer by `@down expression {err.status_code} >= 500`"
            )
    return ""


def _passes(block: _Directive, guard: _Directive) -> bool:
    """Return whether a block answers before a guard, and doesn't repeat it."""
    answers_first = block.words[0] in _SORTED_FIRST and not _ANSWERS.isdisjoint(block.words)
    return answers_first and guard.words[1] not in block.words


def _replaces_each_error(directive: _Directive) -> bool:
    words = directive.words
    if words[:2] != ["handle_errors", "{"] or any(word.startswith("@") for word in words):
        return False
    return "redir" in words or "reverse_proxy" in words or any(map(_STATUS.fullmatch, words))


def _parse(snippet: str) -> list[_Directive]:
    directives: list[_Directive] = []
    line = 1
    depth = 0
    is_first = True
    for word in _WORD.findall(snippet):
        if word == "\n":
            is_first = depth == 0
        elif not word.startswith("#"):
            if is_first:
                directives.append(_Directive(line, []))
            directives[-1].words.append(word)
            depth += {"{": 1, "}": -1}.get(word, 0)
            is_first = False
        line += word.count("\n")
    return directives
