"""An index of vulnerability reports that the administrator keeps on this machine.

The reports are in the format of OSV (https://ossf.github.io/osv-schema): a directory of .json files
or of archives as osv.dev offers them (`Debian/all.zip`), or one such archive. The index is
ROOT/known-faults.db. It is rebuilt in a separate file when the files change, and can be removed at
any time.
"""

import hashlib
import logging
import os
import sqlite3
import zipfile
from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
from sqlalchemy import Connection

from sampan.hub.contents.search import (
    Findings,
    InstalledPackage,
    ScanResult,
    Vulnerability,
    VulnerabilityCount,
    find_scan,
    make_unchecked_findings,
)
from sampan.hub.contents.versions import (
    OsvAffected,
    find_fix,
    get_ecosystem,
    is_version_affected,
    normalize_ecosystem,
)
from sampan.lib.log import fields
from sampan.oci.packages.databases import normalize_python_name

log = logging.getLogger(__name__)

INDEX_FILE = "known-faults.db"
_FORMAT_VERSION = b"names of PyPI normalised"
_MAX_REPORT_BYTES = 16 << 20
_MAX_CACHED_COUNTS = 20_000  # images
_BATCH_SIZE = 1000
_MAX_SUMMARY_LENGTH = 300  # characters
_Row = tuple[str, str, str, str, str, str, bytes]
_SCHEMA_SQL = """
CREATE TABLE reports (ecosystem TEXT, name TEXT, id TEXT, aliases TEXT, summary TEXT, severity TEXT,
                      affected BLOB);
CREATE TABLE source (stamp TEXT);
"""


class _Package(msgspec.Struct, frozen=True):
    ecosystem: str = ""
    name: str = ""


class _Affected(OsvAffected, frozen=True):
    package: _Package = _Package()


class _Report(msgspec.Struct, frozen=True):
    id: str
    withdrawn: str = ""
    summary: str = ""
    details: str = ""
    aliases: list[str] = []
    upstream: list[str] = []
    affected: list[_Affected] = []
    database_specific: dict[str, Any] = {}


_ByPackage = dict[InstalledPackage, list[Vulnerability]]


class OsvIndex:
    """The index. All methods block; `find` may be called while `refresh` rebuilds it."""

    def __init__(self, source: Path, root: Path) -> None:
        self._source = source
        self._index = root / INDEX_FILE
        self._counts: dict[tuple[int, str], VulnerabilityCount] = {}  # by index mtime and digest

    def refresh(self) -> None:
        """Rebuild the index atomically and log it, if the report files have changed."""
        fingerprint = _hash_files(self._source)
        if self._read_fingerprint() == fingerprint:
            return
        temporary = self._index.with_suffix(".new")
        temporary.unlink(missing_ok=True)
        with closing(sqlite3.connect(temporary)) as connection:
            connection.executescript(
                "PRAGMA journal_mode=OFF; PRAGMA synchronous=OFF;" + _SCHEMA_SQL
            )
            count = _insert_reports(connection, self._source)
            connection.execute("CREATE INDEX by_name ON reports (ecosystem, name)")
            connection.execute("INSERT INTO source VALUES (?)", (fingerprint,))
            connection.commit()
        temporary.replace(self._index)
        log.info(fields("vulnerability reports read", source=self._source, reports=count))

    def find(self, inventory: ScanResult) -> Findings:
        """Return an image's vulnerabilities, and the package kinds that no report covers.

        If the index is not built yet, every kind is unchecked.
        """
        return self._look_up(inventory, {})

    def count(
        self, connection: Connection, digests: Iterable[str]
    ) -> dict[str, VulnerabilityCount]:
        """Count the vulnerabilities of the images that were scanned, by their digests.

        Omits failed scans, and returns {} without an index. Counts are cached until the index
        changes, and packages that the images share are looked up once.
        """
        try:
            built_ns = self._index.stat().st_mtime_ns
        except FileNotFoundError:
            return {}
        if len(self._counts) > _MAX_CACHED_COUNTS:
            self._counts.clear()
        counts = {}
        cache: dict[tuple[str, str], _ByPackage] = {}
        for digest in digests:
            if counted := self._counts.get((built_ns, digest)):
                counts[digest] = counted
            elif (scan := find_scan(connection, digest)) and not scan.problem:
                findings = self._look_up(
                    scan, cache.setdefault((scan.distribution, scan.release), {})
                )
                counted = VulnerabilityCount(
                    findings.count, bool(scan.packages) and not findings.unchecked
                )
                counts[digest] = self._counts[built_ns, digest] = counted
        return counts

    def _look_up(self, inventory: ScanResult, cache: _ByPackage) -> Findings:
        """Return the findings like `find`, reading and extending the per-package `cache`."""
        if not self._index.exists():
            return make_unchecked_findings(inventory)
        uri = f"{self._index.absolute().as_uri()}?mode=ro&immutable=1"
        with closing(sqlite3.connect(uri, uri=True)) as connection:
            by_package = {
                package: cache[package]
                if package in cache
                else _find_vulnerabilities(connection, inventory, package)
                for package in inventory.packages
            }
            cache |= by_package
            unchecked = [
                kind
                for kind in make_unchecked_findings(inventory).unchecked
                if not connection.execute(
                    "SELECT 1 FROM reports WHERE ecosystem = ? LIMIT 1",
                    (get_ecosystem(kind, inventory.distribution, inventory.release),),
                ).fetchone()
            ]
        vulnerable = {
            package: vulnerabilities
            for package, vulnerabilities in by_package.items()
            if vulnerabilities
        }
        return Findings(vulnerable, tuple(unchecked))

    def _read_fingerprint(self) -> str:
        """Return the fingerprint of the reports that the index was built from, or ""."""
        try:
            uri = f"{self._index.absolute().as_uri()}?mode=ro"
            with closing(sqlite3.connect(uri, uri=True)) as connection:
                return str(connection.execute("SELECT stamp FROM source").fetchone()[0])
        except (sqlite3.Error, TypeError):
            return ""


