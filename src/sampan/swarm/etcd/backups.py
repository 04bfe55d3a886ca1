"""Periodic store snapshots on each manager's disk; the most recent are retained.

    <directory>/<UTC time>.snap   etcd's format: the database, followed by its 32-byte SHA-256

A snapshot is verified before it gets its final name. Its values are encrypted with the store's data
keys, which are in every manager's keyring. `restore` creates a single-member cluster from a
snapshot, using etcdutl (required from etcd 3.6) or etcdctl.
"""

import asyncio
import hashlib
import logging
import os
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from sampan.errors import DataLoss, Internal, NotFound, SampanError, Unsupported
from sampan.lib.atomicfile import fsync_dir
from sampan.lib.concurrency.workers import Workers
from sampan.lib.dependencies import ETCD_RESTORE
from sampan.lib.log import fields
from sampan.swarm.etcd.client import EtcdClient, decode_base64
from sampan.swarm.etcd.process import MemberSettings

log = logging.getLogger(__name__)

SNAPSHOT_INTERVAL_S = 3600.0
FIRST_SNAPSHOT_DELAY_S = 60.0  # after a start
RETAINED_SNAPSHOTS = 5
_DIGEST_BYTES = 32
_RESTORE_TIMEOUT_S = 120.0


class EtcdBackups:
    def __init__(self, client: EtcdClient, directory: Path, workers: Workers) -> None:
        self._client = client
        self._directory = directory
        self._workers = workers

    async def run(self) -> None:
        """Take a snapshot after a minute and then hourly, until cancelled; log failures."""
        await asyncio.sleep(FIRST_SNAPSHOT_DELAY_S)
        while True:
            try:
                path = await self.take_snapshot()
                log.debug(fields("store backed up", path=path))
            except (SampanError, OSError) as error:
                log.warning(fields("store not backed up", reason=error))
            await asyncio.sleep(SNAPSHOT_INTERVAL_S)

    async def take_snapshot(self) -> Path:
        """Save and verify a snapshot, prune old snapshots, and return its path.

        Raises EtcdUnavailable, OSError, or DataLoss if the checksum does not match.
        """
        self._directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        name = datetime.now(UTC).strftime("%Y%m%dT%H%M%S.%fZ.snap")
        partial = self._directory / f".{name}"
        try:
            await self._download(partial)
            await self._workers.run(_verify_checksum, partial)
            partial.rename(self._directory / name)
        finally:
            partial.unlink(missing_ok=True)
        await self._workers.run(self._prune, name)
        return self._directory / name

    async def _download(self, path: Path) -> None:
        """Download a snapshot of etcd into the file, created with mode 0600, and sync it."""
        with os.fdopen(os.open(path, os.O_CREAT | os.O_WRONLY | os.O_TRUNC, 0o600), "wb") as out:
            async with self._client.stream("/v3/maintenance/snapshot", {}) as parts:
                async for part in parts:
                    await self._workers.run(out.write, decode_base64(part.get("blob", "")))
            out.flush()
            await self._workers.run(os.fsync, out.fileno())

    def _prune(self, newest: str) -> None:
        """Retain the latest snapshots up to `newest`; delete the rest, even future-dated ones."""
        # Make the new snapshot's name durable before deleting older ones.
        fsync_dir(self._directory)
        snapshots = list_snapshots(self._directory)
        retained = [path for path in snapshots if path.name <= newest][-RETAINED_SNAPSHOTS:]
        for old in set(snapshots).difference(retained):
            old.unlink(missing_ok=True)


def list_snapshots(directory: Path) -> list[Path]:
    """Return the complete snapshots, oldest first."""
    return sorted(path for path in directory.glob("*.snap") if not path.name.startswith("."))


def _verify_checksum(path: Path) -> None:
    """Raise DataLoss unless the etcd snapshot ends with the SHA-256 of its content."""
    digest = hashlib.sha256()
    remaining = path.stat().st_size - _DIGEST_BYTES
    with path.open("rb") as source:
        while remaining > 0 and (chunk := source.read(min(remaining, 1 << 20))):
            digest.update(chunk)
            remaining -= len(chunk)
        if remaining < 0 or source.read() != digest.digest():
            raise DataLoss(f"the snapshot {path.name} of the swarm's store is incomplete")


async def restore(directory: Path, settings: MemberSettings) -> Path:
    """Restore the newest snapshot into a new `settings.data_dir`; return the snapshot's path.

    Raises NotFound without a snapshot, Unsupported without a restore program, Internal if the
    program fails, and TimeoutError if it hangs.
    """
    snapshots = list_snapshots(directory)
    program = ETCD_RESTORE.find()
    if not snapshots:
        raise NotFound("there is no backup of the swarm's store to restore")
    if not program:
        raise Unsupported(
            f"restoring a backup needs the program {' or '.join(ETCD_RESTORE.programs)}",
            hint=ETCD_RESTORE.hint(),
        )
    process = await asyncio.create_subprocess_exec(
        *(program, "snapshot", "restore", str(snapshots[-1])),
        *("--name", settings.name, "--data-dir", str(settings.data_dir)),
        *("--initial-cluster", f"{settings.name}={settings.peer_url}"),
        *("--initial-advertise-peer-urls", settings.peer_url),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        env={"PATH": "/usr/bin:/bin", "ETCDCTL_API": "3"},
    )
    try:
        async with asyncio.timeout(_RESTORE_TIMEOUT_S):
            output, _ = await process.communicate()
    finally:
        if process.returncode is None:
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()
    if process.returncode:
        raise Internal(f"the backup can't be restored: {output.decode(errors='replace').strip()}")
    return snapshots[-1]
