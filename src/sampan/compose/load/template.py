"""Variables in text: `$V`, `${V}`, `${V:-x}`, `${V-x}`, `${V:?x}`, `${V?x}`, `${V:+x}`, `${V+x}`.

The argument of an operator may contain nested variables. `$$` is a literal dollar sign, as is a `$`
that starts none of these forms. Unset variables without a default expand to "" and are reported. An
unterminated `${` is an error.
"""

import re
from collections.abc import Callable, Iterator

from sampan.errors import InvalidArgument
from sampan.lib.records import LightRecord

Lookup = Callable[[str], str | None]
MessageCallback = Callable[[str], None]

_NAME = re.compile(r"[_a-zA-Z][_a-zA-Z0-9]*")
_OPERATORS = (":-", ":?", ":+", "-", "?", "+")
MAX_DEPTH = 50
MAX_EXPANSION_BYTES = 32 << 20


def format_unset_warning(name: str) -> str:
    return f'The "{name}" variable is not set. Defaulting to a blank string.'


class BadInterpolation(InvalidArgument):
    def __init__(self, text: str) -> None:
        super().__init__(f'Invalid template: "{text}"')
        self.text = text


class RequiredVariableMissing(InvalidArgument):
    def __init__(self, name: str, reason: str) -> None:
        suffix = f": {reason}" if reason else ""
        super().__init__(f"required variable {name} is missing a value{suffix}")
        self.name = name


class ExpansionTooLarge(InvalidArgument):
    def __init__(self, name: str) -> None:
        super().__init__(
            f"variables expand to more than {MAX_EXPANSION_BYTES >> 20} MB in one file, at ${name}"
        )


def count_bytes(text: str) -> int:
    """Return the text's size in UTF-8."""
    return len(text) if text.isascii() else len(text.encode(errors="replace"))


def limit_expansion(lookup: Lookup) -> Lookup:
    """Return a lookup for one file, which raises ExpansionTooLarge past the size limit."""
    total_bytes = 0

    def look_up(name: str) -> str | None:
        nonlocal total_bytes
        value = lookup(name)
        total_bytes += count_bytes(value or "")
        if total_bytes > MAX_EXPANSION_BYTES:
            raise ExpansionTooLarge(name)
        return value

    return look_up


class VariableReference(LightRecord, frozen=True):
    """One use of a variable; `operator` is empty for a bare one."""

    name: str
    operator: str = ""
    argument: str = ""


def parse(text: str) -> Iterator[str | VariableReference]:
    """Yield the parts of `text`: literal text and references. Raises BadInterpolation."""
    start = 0
    while True:
        dollar = text.find("$", start)
        if dollar < 0:
            if text[start:]:
                yield text[start:]
            return
        if text[start:dollar]:
            yield text[start:dollar]
        next_char = text[dollar + 1 : dollar + 2]
        if next_char == "$":
            yield "$"
            start = dollar + 2
        elif next_char == "{":
            end = _find_closing_brace(text, dollar + 1)
            if end < 0:
                raise BadInterpolation(text)
            yield _parse_braced(text[dollar + 2 : end], text)
            start = end + 1
        else:
            name = _NAME.match(text, dollar + 1)
            yield VariableReference(name[0]) if name else "$"
            start = name.end() if name else dollar + 1


def _find_closing_brace(text: str, brace: int) -> int:
    """Return the index of the brace that closes the one at `brace`, or -1."""
    depth = 0
    index = brace
    while index < len(text):
        if text[index] == "}":
            depth -= 1
            if depth == 0:
                return index
        elif text[index] == "{":
            depth += 1
        index += 1
    return -1


def _parse_braced(inner: str, template: str) -> VariableReference:
    """Parse the inside of `${...}` to name, operator and argument; errors show `template`."""
    name = _NAME.match(inner)
    if name is None:
        raise BadInterpolation(template)
    rest = inner[name.end() :]
    if not rest:
        return VariableReference(name[0])
    for operator in _OPERATORS:
        if rest.startswith(operator):
            return VariableReference(name[0], operator, rest[len(operator) :])
    raise BadInterpolation(template)


def substitute(
    text: str, lookup: Lookup, on_unset: MessageCallback | None = None, depth: int = 0
) -> str:
    """Interpolate `text`, calling `on_unset` for each variable with no value and no default.

    Raises BadInterpolation for invalid syntax or nesting beyond MAX_DEPTH, and
    RequiredVariableMissing if a `?` check fails.
    """
    if "$" not in text:
        return text
    if depth > MAX_DEPTH:
        raise BadInterpolation(text)
    return "".join(
        part if isinstance(part, str) else _evaluate(part, lookup, on_unset, depth)
        for part in parse(text)
    )


def _evaluate(
    reference: VariableReference, lookup: Lookup, on_unset: MessageCallback | None, depth: int
) -> str:
    """Return a variable reference's value, applying its `-`, `+` or `?` operator.

    The operator's argument is interpolated even if it is not used. Calls `on_unset` for an unset
    variable without an operator. Raises RequiredVariableMissing.
    """
    value = lookup(reference.name)
    operator = reference.operator
    if not operator:
        if value is None and on_unset is not None:
            on_unset(reference.name)
        return value or ""
    is_set = value is not None and (value != "" or ":" not in operator)
    argument = substitute(reference.argument, lookup, on_unset, depth + 1)
    match operator[-1]:
        case "-":
            return value or "" if is_set else argument
        case "+":
            return argument if is_set else value or ""
        case _:
            if not is_set:
                raise RequiredVariableMissing(reference.name, argument)
            return value or ""


def list_references(text: str) -> Iterator[VariableReference]:
    """Yield every variable that `text` mentions, also in defaults; nothing if it is malformed."""
    if "$" not in text:
        return
    try:
        parts = list(parse(text))
    except BadInterpolation:
        return
    for part in parts:
        if isinstance(part, VariableReference):
            yield part
            if part.operator[-1:] in {"-", "+"}:
                yield from list_references(part.argument)
