"""Pause the containers that write to some trees.

The daemon holds the pause for as long as the request is open, so the pause ends if this process
exits.
"""

import os
import secrets
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import msgspec
from msgspec import Struct

from sampan.backup_worker.model import SavedGroup
from sampan.backup_worker.output import send
from sampan.backup_worker.session import BackupSession
from sampan.engine.backups.model import PauseRequest
from sampan.errors import Unavailable
from sampan.lib.go.goduration import parse_duration_ns


class WriterPause(Struct, frozen=True):
    """A pause that has begun. `limit` is the setting `max_pause`."""

    has_writers: bool
    limit: str
    deadline_s: float

    def check_deadline(self) -> None:
        """Raise Unavailable if containers are paused and the time limit has passed."""
        if self.has_writers and time.monotonic() > self.deadline_s:
            raise Unavailable(f"it wasn't read within a pause of {self.limit} (--max-pause)")


@contextmanager
def pause_writers(session: BackupSession, group: SavedGroup) -> Iterator[WriterPause]:
    """Pause the group's writers for the duration of the block, and report how long that was.

    Updates the mtime of the files that they have memory-mapped. Raises Unavailable if the pause was
    too long or was interrupted.
    """
    limit = session.settings.max_pause
    paths = [tree.path for tree in group.trees]
    request = PauseRequest(secrets.token_hex(8), paths, parse_duration_ns(limit) / 1e9)
    response = session.client.post_raw("/backups/pause", body=msgspec.to_builtins(request))
    chunks = response.iter_chunks()  # keep a reference: dropping it closes the request
    with closing(response):
        pids = msgspec.json.decode(next(chunks), type=list[int])
        started_s = time.monotonic()
        pause = WriterPause(bool(pids), limit, started_s + request.limit_s)
        touch_mapped_files(pids, paths)
        yield pause
        touch_mapped_files(pids, paths)
        pause.check_deadline()
        if failure := session.client.get(f"/backups/pause/{request.name}"):
            raise Unavailable(failure)
    if pids:
        send(text=f"Paused {group.name} for {time.monotonic() - started_s:.1f} s")


def touch_mapped_files(pids: Sequence[int], paths: Sequence[str]) -> None:
    """Touch the files that these processes' containers have mapped shared and writable.

    The kernel updates the mtime only on a page's first change, so restic would skip these files.
    """
    namespaces = set()
    devices = {path.stat().st_dev for path in map(Path, paths) if path.exists()}
    for pid in pids:
        with suppress(OSError):  # it has exited
            namespaces.add(Path(f"/proc/{pid}/ns/mnt").readlink())
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (process / "ns/mnt").readlink() not in namespaces:
                continue
            for line in (process / "maps").read_text(errors="replace").splitlines():
                address_range, permissions = line.split()[:2]
                file = (
                    process
                    / "map_files"
                    / "-".join(address.lstrip("0") for address in address_range.split("-"))
                )
                if permissions[1::2] == "ws" and file.stat().st_dev in devices:
                    os.utime(file)
