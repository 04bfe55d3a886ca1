"""Dockerfile text to logical lines.

Owns the physical rules: the byte order mark, parser directives, comments, continuation lines and
here-documents. A logical line is one instruction with its continuations joined (no blank is put
between them), plus the bodies of the here-documents that it opened. Directives must come first:

    # escape=`
    # syntax=docker/dockerfile:1     accepted and ignored: this is the only language
    # check=skip=all                 selects the lint rules (see lint.py)

Pure; rules and quirks follow the reference parser (inside a continued instruction, comments are
dropped and blank lines are skipped with a warning).
"""

import re
from collections.abc import Iterator
from functools import cached_property
from itertools import islice, pairwise

from msgspec import Struct

from sampan.builder.dockerfile.source import DockerfileSyntax, SourceRange

_DIRECTIVE = re.compile(r"#\s*([a-zA-Z][a-zA-Z0-9]*)\s*=\s*(.+?)\s*")
_HEREDOC = re.compile(r"(\d*)<<(-?)\s*([^<\s].*)")
_HEREDOC_OPERATOR = re.compile(r"\d*<<-?")
_TAKES_HEREDOC = re.compile(r"\s*(?:ONBUILD\s+)?(?:RUN|COPY|ADD)\s", re.IGNORECASE)
MAX_INSTRUCTIONS = 2000  # each stores an image with its full history, so cost is quadratic
_MAX_LINE_BYTES = 65535  # as in the reference parser
_DIRECTIVES = frozenset({"escape", "syntax", "check"})


class Heredoc(Struct, frozen=True):
    """`<<NAME`: `expand` is false when NAME was quoted; `word` is the opening word.

    If blanks follow the operator, `word` has a single space in their place.
    """

    name: str
    word: str
    body: str
    expand: bool


class LogicalLine(Struct, frozen=True):
    """One instruction, with the `comment` directly above it."""

    text: str
    where: SourceRange
    heredocs: tuple[Heredoc, ...] = ()
    comment: str = ""


class LexResult(Struct, frozen=True):
    """A lexed Dockerfile.

    `empty_continuations` are the last lines of instructions that contain empty lines.
    """

    lines: tuple[LogicalLine, ...]
    escape: str
    directives: dict[str, str]
    empty_continuations: tuple[SourceRange, ...]


def lex(text: str) -> LexResult:
    """Split a Dockerfile into logical lines and parser directives.

    Raises DockerfileSyntax for a line over 65535 bytes, more than `MAX_INSTRUCTIONS` instructions,
    an invalid directive or an unterminated heredoc.
    """
    physical = [line.removesuffix("\r") for line in text.removeprefix("\ufeff").split("\n")]
    for number, line in enumerate(physical, 1):
        if (
            len(line) > _MAX_LINE_BYTES // 4
            and len(line.encode("utf-8", "replace")) > _MAX_LINE_BYTES
        ):
            raise DockerfileSyntax(
                f"dockerfile line greater than maximum allowed size of {_MAX_LINE_BYTES}",
                SourceRange(number, number),
            )
    directives = _read_directives(physical)
    escape = directives.get("escape", "\\")
    reader = _LineReader(physical, escape, first=len(directives))
    lines = tuple(islice(reader.read_logical_lines(), MAX_INSTRUCTIONS + 1))
    if len(lines) > MAX_INSTRUCTIONS:
        raise DockerfileSyntax(f"more than {MAX_INSTRUCTIONS} instructions", lines[-1].where)
    return LexResult(lines, escape, directives, tuple(reader.empty_continuations))


def _read_directives(physical: list[str]) -> dict[str, str]:
    """Parse the parser directives (`# escape=`, ...) in a Dockerfile's first lines.

    Stops at the first line that is not a known directive. Raises DockerfileSyntax for a repeated
    directive or an invalid escape character.
    """
    directives: dict[str, str] = {}
    for number, line in enumerate(physical, 1):
        match = _DIRECTIVE.fullmatch(line.lstrip())
        name = match[1].lower() if match else ""
        if match is None or name not in _DIRECTIVES:
            break
        where = SourceRange(number, number)
        if name in directives:
            raise DockerfileSyntax(f"only one {name} parser directive can be used", where)
        if name == "escape" and match[2] not in {"\\", "`"}:
            raise DockerfileSyntax(
                f"invalid escape token '{match[2]}' does not match ` or \\", where
            )
        directives[name] = match[2]
    return directives


