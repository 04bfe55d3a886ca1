"""The retained logs of removed containers.

    <directory>/<container id>/log.json            an ArchivedLog; written last, deleted first
    <directory>/<container id>/json.log[.N[.gz]]   hard links to the container's log files

Nothing is copied or synced. `load` deletes a directory without a valid log.json. An archive is made
before its container's removal is committed, and a container can be restored, so readers must ignore
the archive of a container that exists. Methods block, except `has_logs` and `list_logs`.
"""

import shutil
import threading
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from operator import attrgetter
from pathlib import Path

import msgspec

from sampan.lib.units import NANOS
from sampan.logs.jsonfile import find_highest_rotation

RETENTION_NS = 14 * 86400 * NANOS
MAX_TOTAL_BYTES = 1_000_000_000
MAX_LOGS = 1000
MAX_LOGS_PER_SERVICE = 100
_FORMAT_VERSION = 1
_METADATA_NAME = "log.json"
_LOG_NAME = "json.log"


class _Header(msgspec.Struct):
    version: int


class ArchivedLog(msgspec.Struct, frozen=True, kw_only=True):
    """A removed container's log. `max_bytes` is the container's rotation limit."""

    id: str
    name: str
    service: str
    created_ns: int
    removed_ns: int
    max_bytes: int
    version: int = _FORMAT_VERSION


def _list_files(log_path: Path) -> list[Path]:
    """Return the nonempty files of a log, newest first."""
    names = [log_path.name]
    for number in range(1, find_highest_rotation(log_path) + 1):
        names += [f"{log_path.name}.{number}", f"{log_path.name}.{number}.gz"]
    return [
        path for path in map(log_path.with_name, names) if path.exists() and path.stat().st_size
    ]


class LogArchive:
    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._lock = threading.RLock()  # serializes changes of the files
        self._logs: dict[str, ArchivedLog] = {}

    def load(self) -> None:
        """Read the archives, skip newer formats, and delete incomplete ones. Call at startup."""
        for directory in list(self._directory.glob("*")):
            try:
                metadata = (directory / _METADATA_NAME).read_bytes()
                if msgspec.json.decode(metadata, type=_Header).version > _FORMAT_VERSION:
                    continue
                self._logs[directory.name] = msgspec.json.decode(metadata, type=ArchivedLog)
            except (FileNotFoundError, NotADirectoryError, msgspec.DecodeError):
                shutil.rmtree(directory, ignore_errors=True)

    def has_logs(self) -> bool:
        return bool(self._logs)

    def list_logs(self) -> list[ArchivedLog]:
        """Return the archives, oldest first."""
        return sorted(self._logs.copy().values(), key=attrgetter("removed_ns"))

    def locate(self, identifier: str) -> Path:
        """Return the path to pass to `read_log`."""
        return self._directory / identifier / _LOG_NAME

    def add(self, archived: ArchivedLog, log_path: Path) -> bool:
        """Retain a stopped container's log; return False if the log is empty. Raises OSError."""
        files = _list_files(log_path)
        if not files:
            return False
        directory = self._directory / archived.id
        with self._lock:
            self.delete([archived.id])  # the container was restored, and is removed again
            self._directory.mkdir(0o700, exist_ok=True)
            directory.mkdir()
            try:
                for path in files:
                    (directory / path.name.replace(log_path.name, _LOG_NAME)).hardlink_to(path)
                (directory / _METADATA_NAME).write_bytes(msgspec.json.encode(archived))
            except OSError:
                shutil.rmtree(directory, ignore_errors=True)
                raise
            self._logs[archived.id] = archived
        return True

    def delete(self, identifiers: Iterable[str]) -> None:
        """Delete the archives of these containers, if they have any. Raises OSError."""
        with self._lock:
            for identifier in self._logs.keys() & identifiers:
                (self._directory / identifier / _METADATA_NAME).unlink(missing_ok=True)
                with suppress(FileNotFoundError):
                    shutil.rmtree(self._directory / identifier)
                del self._logs[identifier]

    def measure(self) -> dict[str, int]:
        """Return each archive's bytes, without the files that a container directory also has."""
        sizes = {}
        with self._lock:
            for identifier in self._logs:
                statuses = map(Path.stat, _list_files(self.locate(identifier)))
                sizes[identifier] = sum(file.st_size for file in statuses if file.st_nlink == 1)
        return sizes

    def trim(self, now_ns: int, max_total_bytes: int) -> None:
        """Delete the oldest files beyond the limits. A service has its newest log's `max_bytes`."""
        total_budget = min(max_total_bytes, MAX_TOTAL_BYTES)
        budgets: dict[str, int] = {}  # the remaining bytes of each service
        counts = Counter[str]()
        with self._lock:
            for archived in reversed(self.list_logs()):
                service = archived.service
                budgets.setdefault(service, archived.max_bytes)
                is_full = counts[service] >= MAX_LOGS_PER_SERVICE or counts.total() >= MAX_LOGS
                is_expired = archived.removed_ns + RETENTION_NS <= now_ns
                retained_bytes = 0
                for path in () if is_full or is_expired else _list_files(self.locate(archived.id)):
                    size_bytes = path.stat().st_size
                    if size_bytes > min(budgets[service], total_budget):
                        budgets[service] = 0  # older files would follow a gap
                        path.unlink()
                        continue
                    budgets[service] -= size_bytes
                    total_budget -= size_bytes
                    retained_bytes += size_bytes
                if retained_bytes:
                    counts[service] += 1
                else:
                    self.delete([archived.id])
