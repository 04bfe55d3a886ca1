"""The stored record of a restore, and the rules by which it changes.

    request -> running --------> (complete: the record is deleted)
                 |   '-> failed
                 |         |
                 '---------+---> aborted

A running restore is resumed by the next daemon. A running or failed restore keeps containers from
starting on its pending data. A failed or aborted restore is an open problem until none of its work
is outstanding. At most one restore is running. Only `read_restores` and `write_restores` do I/O.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Literal

from msgspec import Struct, field
from msgspec.structs import replace

from sampan.engine.backups.model import BackupRequest, BackupState, read_record, write_record
from sampan.errors import Unsupported
from sampan.lib.atomicfile import fsync_dir

FORMAT_VERSION = 1
_FILE_NAME = "restores.json"

RestoreState = Literal["running", "failed", "aborted"]


class RestoreItem(Struct, frozen=True):
    """Data that a restore writes. `name` is an absolute path, `VOLUME` or `VOLUME/PATH`."""

    name: str
    # The volume was empty and unused. While no container may start on it, its only content is what
    # the creation of a container has copied there, and the restore may replace that.
    is_reserved: bool = False
    # Set before the fetched data is moved into place, to recognize that data after a crash.
    staged_mtime_ns: int | None = None
    is_done: bool = False

    @property
    def volume(self) -> str:
        """The volume's name; "" for a host path."""
        return self.name.partition("/")[0]

    @property
    def title(self) -> str:
        """The name for messages: the host path, `volume NAME` or `PATH in volume NAME`."""
        volume, _, path = self.name.partition("/")
        if not volume:
            return self.name
        return f"{path} in volume {volume}" if path else f"volume {volume}"


class RestorePlan(Struct, frozen=True):
    """The data that a job is about to write, and the containers and `job NAME`s it will start."""

    backup: str
    items: list[RestoreItem]
    starts: list[str]


class StagedItem(Struct, frozen=True):
    name: str
    mtime_ns: int


class RestoreRecord(Struct, frozen=True, kw_only=True):
    """One restore. `request` has the repository's key and credentials only while it is running."""

    request: BackupRequest
    state: RestoreState = "running"
    backup: str = ""  # empty until the plan is stored
    items: list[RestoreItem] = []
    starts: dict[str, str] = {}  # what has yet to start, with its id once it is created
    resumes: int = 0  # attempts since the last item was done
    # A failure that no client has received.
    unreported_error: str = field(name="unseen_error", default="")
    is_migrated: bool = False  # converted from an earlier release: request and items are unknown

    @property
    def pending(self) -> list[RestoreItem]:
        return [item for item in self.items if not item.is_done]

    @property
    def blocked(self) -> list[RestoreItem]:
        """Return the data on which no container may start."""
        return [] if self.state == "aborted" else self.pending

    @property
    def is_open(self) -> bool:
        """True while the restore runs, has outstanding work, or has an unseen error."""
        return self.state == "running" or bool(self.pending or self.starts or self.unreported_error)

    @property
    def title(self) -> str:
        return f"the restore of backup {self.backup}" if self.backup else "the restore"

    def describe_outstanding(self) -> str:
        """Return "didn't restore A, and didn't start B", or "" if nothing is outstanding."""
        clauses = []
        if self.pending:
            clauses.append(f"didn't restore {', '.join(item.title for item in self.pending)}")
        if self.starts:
            clauses.append(f"didn't start {', '.join(sorted(self.starts))}")
        return ", and ".join(clauses)


class _FileHeader(Struct):
    version: int = FORMAT_VERSION


class _RestoreFile(_FileHeader):
    restores: list[RestoreRecord] = []


def read_restores(directory: Path) -> list[RestoreRecord]:
    """Return the unfinished restores, oldest first. Raises Unsupported for a newer format."""
    path = directory / _FILE_NAME
    if read_record(path, _FileHeader).version > FORMAT_VERSION:
        raise Unsupported(f"{path} was written by a newer version of Sampan", hint="upgrade Sampan")
    return read_record(path, _RestoreFile).restores


def write_restores(directory: Path, records: list[RestoreRecord]) -> None:
    """Store the records, or delete the file if there are none."""
    if records:
        write_record(directory / _FILE_NAME, _RestoreFile(restores=records))
    else:
        (directory / _FILE_NAME).unlink(missing_ok=True)
        fsync_dir(directory)