class _LineReader:
    """One pass over the physical lines."""

    def __init__(self, physical: list[str], escape: str, first: int = 0) -> None:
        self._physical = physical
        self._next_index = first
        self._escape = escape
        quoted = re.escape(escape)
        self._continuation = re.compile(rf"(?:(?P<kept>[^{quoted}])|^){quoted}[ \t]*$")
        self._has_empty_line = False
        self._comment: list[str] = []
        self.empty_continuations: list[SourceRange] = []

    def read_logical_lines(self) -> Iterator[LogicalLine]:
        """Yield each instruction with its continuation lines joined and heredocs read.

        Each carries the comment above it. Instructions with empty continuation lines are added to
        `empty_continuations`.
        """
        while self._next_index < len(self._physical):
            start = self._next_index
            line = self._physical[start].lstrip()
            self._next_index += 1
            if not line or line.startswith("#"):
                if line:
                    self._add_comment_line(line[1:].strip())
                continue
            text = self._join_continuations(line)
            end = self._next_index
            if text.strip():
                heredocs = self._read_heredocs(text, start)
                where = SourceRange(start + 1, self._next_index)
                if self._has_empty_line:
                    self.empty_continuations.append(SourceRange(end, end))
                yield LogicalLine(text.strip(), where, heredocs, "\n".join(self._comment))
            self._comment = []

    def _add_comment_line(self, comment: str) -> None:
        """Add a line to the current comment; an empty comment line begins a new one."""
        if comment:
            self._comment.append(comment)
        else:
            self._comment = []

    def _join_continuations(self, line: str) -> str:
        """Return the line with its continuation lines, which are consumed.

        Comments and empty lines are skipped; an empty line sets `_has_empty_line`.
        """
        text, is_continued = self._strip_continuation(line)
        self._has_empty_line = False
        while is_continued and self._next_index < len(self._physical):
            line = self._physical[self._next_index]
            self._next_index += 1
            if line.lstrip().startswith("#"):
                continue
            if not line.strip():
                self._has_empty_line = True
                continue
            part, is_continued = self._strip_continuation(line)
            text += part
        return text

    def _strip_continuation(self, line: str) -> tuple[str, bool]:
        """Remove a continuation mark from a line's end; also return whether there was one."""
        match = self._continuation.search(line)
        if match is None:
            return line, False
        return line[: match.start()] + (match["kept"] or ""), True

    def _read_heredocs(self, text: str, start: int) -> tuple[Heredoc, ...]:
        """Consume the heredocs that the instruction `text`, at line index `start`, opens.

        Only RUN, COPY and ADD take heredocs, also after ONBUILD. Raises DockerfileSyntax for an
        unterminated heredoc.
        """
        if "<<" not in text or not _TAKES_HEREDOC.match(text):
            return ()
        heredocs = []
        for first, second in pairwise([*split_words(text, self._escape), ""]):
            is_spaced = _HEREDOC_OPERATOR.fullmatch(first) is not None
            word = f"{first} {second}" if is_spaced else first
            match = _HEREDOC.fullmatch(word)
            if match is None:
                continue
            name, _ = take_word(match[3], "\\")
            # Without a terminator, `<< 2` is a shift, as in `$(( 1 << 2 ))`.
            if name and (not is_spaced or self._has_terminator(name)):
                body = self._read_heredoc_body(name, strip_tabs=bool(match[2]), start=start)
                is_quoted = any(quote in match[3] for quote in "\"'")  # a backslash isn't a quote
                heredocs.append(Heredoc(name, word, body, expand=not is_quoted))
        return tuple(heredocs)

    def _has_terminator(self, name: str) -> bool:
        """Return whether an unread line consists of `name`, apart from leading tabs."""
        return self._last_indexes.get(name, -1) >= self._next_index

    @cached_property
    def _last_indexes(self) -> dict[str, int]:
        return {line.lstrip("\t"): index for index, line in enumerate(self._physical)}

    def _read_heredoc_body(self, name: str, *, strip_tabs: bool, start: int) -> str:
        """Consume lines through the terminator `name` and return those before it.

        `strip_tabs` removes leading tabs. Raises DockerfileSyntax if the terminator is missing.
        """
        body: list[str] = []
        while self._next_index < len(self._physical):
            line = self._physical[self._next_index]
            self._next_index += 1
            if strip_tabs:
                line = line.lstrip("\t")
            if line == name:
                return "".join(body)
            body.append(line + "\n")
        raise DockerfileSyntax("unterminated heredoc", SourceRange(start + 1, self._next_index))


def split_words(text: str, escape: str) -> list[str]:
    """Split a text at blanks outside of quotes; quotes and escapes are preserved."""
    words: list[str] = []
    word = ""
    quote = ""
    position = 0
    while position < len(text):
        char = text[position]
        position += 1
        if char == escape and quote != "'" and position < len(text):
            word += char + text[position]
            position += 1
        elif quote:
            word += char
            if char == quote:
                quote = ""
        elif char.isspace():
            if word:
                words.append(word)
                word = ""
        else:
            word += char
            if char in "\"'":
                quote = char
    if word:
        words.append(word)
    return words


def take_flags(text: str, escape: str) -> tuple[tuple[str, ...], str]:
    """Split `--a=b --c rest` into its flag words (quotes removed) and the rest.

    A bare `--` ends the flags and is dropped.
    """
    flags: list[str] = []
    rest = text.lstrip()
    while rest.startswith("--"):
        word, rest = take_word(rest, escape)
        rest = rest.lstrip()
        if word == "--":
            break
        flags.append(word)
    return tuple(flags), rest


def take_word(text: str, escape: str) -> tuple[str, str]:
    """Split `text` into its first word, without quotes and escapes, and the rest."""
    word = ""
    quote = ""
    position = 0
    while position < len(text):
        char = text[position]
        if char == escape and position + 1 < len(text):
            position += 1
            word += text[position]
        elif quote:
            if char == quote:
                quote = ""
            else:
                word += char
        elif char in "\"'":
            quote = char
        elif char.isspace():
            break
        else:
            word += char
        position += 1
    return word, text[position:]
