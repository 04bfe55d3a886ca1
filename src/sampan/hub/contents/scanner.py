"""Package scanning of new images, one at a time, newest first.

Results are keyed by manifest digest, so an image is scanned once regardless of its names. If hubs
sharing a database scan the same image, the second result is discarded. Layers are read in a
resource-limited process (lib/concurrency/reader_process.py). If an image is unreadable, the reason
is stored and the scan is not retried.
"""

import logging
import time
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import BinaryIO

import msgspec
from sqlalchemy import Connection, delete, insert, select

from sampan.errors import InvalidArgument, SampanError, Unavailable
from sampan.hub.contents.layers import SIZE_BYTES, Contents, ScanLimitExceeded
from sampan.hub.contents.schema import NAME_MOST, packages, scans
from sampan.hub.contents.search import FaultFinder
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.schema import manifests
from sampan.hub.storage.driver import StorageDriver
from sampan.lib.concurrency.reader_process import run_reader
from sampan.lib.concurrency.tasks import repeat
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.lib.structs import Collaborator
from sampan.lib.tar.reader import CHUNK
from sampan.oci.packages.package import Package

log = logging.getLogger(__name__)

AT_ONCE = 100  # images per query
_MOST_LAYERS = 1000
_READER = "sampan.hub.contents.layers"
_CONFIGS = (
    "application/vnd.oci.image.config.v1+json",
    "application/vnd.docker.container.image.v1+json",
)
SCAN_EVERY_S = 30.0
REPORTS_EVERY_S = 600.0


class _Layer(msgspec.Struct, frozen=True):
    digest: str
    size: int = 0


class _Manifest(msgspec.Struct, frozen=True):
    layers: list[_Layer] = []


class Scanner(Collaborator):
    database: HubDatabase
    storage: StorageDriver
    workers: Workers

    async def scan_new(self) -> None:
        """Delete the scans of removed images, then scan all unscanned images.

        On cancellation the current image remains unscanned. Raises Unavailable if the storage is
        unreachable.
        """
        await self.database.write(_forget_removed)
        while waiting := await self.database.read(_list_waiting):
            for digest, payload in waiting:
                contents, problem = await self._read(digest, payload)
                rows = await self.workers.run(_make_rows, digest, contents)
                await self.database.write(partial(_keep, digest, contents.release, problem, rows))

    async def _read(self, digest: str, payload: bytes) -> tuple[Contents, str]:
        """Return an image's content, or empty content and the reason why it can't be read."""
        try:
            layers = msgspec.json.decode(payload, type=_Manifest).layers
            if len(layers) > _MOST_LAYERS:
                raise ScanLimitExceeded(f"it has more than {_MOST_LAYERS} layers")
            feed = partial(self._send, layers[::-1])
            answer = await run_reader(_READER, workers=self.workers, feed=feed)
            return msgspec.json.decode(answer, type=Contents), ""
        except Unavailable:  # storage is unreachable: retry in the next round
            raise
        except (SampanError, msgspec.MsgspecError, OSError, EOFError) as error:
            reason = error.message if isinstance(error, SampanError) else str(error)
            log.warning(fields("image not scanned", digest=digest, reason=reason))
            return Contents(), _clean(reason)

    def _send(self, layers: Sequence[_Layer], reader: BinaryIO) -> None:
        """Write the layers to the reader's process. Blocks."""
        for layer in layers:
            if size := self.storage.find_size(layer.digest):
                reader.write(size.to_bytes(SIZE_BYTES, "big"))
                with self.storage.open(layer.digest, 0, size) as source:
                    while piece := source.read(CHUNK):
                        reader.write(piece)


def _list_waiting(connection: Connection) -> list[tuple[str, bytes]]:
    """Return digest and manifest of the newest unscanned images; artifacts have no packages."""
    unseen = ~select(scans.c.digest).where(scans.c.digest == manifests.c.digest).exists()
    query = (
        select(manifests.c.digest, manifests.c.payload)
        .where(manifests.c.artifact_type.in_(_CONFIGS), manifests.c.os != "unknown", unseen)
        .order_by(manifests.c.pushed_ns.desc())
        .limit(AT_ONCE)
    )
    return list(
        {row.digest: (row.digest, row.payload) for row in connection.execute(query)}.values()
    )


def _forget_removed(connection: Connection) -> None:
    """Delete the scans of images whose manifests no longer exist."""
    # manifests have no index by digest alone: NOT EXISTS would read all of them for each scan
    removed = select(scans.c.digest).except_(select(manifests.c.digest))
    connection.execute(delete(scans).where(scans.c.digest.in_(removed)))


def _make_rows(digest: str, contents: Contents) -> list[dict[str, object]]:
    """Make a row for each package, leaving out those whose texts a database would refuse."""
    named = {
        (package.kind, package.name, package.version): package
        for package in sorted(contents.packages)
        if all(text == _clean(text) for text in _list_texts(package))
    }
    return [_make_row(digest, number, package) for number, package in enumerate(named.values())]


def _keep(
    digest: str,
    release: Mapping[str, str],
    problem: str,
    rows: Sequence[dict[str, object]],
    connection: Connection,
) -> None:
    """Store a scan, unless another hub has stored one of this image."""
    if connection.execute(select(scans.c.digest).filter_by(digest=digest)).first():
        return
    connection.execute(
        insert(scans).values(
            digest=digest,
            scanned_ns=time.time_ns(),
            distribution=_clean(release.get("ID", "")),
            release=_clean(release.get("VERSION_ID", "")),
            title=_clean(release.get("PRETTY_NAME", "")),
            problem=problem,
        )
    )
    if rows:
        connection.execute(insert(packages), rows)


def _clean(text: str) -> str:
    """Remove unprintable characters and shorten the text to fit its column."""
    return "".join(filter(str.isprintable, text))[:NAME_MOST]


def _make_row(digest: str, number: int, package: Package) -> dict[str, object]:
    """Build the database row for the package at position `number` in the image `digest`."""
    return {
        "digest": digest,
        "number": number,
        "kind": package.kind,
        "name": package.name,
        "version": package.version,
        "origin": package.origin or package.name,
        "origin_version": package.origin_version or package.version,
    }


def _list_texts(package: Package) -> tuple[str, ...]:
    """Return the package's name and version, and the name and version of its source package."""
    return package.name, package.version, package.origin, package.origin_version


class Watch:
    """Scans new images and reads changed reports, using its own thread pool."""

    def __init__(
        self, database: HubDatabase, storage: StorageDriver, *, known_faults: str, root: Path
    ) -> None:
        self._workers = Workers(2)
        self._scanner = Scanner(database, storage, self._workers)
        self._refresh = None
        self.faults: FaultFinder | None = None
        if known_faults:
            if not Path(known_faults).exists():
                raise InvalidArgument(f"--known-faults: {known_faults} doesn't exist")
            from sampan.hub.contents.osv_index import KnownFaults  # half a second of imports

            faults = KnownFaults(Path(known_faults), root)
            self.faults = faults
            self._refresh = faults.refresh

    async def scan(self) -> None:
        """Scan new images for packages at intervals, until cancelled."""
        await repeat(
            self._scanner.scan_new,
            every_s=SCAN_EVERY_S,
            first_after_s=SCAN_EVERY_S / 10,
            complaint="images not looked into",
        )

    async def read_reports(self) -> None:
        """Refresh the index of vulnerability reports, if any, at intervals until cancelled."""
        if self._refresh is not None:
            await repeat(
                partial(self._workers.run, self._refresh),
                every_s=REPORTS_EVERY_S,
                complaint="vulnerability reports not read",
            )
