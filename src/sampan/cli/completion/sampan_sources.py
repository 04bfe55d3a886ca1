"""Completion of Sampan-only objects: backups, jobs, receivers, sockets, problems and trash."""

import signal
from types import FrameType

from sampan.cli.context import Context
from sampan.cli.human import format_date, parse_seconds
from sampan.cli.type_hints import Any, Callable
from sampan.errors import Unavailable

Candidates = list[tuple[str, str]]  # (word, description)

REPOSITORY_TIMEOUT_S = 5  # the shell accepts no input while it waits
_PROJECT_LABEL = "com.docker.compose.project"
_DUMP_PREFIX = "--dump "  # marks a database dump in a file listing


def _raise_timeout(_signum: int, _frame: FrameType | None) -> None:
    raise Unavailable("the repository doesn't answer")


def _query_repository(context: Context, kind: str) -> Any:
    """Run a listing job on the engine's backup repository, and return the listing or None.

    Temporarily installs a SIGALRM handler that raises Unavailable after REPOSITORY_TIMEOUT_S.
    """
    previous_handler = signal.signal(signal.SIGALRM, _raise_timeout)
    previous_timer = signal.setitimer(signal.ITIMER_REAL, REPOSITORY_TIMEOUT_S)
    try:
        response = context.client.post_raw(f"/backups/{kind}", body={"settings": {}})
        messages = list(context.client.iter_objects(response))
    finally:
        signal.setitimer(signal.ITIMER_REAL, *previous_timer)
        signal.signal(signal.SIGALRM, previous_handler)
    return next((message["listing"] for message in messages if "listing" in message), None)


def _list_backups(context: Context) -> Candidates:
    """Return "latest" and each backup's ID with its date; nothing if there are no backups."""
    report = _query_repository(context, "list")
    rows = report["Backups"] if report else []
    backups = [(row["ID"], format_date(parse_seconds(row["Created"]))) for row in rows]
    return [("latest", ""), *backups] if backups else []


def _list_dumps(context: Context) -> Candidates:
    """Return the names of the database dumps in the latest backup."""
    names = [row["Name"] for row in _query_repository(context, "files") or ()]
    return [
        (name.removeprefix(_DUMP_PREFIX), "") for name in names if name.startswith(_DUMP_PREFIX)
    ]


def _list_saved_projects(context: Context) -> Candidates:
    """Return the names of the Compose projects in the latest backup."""
    names: set[str] = set()
    for row in _query_repository(context, "files") or ():
        names.update(row.get("Projects", ()))
    return [(name, "project") for name in names]


def _list_projects(context: Context) -> Candidates:
    """Return the Compose projects that have containers, in any state."""
    containers = context.client.get("/containers/json", [("all", "1")])
    names = {(container.get("Labels") or {}).get(_PROJECT_LABEL) for container in containers}
    return [(name, "project") for name in names if name]


def _list_jobs(context: Context) -> Candidates:
    """Return each job's name with its state."""
    from sampan.client.jobs import call_jobs
    from sampan.rpc.jobs import JobFilter, JobList

    jobs = call_jobs(context.client, "List", JobFilter(), JobList).jobs
    return [(job.name, job.state) for job in jobs]


def _list_problems(context: Context) -> Candidates:
    """Return the subjects of problems, except those with spaces, which a shell would split."""
    problems = context.client.get("/sampan/status")["Problems"]
    return [(row["Subject"], "problem") for row in problems if " " not in row["Subject"]]


def _list_receivers(context: Context) -> Candidates:
    """Return each alert receiver's ID with its address."""
    return [(row["Id"], row["Address"]) for row in context.client.get("/sampan/alerts")]


def _list_sockets(context: Context) -> Candidates:
    """Return each restricted socket's name with its access level."""
    return [(row["Name"], row["Level"]) for row in context.client.get("/sampan/sockets")]


def _list_levels(_context: Context) -> Candidates:
    """Return the access levels of restricted sockets, without descriptions."""
    from sampan.wire.extensions.labels import SOCKET_LEVELS

    return [(level, "") for level in SOCKET_LEVELS]


def _list_trash(context: Context) -> Candidates:
    """Return the name and type of each object in the trash."""
    return [(item["Name"], item["Type"]) for item in context.client.get("/trash")["Items"]]


SAMPAN_SOURCES: dict[str, Callable[[Context], Candidates]] = {
    "backup": _list_backups,
    "dump": _list_dumps,
    "job": _list_jobs,
    "level": _list_levels,
    "problem": _list_problems,
    "project": _list_projects,
    "receiver": _list_receivers,
    "saved-project": _list_saved_projects,
    "socket": _list_sockets,
    "trash": _list_trash,
}
