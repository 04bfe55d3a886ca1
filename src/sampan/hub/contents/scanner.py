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
from sampan.hub.contents.layers import LENGTH_PREFIX_BYTES, ImageContents, ScanLimitExceeded
from sampan.hub.contents.schema import MAX_NAME_LENGTH, packages, scans
from sampan.hub.contents.search import VulnerabilityFinder
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.schema import manifests
from sampan.hub.storage.driver import StorageDriver
from sampan.lib.concurrency.reader_process import run_reader
from sampan.lib.concurrency.tasks import run_periodically
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.lib.structs import BaseComponent
from sampan.lib.tar.reader import CHUNK
from sampan.oci.packages.package import Package

log = logging.getLogger(__name__)

BATCH_SIZE = 100  # images per query
_MAX_LAYERS = 1000
_READER_MODULE = "sampan.hub.contents.layers"
_IMAGE_CONFIG_TYPES = (
    "application/vnd.oci.image.config.v1+json",
    "application/vnd.docker.container.image.v1+json",
)
SCAN_INTERVAL_S = 30.0
REPORT_REFRESH_INTERVAL_S = 600.0


class _Layer(msgspec.Struct, frozen=True):
    digest: str
    size: int = 0


class _Manifest(msgspec.Struct, frozen=True):
    layers: list[_Layer] = []


class Scanner(BaseComponent):
    database: HubDatabase
    storage: StorageDriver
    workers: Workers

    async def scan_new(self) -> None:
        """Delete the scans of removed images, then scan all unscanned images.

        On cancellation the current image remains unscanned. Raises Unavailable if the storage is
        unreachable.
        """
        await self.database.write(_delete_orphaned_scans)
        while unscanned := await self.database.read(_list_unscanned):
            for digest, payload in unscanned:
                contents, problem = await self._scan_image(digest, payload)
                rows = await self.workers.run(_make_rows, digest, contents)
                await self.database.write(
                    partial(_store_scan, digest, contents.release, problem, rows)
                )

    async def _scan_image(self, digest: str, payload: bytes) -> tuple[ImageContents, str]:
        """Return an image's content and "", or empty content and the reason why it can't be read.

        Logs such a failure. Unavailable is raised instead, so that the scan is retried.
        """
        try:
            layers = msgspec.json.decode(payload, type=_Manifest).layers
            if len(layers) > _MAX_LAYERS:
                raise ScanLimitExceeded(f"it has more than {_MAX_LAYERS} layers")
            feed = partial(self._send_layers, layers[::-1])
            output = await run_reader(_READER_MODULE, workers=self.workers, write_input=feed)
            return msgspec.json.decode(output, type=ImageContents), ""
        except Unavailable:  # storage is unreachable: retry in the next round
            raise
        except (SampanError, msgspec.MsgspecError, OSError, EOFError) as error:
            reason = error.message if isinstance(error, SampanError) else str(error)
            log.warning(fields("image not scanned", digest=digest, reason=reason))
            return ImageContents(), _sanitize(reason)

    def _send_layers(self, layers: Sequence[_Layer], reader: BinaryIO) -> None:
        """Write the length-prefixed layers to the reader, skipping missing and empty blobs.

        Blocks.
        """
        for layer in layers:
            if size := self.storage.find_size(layer.digest):
                reader.write(size.to_bytes(LENGTH_PREFIX_BYTES, "big"))
                with self.storage.open(layer.digest, 0, size) as source:
                    while chunk := source.read(CHUNK):
                        reader.write(chunk)


def _list_unscanned(connection: Connection) -> list[tuple[str, bytes]]:
    """Return digest and manifest of at most BATCH_SIZE unscanned images, newest first.

    Skips artifacts and manifests whose OS is "unknown", such as attestations.
    """
    is_unscanned = ~select(scans.c.digest).where(scans.c.digest == manifests.c.digest).exists()
    query = (
        select(manifests.c.digest, manifests.c.payload)
        .where(
            manifests.c.artifact_type.in_(_IMAGE_CONFIG_TYPES),
            manifests.c.os != "unknown",
            is_unscanned,
        )
        .order_by(manifests.c.pushed_ns.desc())
        .limit(BATCH_SIZE)
    )
    return list(
        {row.digest: (row.digest, row.payload) for row in connection.execute(query)}.values()
    )