def convert_legacy_state(state: BackupState) -> list[RestoreRecord]:
    """Return the unfinished restores of a release that stored only what they had to start."""
    starts_by_backup: dict[str, dict[str, str]] = {}
    for name, object_id in state.legacy_starts.items():
        starts_by_backup.setdefault(state.legacy_start_backups.get(name, ""), {})[name] = object_id
    # It is unknown which data an interrupted restore wrote, so starts alone must not close it.
    error = "the engine was stopped" if state.running == "restore" else ""
    return [
        RestoreRecord(
            request=BackupRequest(),
            state="failed",
            backup=backup,
            starts=starts,
            unreported_error=error,
            is_migrated=True,
        )
        for backup, starts in starts_by_backup.items()
    ]


def add_plan(record: RestoreRecord, plan: RestorePlan) -> RestoreRecord:
    """Return the record with the plan's backup and starts, and with its items added.

    A resumed job plans again, without the items that are done. Pending items keep their recorded
    state.
    """
    items = {item.name: item for item in [*record.items, *plan.items, *record.pending]}
    starts = dict.fromkeys(plan.starts, "")
    return replace(record, backup=plan.backup, items=list(items.values()), starts=starts)


def mark_staged(record: RestoreRecord, staged: StagedItem) -> RestoreRecord:
    """Return the record with the item staged and not done; an unknown item is added."""
    items = {item.name: item for item in record.items}
    item = items.get(staged.name, RestoreItem(staged.name))
    items[item.name] = replace(item, staged_mtime_ns=staged.mtime_ns, is_done=False)
    return replace(record, items=list(items.values()))


def mark_done(record: RestoreRecord, names: Sequence[str]) -> RestoreRecord:
    """Return the record with the named items done; any progress resets `resumes`."""
    items = [replace(item, is_done=True) if item.name in names else item for item in record.items]
    return record if items == record.items else replace(record, items=items, resumes=0)


def update_starts(record: RestoreRecord, unstarted: Mapping[str, str | None]) -> RestoreRecord:
    """Forget the containers and jobs that have started, or that were created and then removed.

    Records the ids of newly created ones. `unstarted` has the id of each existing container and job
    by name, or None if it has started.
    """
    starts = {}
    for name, known_id in record.starts.items():
        current_id = unstarted.get(name, "")
        if current_id is not None and known_id in {"", current_id}:
            starts[name] = current_id
    return replace(record, starts=starts)


def mark_ended(
    record: RestoreRecord, state: RestoreState, unreported_error: str = ""
) -> RestoreRecord:
    """Return the record as failed or aborted, with its credentials erased.

    A single volume or path is replaced in one step. If that step hasn't begun and the user knows
    of the failure, nothing has changed, and nothing remains outstanding.
    """
    items = record.items
    if record.request.target and not unreported_error:
        items = [item for item in items if item.staged_mtime_ns is not None]
    request = replace(record.request, settings={})
    return replace(
        record, request=request, state=state, items=items, unreported_error=unreported_error
    )


def remove_superseded(earlier: RestoreRecord, later: RestoreRecord) -> RestoreRecord:
    """Return the earlier restore without the work that the just finished `later` one took over.

    That is the later one's pending items and starts, and the unseen error if it repeated the
    restore. A `later` restore without a plan changes nothing.
    """
    if not later.backup:
        return earlier
    superseded = {item.name for item in later.pending}
    return replace(
        earlier,
        items=[item for item in earlier.items if item.name not in superseded],
        starts={name: id_ for name, id_ in earlier.starts.items() if name not in later.starts},
        unreported_error="" if _is_repeated(earlier, later) else earlier.unreported_error,
    )


def _is_repeated(earlier: RestoreRecord, later: RestoreRecord) -> bool:
    """Return whether both restores have the same project, target, `--as` and swarm option.

    A migrated record has no request, so a project restore of the same backup also counts.
    """
    if earlier.is_migrated and later.request.project:
        return earlier.backup == later.backup
    return _get_scope(earlier.request) == _get_scope(later.request)


def _get_scope(request: BackupRequest) -> tuple[str, str, str, bool]:
    return request.project, request.target, request.rename, request.swarm
