"""Record a migration's progress, so that the next run resumes it and repeats no step.

    <data-root>/from-docker/journal.json   this record, replaced as a whole after each step
    <data-root>/from-docker/<id>.tar       images and changes in transit while one engine is off

Stages, and what both engines do in them::

    preparing    Docker runs; images and volumes are being copied meanwhile
    switching    Docker's containers are stopped; ours are being created
    moved        ours run, dockerd is off
    returning    ours are stopped; Docker's get what has changed
    returned     Docker runs, ours is off; another migration copies everything again
"""

import errno
import fcntl
import os
from enum import StrEnum
from pathlib import Path
from typing import Self

import msgspec

from sampan.errors import Conflict, Unavailable
from sampan.lib.atomicfile import write_atomic
from sampan.takeover.inventory import Inventory

JOURNAL_DIRECTORY = "from-docker"


class TakeOverStage(StrEnum):
    PREPARING = "preparing"
    SWITCHING = "switching"
    MOVED = "moved"
    RETURNING = "returning"
    RETURNED = "returned"


class TakeOverJournal(msgspec.Struct, kw_only=True):
    """The progress of a migration. `images` and `containers` map Docker's ids to ours.

    `volumes` has the volumes that the migration made, and whether all their data is there.
    `files_copied` has the IDs of the new containers that received the old ones' changed files, and
    `started` of those that were started. `old` is the inventory of the engine that was stopped
    last.
    """

    stage: TakeOverStage = TakeOverStage.PREPARING
    images: dict[str, str] = {}
    volumes: dict[str, bool] = {}
    networks: list[str] = []
    containers: dict[str, str] = {}
    files_copied: list[str] = msgspec.field(name="filled", default_factory=list)
    started: list[str] = []
    # Set once everything was migrated; our copies are then authoritative.
    is_migrated: bool = msgspec.field(name="arrived", default=False)
    old: Inventory | None = None
    docker: Inventory | None = None  # Docker's inventory at the switch, which locates its data
    service: str = ""  # what ran dockerd: systemd, openrc or nothing
    # When migrating back: dockerd may run, and owns its files again.
    is_handed_back: bool = msgspec.field(name="handed", default=False)
    # When migrating back: containers that ran in Docker but never here.
    unmigrated: list[str] = msgspec.field(name="unmoved", default_factory=list)
    settings: dict[str, str] = {}  # files written for this engine, with their text

    @property
    def source(self) -> Inventory:
        """Return the inventory of the engine that was stopped last; there must be one."""
        assert self.old is not None
        return self.old


class MigrationInProgress(Conflict):
    def __init__(self) -> None:
        super().__init__("another `sampan setup` is migrating data between Docker and this engine")


class MigrationDiskFull(Unavailable):
    def __init__(self, path: Path) -> None:
        super().__init__(
            f"no space left in {path}",
            hint="free up space there, then run the command again; Docker's data is unchanged",
        )


def is_disk_full(error: OSError) -> bool:
    """Return whether the error means a full disk or quota."""
    return error.errno in {errno.ENOSPC, errno.EDQUOT}


class JournalFile:
    """The journal on disk: change `data` in place, then call `save`."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._path = directory / "journal.json"
        self.data = self._read()

    @classmethod
    def from_data_root(cls, data_root: str) -> Self:
        """Open the journal of the engine with this data root."""
        return cls(Path(data_root) / JOURNAL_DIRECTORY)

    def _read(self) -> TakeOverJournal:
        try:
            return msgspec.json.decode(self._path.read_bytes(), type=TakeOverJournal)
        except FileNotFoundError:
            return TakeOverJournal()

    def lock(self) -> None:
        """Lock the journal until this process exits, and read it again.

        Raises MigrationInProgress.
        """
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        fd = os.open(self.directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(fd)
            raise MigrationInProgress from None
        self.data = self._read()

    def save(self) -> None:
        """Write the journal atomically. Raises MigrationDiskFull."""
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        try:
            write_atomic(self._path, msgspec.json.encode(self.data))
        except OSError as error:
            if not is_disk_full(error):
                raise
            raise MigrationDiskFull(self.directory) from error

    def reset(self) -> None:
        """Start a new migration after a move back, and save the journal.

        Only the records of images and networks are retained; all volumes will be copied again.
        """
        self.data = TakeOverJournal(
            images=self.data.images,
            volumes=dict.fromkeys(self.data.volumes, False),
            networks=self.data.networks,
        )
        self.save()

    def invalidate_copies(self) -> None:
        """Mark copied files as outdated and delete the archives, since Docker kept running.

        Doesn't save the journal. Does nothing once containers here have used the copies.
        """
        if self.data.started or self.data.is_migrated:
            return
        self.data.volumes = dict.fromkeys(self.data.volumes, False)
        self.data.files_copied = []
        self.clear_archives()

    def locate_archive(self, object_id: str) -> Path:
        """Return the path of the archive that holds an image or a container's changes."""
        return self.directory / f"{object_id.removeprefix('sha256:')}.tar"

    def clear_archives(self) -> None:
        for path in self.directory.glob("*.tar*"):
            os.unlink(path)  # noqa: PTH108 - as many as there were images