def _delete_orphaned_scans(connection: Connection) -> None:
    """Delete the scans of images whose manifests no longer exist."""
    # manifests have no index by digest alone: NOT EXISTS would read all of them for each scan
    removed = select(scans.c.digest).except_(select(manifests.c.digest))
    connection.execute(delete(scans).where(scans.c.digest.in_(removed)))


def _make_rows(digest: str, contents: ImageContents) -> list[dict[str, object]]:
    """Make a numbered row for each distinct package (kind, name, version), in sorted order.

    Omits packages with unprintable or overlong texts, which a database would refuse.
    """
    unique = {
        (package.kind, package.name, package.version): package
        for package in sorted(contents.packages)
        if all(text == _sanitize(text) for text in _list_texts(package))
    }
    return [_make_row(digest, number, package) for number, package in enumerate(unique.values())]


def _store_scan(
    digest: str,
    release: Mapping[str, str],
    problem: str,
    rows: Sequence[dict[str, object]],
    connection: Connection,
) -> None:
    """Store a scan and its package rows, unless another hub has stored a scan of this image.

    `release` holds the os-release fields, and `problem` says why the scan failed, if it did.
    """
    if connection.execute(select(scans.c.digest).filter_by(digest=digest)).first():
        return
    connection.execute(
        insert(scans).values(
            digest=digest,
            scanned_ns=time.time_ns(),
            distribution=_sanitize(release.get("ID", "")),
            release=_sanitize(release.get("VERSION_ID", "")),
            title=_sanitize(release.get("PRETTY_NAME", "")),
            problem=problem,
        )
    )
    if rows:
        connection.execute(insert(packages), rows)


def _sanitize(text: str) -> str:
    """Remove unprintable characters and shorten the text to fit its column."""
    return "".join(filter(str.isprintable, text))[:MAX_NAME_LENGTH]


def _make_row(digest: str, number: int, package: Package) -> dict[str, object]:
    """Build the row of the image's package `number`; the origin defaults to the package itself."""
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


class ScanService:
    """Scans new images and reads changed reports, using its own thread pool."""

    def __init__(
        self, database: HubDatabase, storage: StorageDriver, *, reports_path: str, root: Path
    ) -> None:
        """Create the scanner, and a vulnerability index if `reports_path` is given.

        The index is not built yet. Raises InvalidArgument if `reports_path` does not exist.
        """
        self._workers = Workers(2)
        self._scanner = Scanner(database, storage, self._workers)
        self._refresh = None
        # The vulnerability index; None if no reports are configured.
        self.vulnerability_finder: VulnerabilityFinder | None = None
        if reports_path:
            if not Path(reports_path).exists():
                raise InvalidArgument(f"--vulnerability-db: {reports_path} doesn't exist")
            from sampan.hub.contents.osv_index import OsvIndex  # half a second of imports

            index = OsvIndex(Path(reports_path), root)
            self.vulnerability_finder = index
            self._refresh = index.refresh

    async def run_scanner(self) -> None:
        """Scan new images for packages at intervals, until cancelled."""
        await run_periodically(
            self._scanner.scan_new,
            interval_s=SCAN_INTERVAL_S,
            initial_delay_s=SCAN_INTERVAL_S / 10,
            error_message="images not looked into",
        )

    async def run_report_refresh(self) -> None:
        """Refresh the index of vulnerability reports, if any, at intervals until cancelled."""
        if self._refresh is not None:
            await run_periodically(
                partial(self._workers.run, self._refresh),
                interval_s=REPORT_REFRESH_INTERVAL_S,
                error_message="vulnerability reports not read",
            )
