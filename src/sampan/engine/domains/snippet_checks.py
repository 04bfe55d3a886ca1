"""Find the lines of a site's snippet that Caddy accepts, but that defeat an access control. Pure.

Caddy sorts directives by their kind, and treats a missing password as an error. Only the snippet's
own text is read, without the files that it imports.
"""

import re
from itertools import takewhile

from msgspec import Struct

_TOKEN = re.compile(r'"(?:\\.|[^"\\])*"|`[^`]*`|#.*|\n|\S+')
_SORTED_FIRST = {"handle", "handle_path", "route"}
_RESPONDING_DIRECTIVES = {"respond", "file_server", "reverse_proxy", "php_fastcgi"}
_DENYING_DIRECTIVES = {"respond", "abort", "error"}
_IP_MATCHER = re.compile(r"\b(?:remote|client)_ip\b")
_LITERAL_PREFIX = re.compile(r"/[\w/.-]*")
_NEXT_CONDITION = re.compile(r"\w+|}")
_STATUS = re.compile(r"[2-5]\d\d")


class _Directive(Struct, frozen=True):
    """A top-level directive, with the tokens of its block."""

    line: int
    tokens: list[str]


def explain_bypassed_restriction(snippet: str, *, has_login: bool) -> str:
    """Describe a line that defeats an access control, and its fix; return "" if there is none.

    It finds an IP restriction that a later `handle` or `route` block bypasses and, with
    `has_login`, a `handle_errors` that replaces the password prompt.
    """
    directives = _parse(snippet)
    ip_matchers = {
        directive.tokens[0]: _list_path_prefixes(directive)
        for directive in directives
        if directive.tokens[0].startswith("@") and _IP_MATCHER.search(" ".join(directive.tokens))
    }
    restrictions: list[_Directive] = []
    for directive in directives:
        name, *args = directive.tokens
        bypassed = [
            restriction
            for restriction in restrictions
            if _bypasses(directive, restriction, ip_matchers[restriction.tokens[1]])
        ]
        if name in _DENYING_DIRECTIVES and args and args[0] in ip_matchers:
            restrictions.append(directive)
        elif bypassed:
            restriction = bypassed[0]
            return (
                f"line {restriction.line} doesn't protect the `{name}` of line {directive.line}, "
                f"which Caddy runs first: put it into `handle {restriction.tokens[1]} {{ }}`, "
                "or below that block if it is meant to be public"
            )
        elif has_login and _replaces_all_errors(directive):
            return (
                f"line {directive.line} also replaces the password prompt: limit its response "
                "with `@down expression {err.status_code} >= 500`"
            )
    return ""


def _list_path_prefixes(matcher: _Directive) -> list[str]:
    """Return the path prefixes that a matcher is limited to; "" stands for any path."""
    tokens = matcher.tokens
    if tokens.count("path") != 1 or tokens.count("{") != 1:
        return [""]
    start = tokens.index("path")
    if "not" in (tokens[1], tokens[start - 1]):
        return [""]
    patterns = takewhile(lambda token: not _NEXT_CONDITION.fullmatch(token), tokens[start + 1 :])
    return [_cut_at_wildcard(pattern) for pattern in patterns]


def _cut_at_wildcard(pattern: str) -> str:
    """Return the literal start of a path pattern in lower case; "" unless it begins with `/`."""
    plain = _LITERAL_PREFIX.match(pattern)
    return plain[0].lower() if plain else ""


def _bypasses(block: _Directive, restriction: _Directive, prefixes: list[str]) -> bool:
    """Return whether a block serves restricted paths first, without repeating the restriction."""
    answers_first = block.tokens[0] in _SORTED_FIRST and not _RESPONDING_DIRECTIVES.isdisjoint(
        block.tokens
    )
    if not answers_first or restriction.tokens[1] in block.tokens:
        return False
    handled = _cut_at_wildcard(block.tokens[1])
    return any(handled.startswith(prefix) or prefix.startswith(handled) for prefix in prefixes)


def _replaces_all_errors(directive: _Directive) -> bool:
    """Return whether this is a `handle_errors` that redirects, proxies or sets a status.

    One that is limited by status codes or a named matcher doesn't count.
    """
    tokens = directive.tokens
    if tokens[:2] != ["handle_errors", "{"] or any(token.startswith("@") for token in tokens):
        return False
    return "redir" in tokens or "reverse_proxy" in tokens or any(map(_STATUS.fullmatch, tokens))


def _parse(snippet: str) -> list[_Directive]:
    """Split a snippet into top-level directives with their line numbers, dropping comments."""
    directives: list[_Directive] = []
    line = 1
    depth = 0
    is_first = True
    for token in _TOKEN.findall(snippet):
        if token == "\n":  # noqa: S105 - a token of the Caddyfile
            is_first = depth == 0
        elif not token.startswith("#"):
            if is_first:
                directives.append(_Directive(line, []))
            directives[-1].tokens.append(token)
            depth += {"{": 1, "}": -1}.get(token, 0)
            is_first = False
        line += token.count("\n")
    return directives
