"""The errors in a Compose file, with their file, line and key.

The wording follows Docker Compose, whose users search for its messages; file and line at the end
are our addition.
"""

from collections.abc import Sequence

from sampan.errors import InvalidArgument, NotFound

KeyPath = tuple[str, ...]


def join_path(path: Sequence[str]) -> str:
    """Join the keys of a path in a Compose file with dots."""
    return ".".join(path)


class ComposeError(InvalidArgument):
    """An error in a Compose file, at `file`, `line` (0: unknown) and the dotted `key` (or "")."""

    def __init__(self, message: str, *, file: str = "", line: int = 0, key: str = "") -> None:
        location = f"line {line}" if file in message else f"{file}, line {line}"
        super().__init__(f"{message} ({location})" if line else message)
        self.file = file
        self.line = line
        self.key = key


class BadSyntax(ComposeError):
    """Not YAML, or YAML that Compose files may not contain."""

    def __init__(self, file: str, line: int, problem: str, column: int = 0) -> None:
        location = f"line {line}" + (f", column {column}" if column else "")
        super().__init__(f"failed to parse {file}: yaml: {location}: {problem}", file=file)
        self.line = line


class BadKey(ComposeError):
    """An invalid value at `path`.

    The message is the path, `separator` and `problem`; with `omit_path`, it is only `problem`.
    """

    def __init__(
        self, path: KeyPath, problem: str, *, separator: str = ": ", omit_path: bool = False
    ) -> None:
        self.text = problem if omit_path or not path else f"{join_path(path)}{separator}{problem}"
        super().__init__(self.text, key=join_path(path))
        self.path = path

    def with_location(self, file: str, line: int, prefix: str = "") -> ComposeError:
        """Return this error with its file and line."""
        return ComposeError(f"{prefix}{self.text}", file=file, line=line, key=self.key)


class FileMissing(NotFound):
    """A specified or required file does not exist."""
