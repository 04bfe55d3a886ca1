"""The records of backups, and the engine's folder for them.

    <data-root>/backup/
        settings.json   repository, key and schedule; jobs write it
        state.json      the next due time and the last results; the daemon writes it
        paused.json     the containers that a backup has paused just now
        new-key         a key that wasn't shown yet
        cache/          restic's
        work/           exists while a job runs, and until its remains are removed

A backup is several restic snapshots. The last one holds the `BackupIndex`, which names the others:
it is the commit point, and snapshots that no index names are removed after the next restore test.
"""

from pathlib import Path
from typing import Any, Literal, TypeVar

import msgspec

from sampan.lib.atomicfile import write_atomic

Json = dict[str, Any]  # an object of the Engine API or of restic, passed on as it is
Stored = TypeVar("Stored")
JobKind = Literal["save", "restore", "test", "list", "dump", "clean"]

SAVE_LABEL = "org.sampan.backup"  # "false" leaves a volume or container out
DUMP_LABEL = "org.sampan.backup.dump"


class BackupSettings(msgspec.Struct, frozen=True, kw_only=True):
    """`environment` has the credentials of the repository's server."""

    repository: str = ""
    key: str = ""
    environment: dict[str, str] = {}
    schedule: str = "0 3 * * *"
    timezone: str = "UTC"
    keep: str = "last=5,daily=7,weekly=4,monthly=6"
    max_pause: str = "10m"
    webhook: str = ""


class BackupRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A job's arguments. `settings` has the fields of `BackupSettings` that the user has given."""

    settings: Json = {}
    backup: str = ""
    target: str = ""
    rename: str = ""
    replace: bool = False


class JobOutcome(msgspec.Struct, frozen=True, kw_only=True):
    """A job's last message. The job has failed if there is an `error`.

    With `is_refusal` the request was invalid and nothing was tried.
    """

    backup: str = ""
    error: str = ""
    hint: str = ""
    is_refusal: bool = False


class BackupState(msgspec.Struct, kw_only=True):
    """`due_ns` was computed from `schedule`. `tests` has the results by backup."""

    schedule: str = ""
    due_ns: int = 0
    tested_ns: int = 0
    running: str = ""
    failure: str = ""
    tests: dict[str, str] = {}


class SavedTree(msgspec.Struct, kw_only=True):
    """A volume's folder, or a project's file or folder: `stored` is its path in `snapshot`."""

    path: str
    stored: str
    volume: str = ""
    snapshot: str = ""


class SavedGroup(msgspec.Struct, kw_only=True):
    """Containers that share a project or files, and the trees that are saved as of one moment."""

    name: str
    containers: list[Json] = []
    trees: list[SavedTree] = []


class BackupIndex(msgspec.Struct, kw_only=True):
    """The objects as `inspect` shows them. Snapshots are by image id and by container name."""

    groups: list[SavedGroup]
    volumes: list[Json]
    networks: list[Json]
    default_runtime: str = ""
    images: dict[str, str] = {}
    tags: dict[str, list[str]] = {}
    dumps: dict[str, str] = {}


def read_record(path: Path, kind: type[Stored]) -> Stored:
    """Return the record in the file, or an empty record if there is no file."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=kind)
    except FileNotFoundError:
        return kind()


def write_record(path: Path, record: object) -> None:
    path.parent.mkdir(mode=0o700, exist_ok=True)
    write_atomic(path, msgspec.json.encode(record))


def get_label(container: Json, name: str) -> str:
    return str((container["Config"].get("Labels") or {}).get(name, ""))
