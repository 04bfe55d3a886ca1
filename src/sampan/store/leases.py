"""Leases keep new content and snapshots from gc until something refers to them.

    with leases.hold() as lease:
        lease.add_content(digest)       # before checking that it exists, and before commit
        lease.add_snapshot(chain_id)
        ...
        images.add(...)                 # the commit point: now the image references them

A lease also covers everything committed after it began, so a forgotten `add` of a new object is
harmless. An existing object that is reused must be added. Leases are in memory, because no
operation survives a restart. A lease that is released during a collection remains in effect until
the collection finishes, which may have read the roots before the lease's owner committed its
reference.
"""

import threading
from collections.abc import Iterator
from contextlib import contextmanager

from sampan.lib.go import gotime
from sampan.oci.digest import Digest

CLOCK_SLACK_NS = 1_000_000_000  # file times lag behind the clock by up to a tick


class Lease:
    """The lease of one operation. Thread-safe."""

    def __init__(self, lock: threading.RLock) -> None:
        self._lock = lock
        self.started_ns = gotime.now_ns()
        self._content: set[str] = set()
        self._snapshots: set[str] = set()

    def add_content(self, digest: Digest) -> None:
        """Protect a blob from gc, if it still exists; blocks during a gc removal."""
        with self._lock:
            self._content.add(digest)

    def add_snapshot(self, key: str) -> None:
        """Protect a snapshot from gc, and its parents once it exists."""
        with self._lock:
            self._snapshots.add(key)

    def covers_content(self, digest: str) -> bool:
        return digest in self._content

    def covers_snapshot(self, key: str) -> bool:
        return key in self._snapshots

    def covers_age(self, created_ns: int) -> bool:
        """Return whether an object is protected because it is as new as the lease."""
        return created_ns >= self.started_ns - CLOCK_SLACK_NS


class Leases:
    """All leases of one store."""

    def __init__(self) -> None:
        self.lock = threading.RLock()  # held by gc across each lease check and removal
        self._active: set[Lease] = set()
        self._released: set[Lease] = set()
        self._collecting = False

    @contextmanager
    def hold(self) -> Iterator[Lease]:
        """Hold a new lease during the block."""
        lease = Lease(self.lock)
        with self.lock:
            self._active.add(lease)
        try:
            yield lease
        finally:
            with self.lock:
                self._active.discard(lease)
                if self._collecting:
                    self._released.add(lease)

    @contextmanager
    def collecting(self) -> Iterator[None]:
        """Mark a gc run: leases released during the block remain in effect until it exits."""
        with self.lock:
            self._collecting = True
        try:
            yield
        finally:
            with self.lock:
                self._collecting = False
                self._released.clear()

    def covers_content(self, digest: str, committed_ns: int) -> bool:
        """Return whether a lease protects the blob, explicitly or by its commit time."""
        with self.lock:
            return any(
                lease.covers_content(digest) or lease.covers_age(committed_ns)
                for lease in self._active | self._released
            )

    def covers_snapshot(self, key: str, created_ns: int) -> bool:
        """Return whether a lease protects the snapshot, explicitly or by its creation time."""
        with self.lock:
            return any(
                lease.covers_snapshot(key) or lease.covers_age(created_ns)
                for lease in self._active | self._released
            )
