"""The records of backups.

A backup is several restic snapshots. The last one holds the `BackupIndex`, which names the others:
it is the commit point, and snapshots that no index names are removed after the next restore test.
"""

from typing import Any

import msgspec

Json = dict[str, Any]  # an object of the Engine API or of restic, passed on as it is

SAVE_LABEL = "org.sampan.backup"  # "false" leaves a volume or container out
DUMP_LABEL = "org.sampan.backup.dump"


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


def get_label(container: Json, name: str) -> str:
    return str((container["Config"].get("Labels") or {}).get(name, ""))
