"""Splits template text into tokens: literal text, and the words of each action.

A token is a tuple (kind, offset, value); kinds are "text", "open", "close", and inside actions
"field", "variable", "word", "string", "number", "char", and the punctuation itself. Trim
markers (`{{-`, `-}}`) and comments are resolved here.
"""

from __future__ import annotations

from sampan.lib.gotemplate.nodes import TemplateError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Generator, Iterator

    Token = tuple[str, int, str]

_WHITESPACE = " \t\r\n"
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "\\": "\\", '"': '"', "'": "'", "a": "\a", "0": "\0"}
_HEX_LENGTHS = {"x": 2, "u": 4, "U": 8}


def make_parse_error(text: str, offset: int, reason: str) -> TemplateError:
    """Return a parse error that names the line of `offset`."""
    line = text.count("\n", 0, offset) + 1
    return TemplateError(f"template: :{line}: {reason}")


def scan_tokens(text: str) -> Iterator[Token]:
    """Yield a template's tokens. Raises TemplateError for invalid syntax."""
    position = 0
    trim = False
    while position < len(text):
        start = text.find("{{", position)
        literal = text[position:] if start < 0 else text[position:start]
        if trim:
            literal = literal.lstrip(_WHITESPACE)
        if start < 0:
            if literal:
                yield "text", position, literal
            return
        action_start = start + 2
        if (
            text.startswith("-", action_start)
            and text[action_start + 1 : action_start + 2] in _WHITESPACE
        ):
            literal = literal.rstrip(_WHITESPACE)
            action_start += 1
        if literal:
            yield "text", position, literal
        comment_end = _find_comment_end(text, action_start)
        if comment_end:
            position, trim = comment_end
            continue
        yield "open", start, "{{"
        position, trim = yield from _scan_action(text, action_start)


def _find_comment_end(text: str, action_start: int) -> tuple[int, bool] | None:
    """Return the end of a comment that starts here, and whether it trims; None if there is none.

    Raises TemplateError if the comment is unclosed, or the closing braces do not follow it.
    """
    begin = action_start
    while begin < len(text) and text[begin] in _WHITESPACE:
        begin += 1
    if not text.startswith("/*", begin):
        return None
    end = text.find("*/", begin)
    if end < 0:
        raise make_parse_error(text, begin, "unclosed comment")
    end += 2
    if text.startswith("}}", end):
        return end + 2, False
    rest = text[end:].lstrip(_WHITESPACE)
    if rest.startswith("-}}"):
        return len(text) - len(rest) + 3, True
    raise make_parse_error(text, begin, "comment ends before closing delimiter")


def _scan_action(text: str, position: int) -> Generator[Token, None, tuple[int, bool]]:
    """Yield one action's tokens; return the offset of the next text and whether to trim it.

    Each run of whitespace is one "space" token, and the last token is "close". Raises
    TemplateError.
    """
    while position < len(text):
        character = text[position]
        if text.startswith("}}", position):
            yield "close", position, "}}"
            return position + 2, False
        if character in _WHITESPACE:
            end = position
            while end < len(text) and text[end] in _WHITESPACE:
                end += 1
            if text.startswith("-}}", end):
                yield "close", end, "-}}"
                return end + 3, True
            yield "space", position, " "
            position = end
            continue
        token = _scan_token(text, position)
        yield token
        position += len(token[2])
    raise make_parse_error(text, position, "unclosed action")


_QUOTES = {'"': "string", "`": "raw", "'": "char"}


def _scan_token(text: str, position: int) -> Token:
    """Return the token at `position` within an action, as written. Raises TemplateError."""
    character = text[position]
    if character in _QUOTES:
        return _QUOTES[character], position, text[position : _find_closing_quote(text, position)]
    if text.startswith(":=", position):
        return ":=", position, ":="
    if character in "=|(),":
        return character, position, character
    following = text[position + 1 : position + 2]
    if character.isdecimal() or (character in "+-." and following.isdecimal()):
        return _scan_number(text, position)
    return _scan_word(text, position)


def _scan_word(text: str, position: int) -> Token:
    """Return a "dot", "field", "variable" or "word" token. Raises TemplateError for others."""
    character = text[position]
    end = position + 1
    while end < len(text) and (text[end].isalnum() or text[end] == "_"):
        end += 1
    word = text[position:end]
    if character == ".":
        return ("dot" if word == "." else "field"), position, word
    if character == "$":
        return "variable", position, word
    if character.isalpha() or character == "_":
        return "word", position, word
    raise make_parse_error(text, position, f'unexpected "{character}" in command')


def _scan_number(text: str, position: int) -> Token:
    """Return a "number" token with all following letters, digits, "." and "_", unvalidated."""
    end = position + 1
    while end < len(text) and (text[end].isalnum() or text[end] in "._"):
        end += 1
    return "number", position, text[position:end]


def _find_closing_quote(text: str, position: int) -> int:
    """Return the index after the quote that closes the one at `position`; raise if none does."""
    quote = text[position]
    if quote == "`":
        if end := text.find("`", position + 1) + 1:
            return end
        raise make_parse_error(text, position, "unterminated raw quoted string")
    end = position + 1
    while end < len(text) and text[end] != "\n":
        if text[end] == "\\":
            end += 2
            continue
        if text[end] == quote:
            return end + 1
        end += 1
    kind = "character constant" if quote == "'" else "quoted string"
    raise make_parse_error(text, position, f"unterminated {kind}")


def unquote(quoted: str) -> str:
    """Return the text of a Go string or character literal.

    An unknown escape yields its own character. Raises ValueError for a malformed hexadecimal
    escape.
    """
    body = quoted[1:-1]
    if quoted[0] == "`" or "\\" not in body:
        return body
    parts: list[str] = []
    position = 0
    while position < len(body):
        character = body[position]
        position += 1
        if character != "\\":
            parts.append(character)
            continue
        escape = body[position]
        position += 1
        length = _HEX_LENGTHS.get(escape, 0)
        if length:
            parts.append(chr(int(body[position : position + length], 16)))
            position += length
        else:
            parts.append(_ESCAPES.get(escape, escape))
    return "".join(parts)
