"""Ranges of lines in a Dockerfile, and the two errors that name them.

The wording follows the classic builder: a text that can't be split into instructions is
"failed to parse Dockerfile: ...", an invalid instruction is "dockerfile parse error on
line N: ...". Both carry the range, so that a client may underline it.
"""

from msgspec import Struct

from sampan.errors import InvalidArgument


class SourceRange(Struct, frozen=True):
    """Physical lines, numbered from 1, inclusive."""

    first_line: int
    last_line: int


class DockerfileSyntax(InvalidArgument):
    """The text doesn't split into instructions."""

    def __init__(self, reason: str, where: SourceRange | None = None) -> None:
        super().__init__(f"failed to parse Dockerfile: {reason}")
        self.reason = reason
        self.where = where


class BadInstruction(InvalidArgument):
    """An instruction that is unknown or has wrong arguments."""

    def __init__(self, reason: str, where: SourceRange) -> None:
        super().__init__(f"dockerfile parse error on line {where.first_line}: {reason}")
        self.reason = reason
        self.where = where
