"""`.env` files in Compose's grammar, and the raw one of `docker run --env-file`.

NAME=value            up to the end of the line or ` #`, variables replaced
NAME='value'          literal, may span lines
NAME="value"          escapes (\\n, \\", \\$ ...) and variables replaced, may span lines
NAME: value           the same as with =
NAME                  taken from the environment, and omitted if unset there
export NAME=value     the word export is skipped
# comment
"""

import re
from collections.abc import Mapping

from sampan.compose.load.template import (
    BadInterpolation,
    ExpansionTooLarge,
    Lookup,
    MessageCallback,
    RequiredVariableMissing,
    limit_expansion,
    substitute,
)
from sampan.errors import InvalidArgument
from sampan.lib.text.lazy_regex import compile_lazily

_EXPORT = compile_lazily(r"export[ \t\v\f\r]+")
_ESCAPE = compile_lazily(r'\\(?:[abcfnrtv$"\\]|0\d{0,3})')
_CONTROLS = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}
_ESCAPE_VALUES = {**_CONTROLS, '"': '"', "\\": "\\", "$": "$$"}
_BLANKS_AND_COMMENTS = compile_lazily(r"(?:\s+|#[^\n]*)*")
_NAME = compile_lazily(r"[\w.\[\] \t\v\f\r\x85\xa0-]*")
_SPACES = compile_lazily(r"[ \t\v\f\r\x85\xa0]*")
_REST_OF_LINE = compile_lazily(r"[^\n]*")
_ESCAPED_CHAR = compile_lazily(r"\\(.)", re.DOTALL)
_QUOTED = {mark: compile_lazily(rf"{mark}(?:[^{mark}\\]|\\.)*{mark}", re.DOTALL) for mark in "'\""}


class BadLine(InvalidArgument):
    def __init__(self, line: int, problem: str) -> None:
        super().__init__(f"line {line}: {problem}")


def parse_env_file(
    text: str,
    file: str,
    values: dict[str, str],
    lookup: Lookup = lambda _name: None,
    *,
    file_format: str = "",
    on_unset: MessageCallback | None = None,
) -> None:
    """Add an env file's variables to `values`.

    `file_format` is "", ".env" or "raw". Later lines see earlier ones, and `lookup` wins over them.
    `on_unset` is called with each unknown variable. Raises InvalidArgument for another format or
    invalid content.
    """
    if file_format not in {"", ".env", "raw"}:
        raise InvalidArgument(f'unsupported env_file format "{file_format}"')
    text = text.removeprefix("\ufeff")
    try:
        if file_format == "raw":
            _parse_raw(text, values, lookup)
        else:
            _Parser(text, values, lookup, on_unset).parse()
    except (BadLine, BadInterpolation, ExpansionTooLarge, RequiredVariableMissing) as error:
        raise InvalidArgument(f"failed to read {file}: {error.message}") from error


def _parse_raw(text: str, values: dict[str, str], lookup: Lookup) -> None:
    """Add an env file's literal `NAME=value` lines to `values`; look bare names up.

    Skips blank lines, comments and unset bare names. Raises BadLine for an empty name or a name
    with whitespace.
    """
    for number, line in enumerate(text.splitlines(), 1):
        stripped = line.lstrip()
        if not stripped or stripped.startswith("#"):
            continue
        name, separator, value = stripped.partition("=")
        if not name:
            raise BadLine(number, f"no variable name on line '{stripped}'")
        if any(char in " \t" for char in name):
            raise BadLine(number, f"variable '{name}' contains whitespaces")
        if (resolved := value if separator else lookup(name)) is not None:
            values[name] = resolved


class _Parser:
    def __init__(
        self, text: str, values: dict[str, str], lookup: Lookup, on_unset: MessageCallback | None
    ) -> None:
        self._text = text
        self._position = 0
        self._values = values
        self._lookup = lookup
        self._expand = limit_expansion(self._look_up)
        self._on_unset = on_unset

    @property
    def _line_number(self) -> int:
        """Return the number of the line at the current position."""
        return self._text.count("\n", 0, self._position) + 1

    def _look_up(self, name: str) -> str | None:
        """Return a variable's value from the outer lookup, or else from earlier lines."""
        value = self._lookup(name)
        return self._values.get(name) if value is None else value

    def parse(self) -> None:
        """Parse all assignments of the `.env` text into the parser's values.

        A bare name gets its value from the outer lookup, and is skipped if unset there. Raises
        BadLine and the errors of `substitute`.
        """
        self._consume(_BLANKS_AND_COMMENTS)
        while self._position < len(self._text):
            self._consume(_EXPORT)
            name, is_bare = self._read_name()
            value = self._lookup(name) if is_bare else self._read_value()
            if value is not None:
                self._values[name] = value
            self._consume(_BLANKS_AND_COMMENTS)

    def _consume(self, pattern: re.Pattern[str]) -> str:
        """Consume and return what the pattern matches at the current position, if anything."""
        match = pattern.match(self._text, self._position)
        self._position = match.end() if match else self._position
        return match[0] if match else ""

    def _read_name(self) -> tuple[str, bool]:
        """Consume a variable's name and its separator; return the name, and whether it is bare.

        Raises BadLine if the name contains a space or an invalid character.
        """
        start = self._position
        name = self._consume(_NAME).rstrip()
        separator = self._text[self._position : self._position + 1]
        if separator not in "=:\n":
            line = self._text[start:].partition("\n")[0]
            raise BadLine(
                self._line_number, f'unexpected character "{separator}" in variable name "{line}"'
            )
        if " " in name:
            raise BadLine(self._line_number, "key cannot contain a space")
        self._position += len(separator)
        return name, separator in {"", "\n"}

    def _read_value(self) -> str:
        """Consume a `.env` value and return it, with variables expanded unless single-quoted.

        Raises BadLine for an unterminated quote, and the errors of `substitute`.
        """
        self._consume(_SPACES)
        quote = self._text[self._position : self._position + 1]
        if quote not in _QUOTED:
            value = self._consume(_REST_OF_LINE).split(" #", 1)[0].rstrip()
            return substitute(value, self._expand, self._on_unset)
        quoted = self._consume(_QUOTED[quote])
        if not quoted:
            raise BadLine(
                self._line_number, f"unterminated quoted value {self._consume(_REST_OF_LINE)}"
            )
        value = _ESCAPED_CHAR.sub(lambda pair: quote if pair[1] == quote else pair[0], quoted[1:-1])
        if quote == "'":
            return value
        return substitute(_ESCAPE.sub(_unescape, value), self._expand, self._on_unset)


def _unescape(match: re.Match[str]) -> str:
    """Return a backslash escape's character; an escaped `$` becomes `$$`, for `substitute`.

    An octal escape needs three digits after its 0. Other escapes are unchanged.
    """
    escape = match[0][1:]
    if escape.startswith("0"):
        digits = escape[1:]
        is_octal = len(digits) == 3 and all(digit in "01234567" for digit in digits)
        return chr(int(digits, 8)) if is_octal else match[0]
    return _ESCAPE_VALUES.get(escape, match[0])


def chain_lookup(*sources: Mapping[str, str]) -> Lookup:
    """Return a lookup that takes a name from the first source that has it."""

    def lookup(name: str) -> str | None:
        return next((source[name] for source in sources if name in source), None)

    return lookup
