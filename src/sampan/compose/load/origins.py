"""The file and line of each key, and the warnings that loading gives rise to."""

from sampan.compose.load.failures import BadKey, ComposeError
from sampan.compose.load.yamltree import YamlDocument

_MOST_HINTS = 5


class Notes:
    """The documents read so far and the warnings they gave rise to, each once, in order."""

    def __init__(self) -> None:
        self.version = ""  # the obsolete key `version`, which stacks still use
        self.contents: dict[tuple[str, str], str] = {}  # see TreeLoader._included
        self._documents: list[YamlDocument] = []
        self._warnings: dict[str, None] = {}

    @property
    def warnings(self) -> tuple[str, ...]:
        return tuple(self._warnings)

    def add(self, document: YamlDocument) -> None:
        """Remember a loaded document, so that errors can be traced to its lines."""
        self._documents.append(document)

    def warn(self, text: str) -> None:
        """Record a warning, unless the same text is recorded already."""
        self._warnings.setdefault(text)

    def located(self, error: BadKey, prefix: str = "", file: str = "") -> ComposeError:
        """Return the error with its file and line, from the last document that matches best.

        The first few warnings become its hint, because a variable that isn't set is often the
        cause.
        """
        found = self._locate(error, prefix, file)
        shown = self.warnings[:_MOST_HINTS]
        more = len(self._warnings) - len(shown)
        found.hint = "\n".join((*shown, *([f"... and {more} more warnings"] if more else ())))
        return found

    def _locate(self, error: BadKey, prefix: str, file: str) -> ComposeError:
        """Attach the file and line of the bad key, or of its nearest parent, to the error."""
        for length in range(len(error.path), 0, -1):
            start = error.path[:length]
            for document in reversed(self._documents):
                if start in document.marks and file in ("", document.file):
                    return error.located(document.file, document.marks[start], prefix)
        last = self._documents[-1].file if self._documents else ""
        return error.located(file or last, 0, prefix)
