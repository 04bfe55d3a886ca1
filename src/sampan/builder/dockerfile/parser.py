"""Logical lines to nodes: keyword, flags and arguments in the shape that the keyword calls for.

Nodes are purely syntactic: `decode.py` converts them to typed instructions. Shapes:

    words     blank-separated (FROM EXPOSE), or a JSON list where allowed (COPY ADD VOLUME)
    command   a JSON list, or else the raw text (RUN CMD ENTRYPOINT, SHELL)
    whole     the rest of the line as one argument (USER WORKDIR STOPSIGNAL MAINTAINER ONBUILD)
    pairs     name=value words, or the old form `NAME rest of line` (ENV LABEL)
    names     words that may have a value (ARG)
    health    a kind word, then a command (HEALTHCHECK)

Unknown keywords are parsed as `whole` and left for `decode.py` to reject, because an ONBUILD
instruction is not validated until it is triggered.
"""

import json
import re
from collections.abc import Callable

from msgspec import Struct

from sampan.builder.dockerfile.lexer import Heredoc, LogicalLine, split_words, take_flags
from sampan.builder.dockerfile.source import DockerfileSyntax, SourceRange

_SURROGATE = re.compile("[\ud800-\udfff]")  # invalid UTF-8 is decoded to surrogates
_COPY_OR_ADD = re.compile(r"(?i)(?:COPY|ADD)\s")
_COMMAND_INSTRUCTION = re.compile(r"(?i)(?:ONBUILD|RUN|SHELL)\s")


class ParsedLine(Struct, frozen=True):
    """`text` is the instruction as written, continuations joined; `rest` follows the flags."""

    keyword: str
    text: str
    where: SourceRange
    flags: tuple[str, ...]
    rest: str
    words: tuple[str, ...]
    is_json: bool
    heredocs: tuple[Heredoc, ...]
    comment: str = ""

    @property
    def keyword_as_written(self) -> str:
        return self.text[: len(self.keyword)]


def parse_line(line: LogicalLine, escape: str) -> ParsedLine:
    """Split an instruction into keyword, flags and arguments. Raises DockerfileSyntax."""
    text = _repair_unicode(line)
    parts = text.split(maxsplit=1)
    keyword = parts[0].upper()
    flags, rest = take_flags(parts[1] if len(parts) > 1 else "", escape)
    rest = rest.strip()
    words, is_json = _SPLITTERS.get(keyword, _keep_whole)(
        _Arguments(keyword, rest, escape, line.where)
    )
    return ParsedLine(
        keyword,
        text,
        line.where,
        flags,
        rest,
        tuple(words),
        is_json,
        line.heredocs,
        line.comment,
    )


def _repair_unicode(line: LogicalLine) -> str:
    """Return the line with U+FFFD for bytes that aren't UTF-8.

    Raises DockerfileSyntax for such bytes in a command or a path. Here-documents of COPY are not
    checked.
    """
    is_copy = _COPY_OR_ADD.match(line.text) is not None
    checked_text = (
        line.text if is_copy else "".join((line.text, *(heredoc.body for heredoc in line.heredocs)))
    )
    if checked_text.isascii() or not _SURROGATE.search(checked_text):
        return line.text
    if is_copy or _COMMAND_INSTRUCTION.match(line.text):
        raise DockerfileSyntax("invalid UTF-8", line.where)
    return _SURROGATE.sub("\ufffd", line.text)


class _Arguments(Struct, frozen=True):
    keyword: str
    rest: str
    escape: str
    where: SourceRange


SplitArguments = tuple[list[str], bool]


def _find_json_list(arguments: _Arguments) -> list[str] | None:
    """Return the arguments as a JSON list of strings, or None if they aren't a JSON list.

    Raises DockerfileSyntax if an item is not a string.
    """
    if not arguments.rest.startswith("["):
        return None
    try:
        value = json.loads(arguments.rest)
    except (ValueError, RecursionError):
        return None
    if not isinstance(value, list):
        return None
    if not all(isinstance(item, str) for item in value):
        raise DockerfileSyntax("only string type is allowed in JSON format arrays", arguments.where)
    return value


def _keep_whole(arguments: _Arguments) -> SplitArguments:
    """Return the argument text as a single word (no word if empty), marked as not JSON."""
    return ([arguments.rest] if arguments.rest else []), False


def _split_at_blanks(arguments: _Arguments) -> SplitArguments:
    return arguments.rest.split(), False


def _split_json_or_words(arguments: _Arguments) -> SplitArguments:
    """Return a JSON list's items and True, or else the words of the text and False."""
    value = _find_json_list(arguments)
    return (arguments.rest.split(), False) if value is None else (value, True)


def _split_command(arguments: _Arguments) -> SplitArguments:
    """Split a command in JSON form into words; keep shell form as a single word."""
    value = _find_json_list(arguments)
    return _keep_whole(arguments) if value is None else (value, True)


def _split_pairs(arguments: _Arguments) -> SplitArguments:
    """Return alternating names and values, with their quotes as written.

    If the first word has no `=`, the line is the legacy `NAME rest of line`. Raises
    DockerfileSyntax if that form has no value, or if a later word has no `=`.
    """
    words = split_words(arguments.rest, arguments.escape)
    if not words:
        return [], False
    if "=" not in words[0]:
        parts = arguments.rest.split(maxsplit=1)
        if len(parts) < 2:
            raise DockerfileSyntax(f"{arguments.keyword} must have two arguments", arguments.where)
        return parts, False
    pairs: list[str] = []
    for word in words:
        name, equals, value = word.partition("=")
        if not equals:
            raise DockerfileSyntax(
                f'Syntax error - can\'t find = in "{word}". Must be of the form: name=value',
                arguments.where,
            )
        pairs += [name, value]
    return pairs, False


def _split_names(arguments: _Arguments) -> SplitArguments:
    """Split the arguments into words, respecting quotes and escapes."""
    return split_words(arguments.rest, arguments.escape), False


def _split_healthcheck(arguments: _Arguments) -> SplitArguments:
    """Split HEALTHCHECK's arguments into the type (CMD or NONE) and the command.

    A JSON command is split into words and marked as JSON; shell form remains a single word.
    """
    parts = arguments.rest.split(maxsplit=1)
    if len(parts) < 2:
        return parts, False
    inner = _Arguments(arguments.keyword, parts[1], arguments.escape, arguments.where)
    words, is_json = _split_command(inner)
    return [parts[0], *words], is_json


_SPLITTERS: dict[str, Callable[[_Arguments], SplitArguments]] = {
    "ADD": _split_json_or_words,
    "ARG": _split_names,
    "CMD": _split_command,
    "COPY": _split_json_or_words,
    "ENTRYPOINT": _split_command,
    "ENV": _split_pairs,
    "EXPOSE": _split_at_blanks,
    "FROM": _split_at_blanks,
    "HEALTHCHECK": _split_healthcheck,
    "LABEL": _split_pairs,
    "RUN": _split_command,
    "SHELL": _split_command,
    "VOLUME": _split_json_or_words,
}
