"""The records that the engine and its backup jobs share, and the engine's directory for them.

<data-root>/backup/
    settings.json   repository, key and schedule; jobs write it
    state.json      the next due time and the past results; the daemon writes it
    restores.json   the unfinished restores, if there are any; the daemon writes it
    places.json     the disks and sizes of the saved sources; jobs write it
    new-key         a key that wasn't shown yet
    cache/          restic's
    replaced/       files that a restore has replaced
    daemon.json     a restored copy
    work/           exists while a job runs, and until its leftovers are removed
"""

from pathlib import Path
from typing import Literal, TypeVar

import msgspec
from msgspec import Struct, field

from sampan.lib.atomicfile import write_atomic

Stored = TypeVar("Stored")
JobKind = Literal["save", "restore", "test", "list", "files", "dump", "plan", "recall", "clean"]
RunResult = Literal["complete", "incomplete", "passed", "failed", "missed", "cancelled"]

READ_ONLY_JOBS = ("list", "files", "dump", "plan", "recall")  # these may run alongside other jobs

# Files and directories below the data root that every backup saves. A restore of the whole engine
# writes those that are missing before any container starts, and ends with the event `restore` or
# `restore-failed`.
ENGINE_FILES = ("alerts.json", "domains/caddy/storage", "domains/guarded.json", "sockets.json")


class BackupSettings(Struct, frozen=True, kw_only=True):
    """`environment` has the credentials of the repository's server; `exclude` also has volumes."""

    repository: str = ""
    key: str = ""
    environment: dict[str, str] = {}
    schedule: str = "0 3 * * *"
    timezone: str = "UTC"
    keep: str = "last=5,daily=7,weekly=4,monthly=6"
    max_pause: str = "10m"
    max_dump: str = "1h"
    webhook: str = ""
    include: list[str] = []
    exclude: list[str] = []


class ServerSetup(Struct, frozen=True):
    """The paths of an engine's configuration file and site files.

    `security_settings` holds those that are enabled, by their daemon.json keys.
    """

    config_file: str = ""
    # The directory of the site files.
    domains_dir: str = field(name="domains_folder", default="")
    security_settings: dict[str, str] = field(name="guards", default_factory=dict)


class BackupRequest(Struct, frozen=True, kw_only=True):
    """A job's arguments. `settings` has the fields of `BackupSettings` that the user has given.

    A client must opt in to `progress`, because older clients can't read such lines.
    """

    settings: dict[str, str | list[str] | dict[str, str]] = {}
    backup: str = ""
    target: str = ""
    project: str = ""
    # The value of `--as`: another volume name or a host path.
    rename: str = ""
    replace: bool = False
    progress: bool = False
    # Restore even if this engine's security settings are weaker than the saved engine's.
    allow_weaker_security: bool = field(name="unguarded", default=False)
    swarm: bool = False
    recursive: bool = False
    until_s: int = 0  # chooses the last backup that was made before this time


class PauseRequest(Struct, frozen=True):
    """A job's request to pause the containers that write to `paths`. The job chooses `name`."""

    name: str = ""
    paths: list[str] = []
    limit_s: float = 600.0


class JobOutcome(Struct, frozen=True, kw_only=True):
    """A job's last message. The job has failed if there is an `error`.

    With `is_rejected` the request was invalid, and nothing was tried. A new backup
    reports the volumes and paths that it has `saved`, why others are `unsaved`, and whether it
    `is_complete`. A `recall` job reads from the repository what the last backup saved, and when the
    last complete backup was made.
    """

    backup: str = ""
    error: str = ""
    hint: str = ""
    is_rejected: bool = field(name="is_refusal", default=False)
    is_complete: bool = False
    saved: list[str] = []
    unsaved: dict[str, str] = {}
    emptied: dict[str, str] = {}  # by volume or path, the last backup with its content
    dropped: dict[str, str] = {}  # the same for the paths that are no longer saved
    untested: list[str] = []  # what a restore test couldn't try
    unverified: list[str] = []  # the containers whose copies ran without evidence that they work
    verified_services: list[str] = []
    last_good: "BackupRun | None" = None


class BackupRun(Struct, frozen=True):
    """A backup (`kind` "save") or restore test ("test") that has finished, and why it failed."""

    kind: str
    result: RunResult
    ended_ns: int
    backup: str = ""
    reason: str = ""


class BackupState(Struct, kw_only=True):
    """The persistent schedule state and results.

    `due_ns` was computed from `schedule`. `tests` holds the results by backup, `runs` is oldest
    first, and `saved` and `unsaved` describe the last backup. The first release stored neither
    these nor `last_good`, so they are read from the repository once.
    """

    schedule: str = ""
    due_ns: int = 0
    tested_ns: int = 0
    running: str = ""
    failure: str = ""
    tests: dict[str, str] = {}
    verified_services: list[str] = []  # by any restore test so far
    runs: list[BackupRun] = []
    last_good: BackupRun | None = None
    saved: list[str] = []
    unsaved: dict[str, str] = {}
    emptied: dict[str, str] = {}
    dropped: dict[str, str] = {}
    # The last backup's results were read from the repository, or there was no backup to read.
    is_read_from_repository: bool = field(name="is_recalled", default=False)
    # The pending starts of restores by name: their IDs, and their backups. Only earlier releases
    # fill these two; `convert_legacy_state` migrates them to restores.json.
    legacy_starts: dict[str, str] = field(name="owed", default_factory=dict)
    legacy_start_backups: dict[str, str] = field(name="owed_from", default_factory=dict)

    @property
    def is_last_backup_known(self) -> bool:
        has_saved = any(run.kind == "save" and run.backup for run in self.runs)
        return self.is_read_from_repository or has_saved or self.last_good is not None


def read_record(path: Path, record_type: type[Stored]) -> Stored:
    """Return the record in the file, or an empty record if there is no file."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=record_type)
    except FileNotFoundError:
        return record_type()


def write_record(path: Path, record: object) -> None:
    """Write a record atomically as JSON, creating its directory if needed."""
    path.parent.mkdir(mode=0o700, exist_ok=True)
    write_atomic(path, msgspec.json.encode(record))
