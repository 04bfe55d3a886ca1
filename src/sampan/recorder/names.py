"""Find the subject that a user means by a name. Blocks."""

from collections.abc import Collection
from difflib import get_close_matches

from sampan.errors import InvalidArgument, NotFound
from sampan.recorder.store import RecorderStore

_NAMED = "SELECT name FROM subjects WHERE"
_SEARCHES = (
    f"{_NAMED} name = ?1",
    # A service comes before the problems that are named after it, such as "data of shop/web".
    f"{_NAMED} substr(name, -length(?1) - 1) = '/' || ?1 AND name NOT LIKE '% %'",
    f"{_NAMED} substr(name, -length(?1) - 1) IN ('/' || ?1, ' ' || ?1)",
    """SELECT DISTINCT subject FROM records
    WHERE name = ?1 OR (length(?1) > 3 AND substr(container, 1, length(?1)) = ?1)""",
    # A project, which is written with its slash.
    "SELECT DISTINCT ?1 || '/' FROM subjects WHERE substr(name, 1, length(?1) + 1) = ?1 || '/'",
    # A Compose project's job, without the project.
    f"{_NAMED} name LIKE 'job %' AND substr(name, -length(?1) - 1) = '.' || ?1",
)
_LIKENESS = 0.65  # accepts three letters with two of them swapped


class NothingRecorded(NotFound):
    """No subject matches the name. `nearest` is a similar name, or ""."""

    def __init__(self, text: str, nearest: str) -> None:
        guess = f": did you mean {nearest}?" if nearest else ""
        super().__init__(
            f"nothing is recorded about {text}{guess}", hint="`sampan status` names problems"
        )
        self.nearest = nearest


def look_up(store: RecorderStore, problems: Collection[str], text: str) -> str:
    """Return the subject of a name, its last word, an id, or a project (`shop/`).

    Raises NothingRecorded, or InvalidArgument if the name is ambiguous.
    """
    if text in problems:
        return text
    for statement in _SEARCHES:
        addresses: list[str] = sorted(name for (name,) in store.query(statement, text))
        if addresses[1:]:
            raise InvalidArgument(f"{text} may mean {' or '.join(addresses[:10])}")
        if addresses:
            return addresses[0]
    words: set[str] = set()
    for (name,) in store.query("SELECT DISTINCT subject FROM records WHERE number = 0"):
        words.update((name, *name.split("/"), name.rpartition(" ")[2]))
    raise NothingRecorded(text, "".join(get_close_matches(text.lower(), words, 1, _LIKENESS)))


def list_services(store: RecorderStore, project: str) -> list[str]:
    """Return the recorded subjects of a project, which is given with its slash."""
    rows = store.query(f"{_NAMED} substr(name, 1, length(?1)) = ?1", project)
    return sorted(name for (name,) in rows)
