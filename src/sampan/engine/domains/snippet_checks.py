"""Find the lines of a site's snippet that Caddy accepts, but that defeat an access control. Pure.

Caddy sorts directives by their kind, and treats a missing password as an error. Only the snippet's
own text is read, without the files that it imports.
"""

import re
from itertools import takewhile

from msgspec import Struct

_WORD = re.compile(r'"(?:\\.|[^"\\])*"|`[^`]*`|#.*|\n|\S+')
_SORTED_FIRST = {"handle", "handle_path", "route"}
_ANSWERS = {"respond", "file_server", "reverse_proxy", "php_fastcgi"}
_REFUSALS = {"respond", "abort", "error"}
_BY_ADDRESS = re.compile(r"\b(?:remote|client)_ip\b")
_PLAIN_START = re.compile(r"/[\w/.-]*")
_NEXT_CONDITION = re.compile(r"\w+|}")
_STATUS = re.compile(r"[2-5]\d\d")


class _Directive(Struct, frozen=True):
    """A top-level directive, with the tokens of its block."""

    line: int
    words: list[str]


def explain_defeated_guard(snippet: str, *, has_login: bool) -> str:
    """Describe a line that defeats an access control, and its fix; return "" if there is none."""
    directives = _parse(snippet)
    by_address = {
        directive.words[0]: _list_path_prefixes(directive)
        for directive in directives
        if directive.words[0].startswith("@") and _BY_ADDRESS.search(" ".join(directive.words))
    }
    guards: list[_Directive] = []
    for directive in directives:
        name, *words = directive.words
        passed = [
            guard for guard in guards if _passes(directive, guard, by_address[guard.words[1]])
        ]
        if name in _REFUSALS and words and words[0] in by_address:
            guards.append(directive)
        elif passed:
            guard = passed[0]
            return (
                f"line {guard.line} doesn't protect the `{name}` of line {directive.line}, which "
                f"Caddy runs first: put it into `handle {guard.words[1]} {{ }}`, or below that "
                "block if it is meant to be public"
            )
        elif has_login and _replaces_each_error(directive):
            return (
                f"line {directive.line} also replaces the password prompt: limit its response "
                "with `@down expression {err.status_code} >= 500`"
            )
    return ""


def _list_path_prefixes(matcher: _Directive) -> list[str]:
    """Return the path prefixes that a matcher is limited to; "" stands for any path."""
    words = matcher.words
    if words.count("path") != 1 or words.count("{") != 1:
        return [""]
    start = words.index("path")
    if "not" in (words[1], words[start - 1]):
        return [""]
    patterns = takewhile(lambda word: not _NEXT_CONDITION.fullmatch(word), words[start + 1 :])
    return [_cut_at_wildcard(pattern) for pattern in patterns]


def _cut_at_wildcard(pattern: str) -> str:
    plain = _PLAIN_START.match(pattern)
    return plain[0].lower() if plain else ""


def _passes(block: _Directive, guard: _Directive, prefixes: list[str]) -> bool:
    """Return whether a block serves restricted paths first, without repeating the restriction."""
    answers_first = block.words[0] in _SORTED_FIRST and not _ANSWERS.isdisjoint(block.words)
    if not answers_first or guard.words[1] in block.words:
        return False
    handled = _cut_at_wildcard(block.words[1])
    return any(handled.startswith(prefix) or prefix.startswith(handled) for prefix in prefixes)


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