def _hash_files(source: Path) -> str:
    """Return a SHA-256 of the index's format and the report files' paths, sizes and mtimes."""
    hasher = hashlib.sha256(_FORMAT_VERSION)
    for path in _list_files(source):
        file_stat = path.stat()
        hasher.update(
            f"{path}\0{file_stat.st_size}\0{file_stat.st_mtime_ns}\n".encode(errors="replace")
        )
    return hasher.hexdigest()


def _list_files(source: Path) -> Iterator[Path]:
    """Yield the JSON and ZIP files in the directory tree, or `source` itself if it is a file."""
    if not source.is_dir():
        yield source
        return
    for directory, directories, names in os.walk(source):
        directories.sort()
        for name in sorted(names):
            if name.lower().endswith((".json", ".zip")):
                yield Path(directory, name)


def _insert_reports(connection: sqlite3.Connection, source: Path) -> int:
    """Insert all reports and return their number, withdrawn ones included.

    An invalid report is logged and skipped.
    """
    count = 0
    rows: list[_Row] = []
    for location, data in _read_reports(source):
        try:
            report = msgspec.json.decode(data, type=_Report)
        except (msgspec.MsgspecError, RecursionError) as error:
            log.warning(fields("not a vulnerability report", file=location, reason=error))
            continue
        count += 1
        rows += _make_rows(report)
        if len(rows) >= _BATCH_SIZE:
            connection.executemany("INSERT INTO reports VALUES (?, ?, ?, ?, ?, ?, ?)", rows)
            rows = []
    connection.executemany("INSERT INTO reports VALUES (?, ?, ?, ?, ?, ?, ?)", rows)
    return count


def _read_reports(source: Path) -> Iterator[tuple[str, bytes]]:
    """Yield the location and content of each report, from JSON files and ZIP archives.

    Silently skips reports over 16 MiB. A corrupt archive is logged and the rest of it skipped.
    """
    for path in _list_files(source):
        if path.suffix.lower() != ".zip":
            if path.stat().st_size <= _MAX_REPORT_BYTES:
                yield str(path), path.read_bytes()
            continue
        try:
            with zipfile.ZipFile(path) as archive:
                for member in archive.infolist():
                    if member.filename.endswith(".json") and member.file_size <= _MAX_REPORT_BYTES:
                        yield f"{path}:{member.filename}", archive.read(member)
        except (zipfile.BadZipFile, EOFError, RuntimeError) as error:
            log.warning(fields("reports not read", file=path, reason=error))


def _make_rows(report: _Report) -> Iterator[_Row]:
    """Yield an index row for each package that a vulnerability report names, unless withdrawn.

    The summary is the truncated first line of `summary` or `details`; aliases include the upstream
    IDs.
    """
    if report.withdrawn:
        return
    summary = (report.summary or report.details).strip().partition("\n")[0][:_MAX_SUMMARY_LENGTH]
    severity = str(report.database_specific.get("severity") or "").lower()
    aliases = " ".join(dict.fromkeys([*report.aliases, *report.upstream]))
    for affected in report.affected:
        affected_json = msgspec.json.encode(OsvAffected(affected.ranges, affected.versions))
        ecosystem = normalize_ecosystem(affected.package.ecosystem)
        name = _normalise(ecosystem, affected.package.name)
        yield ecosystem, name, report.id, aliases, summary, severity, affected_json


def _find_vulnerabilities(
    connection: sqlite3.Connection, inventory: ScanResult, package: InstalledPackage
) -> list[Vulnerability]:
    """Return the reports that affect the package's source version, one per ID, sorted by ID.

    Looks up the source package's name, and for RPM also the binary name. Returns [] for an unknown
    ecosystem.
    """
    ecosystem = get_ecosystem(package.kind, inventory.distribution, inventory.release)
    if not ecosystem:
        return []
    version = package.origin_version
    names = {_normalise(ecosystem, package.origin)}
    if package.kind == "rpm":  # reports name either source or binary packages
        names.add(package.name)
    rows = connection.execute(
        "SELECT id, aliases, summary, severity, affected FROM reports"  # noqa: S608 - only marks
        f" WHERE ecosystem = ? AND name IN ({', '.join('?' * len(names))}) ORDER BY id",
        (ecosystem, *names),
    )
    vulnerabilities = {
        identifier: Vulnerability(
            identifier,
            tuple(aliases.split()),
            summary,
            severity,
            _find_fix(affected_json, ecosystem, version),
        )
        for identifier, aliases, summary, severity, affected_json in rows
        if is_version_affected(_decode_affected(affected_json), ecosystem, version)
    }
    return list(vulnerabilities.values())


def _normalise(ecosystem: str, name: str) -> str:
    """Normalize a PyPI name, or replace "/" with ":" in a Maven name; keep other names."""
    match ecosystem:
        case "PyPI":
            return normalize_python_name(name)
        case "Maven":
            return name.replace("/", ":")
        case _:
            return name


def _find_fix(affected_json: bytes, ecosystem: str, version: str) -> str:
    """Return the version that fixes `version`, or "" if there is none."""
    return find_fix(_decode_affected(affected_json), ecosystem, version)


def _decode_affected(affected_json: bytes) -> OsvAffected:
    return msgspec.json.decode(affected_json, type=OsvAffected)
