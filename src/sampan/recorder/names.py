"""Find the subject that a user means by a name. Blocks."""

from collections.abc import Collection, Iterable
from difflib import get_close_matches
from pathlib import PurePosixPath

from sampan.engine.containers.record import Container
from sampan.errors import InvalidArgument, NotFound
from sampan.recorder.store import RecorderStore
from sampan.wire.extensions.labels import COMPOSE_PREFIX

_SELECT_NAMES = "SELECT name FROM subjects WHERE"
_SEARCHES = (
    f"{_SELECT_NAMES} name = ?1",
    # A service comes before the problems that are named after it, such as "data of shop/web".
    f"{_SELECT_NAMES} substr(name, -length(?1) - 1) = '/' || ?1 AND name NOT LIKE '% %'",
    f"{_SELECT_NAMES} substr(name, -length(?1) - 1) IN ('/' || ?1, ' ' || ?1)",
    """SELECT DISTINCT subject FROM records
    WHERE name = ?1 OR (length(?1) > 3 AND substr(container, 1, length(?1)) = ?1)""",
    # A project, which is written with its slash.
    "SELECT DISTINCT ?1 || '/' FROM subjects WHERE substr(name, 1, length(?1) + 1) = ?1 || '/'",
    # A Compose project's job, without the project.
    f"{_SELECT_NAMES} name LIKE 'job %' AND substr(name, -length(?1) - 1) = '.' || ?1",
)
_MIN_SIMILARITY = 0.65  # accepts three letters with two of them swapped


class NothingRecorded(NotFound):
    """No subject matches the name. `nearest` is a similar name, or ""."""

    def __init__(self, text: str, nearest: str) -> None:
        suggestion = f": did you mean {nearest}?" if nearest else ""
        super().__init__(
            f"nothing is recorded about {text}{suggestion}", hint="`sampan status` names problems"
        )
        self.nearest = nearest


def resolve_subject(store: RecorderStore, problems: Collection[str], text: str) -> str:
    """Return the subject that `text` means, trying the open problems first.

    Then tries an exact subject, its last part, a container's name or id prefix, a project (returned
    as `shop/`), and a job. Raises NothingRecorded with a suggestion, or InvalidArgument if the name
    is ambiguous.
    """
    if text in problems:
        return text
    for statement in _SEARCHES:
        matches: list[str] = sorted(name for (name,) in store.query(statement, text))
        if matches[1:]:
            raise InvalidArgument(f"{text} may mean {' or '.join(matches[:10])}")
        if matches:
            return matches[0]
    candidates: set[str] = set()
    for (name,) in store.query("SELECT DISTINCT subject FROM records WHERE number = 0"):
        candidates.update((name, *name.split("/"), name.rpartition(" ")[2]))
    raise NothingRecorded(
        text, "".join(get_close_matches(text.lower(), candidates, 1, _MIN_SIMILARITY))
    )


def list_directory_projects(containers: Iterable[Container], directory: str) -> set[str]:
    """Return the projects that were deployed from a client's directory, or its nearest parent.

    Without such containers, as after `down`, returns Compose's default name for the directory.
    """
    projects: dict[str, set[str]] = {}
    for container in containers:
        origin = container.explicit_labels.get(f"{COMPOSE_PREFIX}project.working_dir", "")
        projects.setdefault(origin, set()).add(container.project)
    path = PurePosixPath(directory)
    for candidate in map(str, (path, *path.parents)):
        if candidate in projects:
            return projects[candidate]
    return {path.name.lower()}


def find_project_service(store: RecorderStore, projects: Iterable[str], service: str) -> str:
    """Return the subject of a service that exactly one of the projects has, or ""."""
    subjects = [f"{project}/{service}" for project in projects]
    recorded = [subject for subject in subjects if store.query(_SEARCHES[0], subject)]
    return recorded[0] if len(recorded) == 1 else ""


def list_services(store: RecorderStore, project: str) -> list[str]:
    """Return the recorded subjects of a project, which is given with its slash."""
    rows = store.query(f"{_SELECT_NAMES} substr(name, 1, length(?1)) = ?1", project)
    return sorted(name for (name,) in rows)
