"""The things that every job works with: the engine, the repository, and the way to the user."""

import sys
from pathlib import Path

import msgspec
from msgspec import Struct

from sampan.backup.model import BackupIndex, Json
from sampan.backup.restic import Restic
from sampan.client.api import Client
from sampan.engine.backups.model import BackupSettings
from sampan.errors import NotFound

INDEX = "index.json"


class BackupSession(Struct, frozen=True):
    """`problems` gathers the failures that don't stop the job, but make it fail in the end."""

    client: Client
    restic: Restic
    settings: BackupSettings
    work: Path
    problems: list[str]

    def say(self, text: str) -> None:
        send(text=text)

    def read_index(self, wanted: str) -> tuple[str, BackupIndex]:
        """Return a backup's id and index. Without `wanted` that is this engine's last backup, or
        the repository's last if this engine has made none. Raises NotFound.
        """
        found = select_backups(self.restic.list_snapshots())
        own = [one for one in found if one["hostname"] == self.restic.host]
        found = [one for one in found if one["id"].startswith(wanted)] if wanted else own or found
        if not found:
            raise NotFound(
                f"no such backup: {wanted}" if wanted else "the repository has no backup"
            )
        name: str = found[-1]["short_id"]
        if found[-1]["facts"]["problems"] != "0":
            send(
                warning=f"Warning: backup {name} is incomplete; `sampan backup ls` shows the others"
            )
        text = b"".join(self.restic.read_file(name, INDEX))
        return name, msgspec.json.decode(text, type=BackupIndex)


def send(**message: object) -> None:
    """Write one line of the job's answer."""
    sys.stdout.buffer.write(msgspec.json.encode(message) + b"\n")
    sys.stdout.buffer.flush()


def select_backups(snapshots: list[Json]) -> list[Json]:
    return [one for one in snapshots if one["facts"].get("sampan") == "index"]
