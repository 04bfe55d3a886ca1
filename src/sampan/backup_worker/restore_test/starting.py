"""Start the copies of a start group together, and wait until each has a result.

A copy has started when it is healthy, or has run for a while without a health check, and its dump
works. It is then checked until it is verified (evidence.py) or times out. A copy that exits is
started again, as a restart policy would: its neighbours may not have been ready.
"""

import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from sampan.backup_worker.dumps import DumpFailed, read_dump
from sampan.backup_worker.restore_test.copies import make_copy_name
from sampan.backup_worker.restore_test.evidence import CopyEvidence, check_copy, plan_requirements
from sampan.backup_worker.restore_test.start_groups import (
    CopyFailure,
    derive_service_key,
    explain_inconclusive,
    may_depend_on,
)
from sampan.backup_worker.session import BackupSession, format_error
from sampan.client.api import Client
from sampan.client.errors import EngineError
from sampan.engine.containers.update_policy import read_policy
from sampan.engine.definitions.model import ContainerDefinition
from sampan.engine.readiness.check import ReadinessEvidence, ReadinessRequirements
from sampan.errors import Unavailable
from sampan.lib.units import format_human_size
from sampan.wire.container_views import StateView
from sampan.wire.extensions.labels import BACKUP_DUMP, read_labels
from sampan.wire.stdcopy import Demultiplexer

_READY_TIMEOUT_S = 300.0
_MIN_UPTIME_S = 3.0  # for a container without a health check or dump
_UNHEALTHY_GRACE_S = 10.0  # how long to wait for an unhealthy copy whose dependency is missing
_MAX_STARTS = 3
_MAX_STARTS_WITH_DEPENDENCY = 6  # spans half a minute, for a dependency that can't report readiness
_LOG_LINES = 10
_NOTHING_TO_CHECK = "runs, but has no health check, dump, open published port or domain"
_MEMORY_RESERVE_BYTES = 150 << 20  # or 5% of the total memory if that is more


class InsufficientMemory(Unavailable):
    """The copies would take the memory that the originals need."""


def _measure_spare_memory() -> int:
    """Return the host's available memory minus a reserve, in bytes; the result may be negative."""
    lines = Path("/proc/meminfo").read_text().splitlines()
    sizes = {line.partition(":")[0]: int(line.split()[1]) << 10 for line in lines}
    return sizes["MemAvailable"] - max(_MEMORY_RESERVE_BYTES, sizes["MemTotal"] // 20)


def check_memory(client: Client, containers: Sequence[ContainerDefinition]) -> None:
    """Raise InsufficientMemory if less memory is available than the running originals use.

    Counts their anonymous and shared memory, and keeps a reserve for the host.
    """
    needed_bytes = 0
    for container in containers:
        query = [("stream", "0"), ("one-shot", "1")]
        stats = client.find(f"/containers/{container.Name}/stats", query) or {}
        memory_stats = (stats.get("memory_stats") or {}).get("stats") or {}
        needed_bytes += memory_stats.get("anon", memory_stats.get("rss", 0)) + memory_stats.get(
            "shmem", 0
        )
    spare_bytes = max(_measure_spare_memory(), 0)
    if needed_bytes > spare_bytes:
        raise InsufficientMemory(
            f"the copies need {format_human_size(needed_bytes)} of memory, and the machine "
            f"can spare {format_human_size(spare_bytes)}"
        )


class _CopyRun(Struct, kw_only=True):
    """The state of one copy. `is_up` is true from a start until its exit is observed.

    It has `evidence` once it has started. `is_ready` means that this evidence is final.
    """

    original: ContainerDefinition
    requirements: ReadinessRequirements
    saved_dump_bytes: int
    max_starts: int
    starts: int = 0
    changed_at_s: float = 0.0  # the time of its last start or exit
    is_up: bool = False
    is_ready: bool = False
    failed_permanently: bool = False
    reason: str = ""
    evidence: CopyEvidence | None = None

    @property
    def name(self) -> str:
        return make_copy_name(self.original.Name)

    @property
    def is_finished(self) -> bool:
        """True if the copy is ready, can never be ready, or has exited after its last start."""
        is_exhausted = not self.is_up and self.starts >= self.max_starts
        return self.is_ready or self.failed_permanently or is_exhausted


class CopyStarter:
    """Starts the already created copies of `containers` in order; `absent` peers have no copy."""

    def __init__(
        self,
        session: BackupSession,
        containers: Sequence[ContainerDefinition],
        absent: Sequence[ContainerDefinition],
        dump_sizes: dict[str, int],
    ) -> None:
        self._session = session
        self._absent = absent
        self._ever_ready: set[str] = set()
        self._runs = []
        for original in containers:
            has_dependency = any(may_depend_on(original, other) for other in containers)
            max_starts = _MAX_STARTS_WITH_DEPENDENCY if has_dependency else _MAX_STARTS
            run = _CopyRun(
                original=original,
                requirements=plan_requirements(session.client, original),
                saved_dump_bytes=dump_sizes.get(original.Name, 0),
                max_starts=max_starts,
            )
            self._runs.append(run)
        self._last_ready_s = time.monotonic()  # when a copy last became ready
        self._deadline_s = time.monotonic() + _READY_TIMEOUT_S

    def run(self) -> tuple[dict[str, CopyEvidence], dict[str, CopyFailure]]:
        """Start the copies; return evidence and failures, both by the originals' names.

        Polls until all copies are finished or `_READY_TIMEOUT_S` has passed. A failed check counts
        as a failure only if an earlier test verified the service. Raises InsufficientMemory.
        """
        while True:
            for run in self._runs:
                if _measure_spare_memory() < 0:
                    raise InsufficientMemory("the machine ran short of memory")
                if not run.failed_permanently:
                    self._poll(run)
            if all(run.is_finished for run in self._runs) or time.monotonic() > self._deadline_s:
                break
            time.sleep(0.3)
        verified_before = self._session.read_backup_state().verified_services
        evidence = {}
        failures = {}
        for run in self._runs:
            if run.evidence is None:
                failures[run.original.Name] = self._describe_failure(run)
            elif run.evidence.failed_check and derive_service_key(run.original) in verified_before:
                run.reason = f"{run.evidence.detail}, but it worked in an earlier test"
                failures[run.original.Name] = self._describe_failure(run)
            else:
                evidence[run.original.Name] = run.evidence
        return evidence, failures

    def _poll(self, run: _CopyRun) -> None:
        """Poll a copy once: start it if due, record its exit, or check its readiness.

        A copy with a dependency is restarted with exponential backoff.
        """
        if not run.is_up:
            wait_s = 2 ** (run.starts - 1) if run.max_starts > _MAX_STARTS and run.starts else 0
            if run.starts < run.max_starts and time.monotonic() >= run.changed_at_s + wait_s:
                self._start(run)
            return
        state = self._session.read_state(run.name)
        if not state.Running:
            run.is_up = False
            run.is_ready = False
            run.evidence = None
            run.changed_at_s = time.monotonic()
            run.reason = f"exited with status {state.ExitCode}"
        elif not run.is_ready:
            self._check(run, state.Health.Status if state.Health else "")

    def _start(self, run: _CopyRun) -> None:
        """Start the copy, counting the attempt. Records a failure in `run` instead of raising."""
        run.starts += 1
        try:
            self._session.client.post(f"/containers/{run.name}/start")
            run.is_up = True
        except EngineError as error:
            run.reason = format_error(error)
        run.changed_at_s = time.monotonic()

    def _check(self, run: _CopyRun, health: str) -> None:
        """Record in `run` whether a running copy has started and is ready, or never will be.

        When a copy first becomes ready, the other copies get their start attempts back.
        """
        dump = read_labels(run.original.Request.Labels).get(BACKUP_DUMP, "")
        age_s = time.monotonic() - run.changed_at_s
        run.reason = f"not ready after {_READY_TIMEOUT_S:.0f} s: {health or 'starting'}"
        if health == "unhealthy" and age_s > _UNHEALTHY_GRACE_S:
            failure = CopyFailure("", self._describe_failure(run).log_lines)
            if explain_inconclusive(run.original, failure, self._absent):
                run.failed_permanently = True
                run.reason = "unhealthy"
        elif health == "healthy" or (not health and (dump or age_s > _MIN_UPTIME_S)):
            has_started = run.evidence is not None or not dump or self._try_dump(run, dump)
            if has_started:
                run.evidence = self._collect_evidence(run, has_dump=bool(dump))
                run.is_ready = not run.evidence.failed_check or self._is_overdue(run)
        if run.is_ready and run.name not in self._ever_ready:
            self._ever_ready.add(run.name)
            self._last_ready_s = time.monotonic()
            for other in self._runs:
                other.starts = min(other.starts, 1)  # it may have waited for this one

    def _collect_evidence(self, run: _CopyRun, *, has_dump: bool) -> CopyEvidence:
        """Check the copy's readiness once, and return the result.

        A ready copy is verified only if there was something to check, or with `has_dump`.
        """
        readiness = check_copy(self._session.client, run.original, run.requirements)
        if not readiness.is_ready:
            return CopyEvidence(is_verified=False, detail=readiness.detail, failed_check=True)
        details = [] if readiness.evidence is ReadinessEvidence.NONE else [readiness.detail]
        if has_dump:
            details.append("its dump succeeds")
        if details:
            return CopyEvidence(is_verified=True, detail="; ".join(details))
        return CopyEvidence(is_verified=False, detail=_NOTHING_TO_CHECK)

    def _is_overdue(self, run: _CopyRun) -> bool:
        """Return whether the service's update timeout has passed; false if it has none.

        The timeout counts from the copy's start or from when any copy last became ready, whichever
        is later.
        """
        timeout_s = read_policy(read_labels(run.original.Request.Labels)).timeout_s
        waited_s = time.monotonic() - max(run.changed_at_s, self._last_ready_s)
        return timeout_s is not None and waited_s > timeout_s

    def _try_dump(self, run: _CopyRun, dump: str) -> bool:
        """Dump the copy and return whether that worked; record a failure in `run`.

        A dump under half the saved size fails permanently: the database started without its files.
        A completed dump extends the deadline by its duration.
        """
        session = self._session
        started_s = time.monotonic()
        chunks = read_dump(session.client, run.name, dump, session.work, session.settings.max_dump)
        try:
            size_bytes = sum(map(len, session.steps.count(chunks, run.saved_dump_bytes)))
        except (DumpFailed, EngineError) as error:  # it isn't ready, or has just exited
            run.reason = f"not ready after {_READY_TIMEOUT_S:.0f} s: {format_error(error)}"
            return False
        # The other copies weren't polled meanwhile.
        self._deadline_s += time.monotonic() - started_s
        if 2 * size_bytes < run.saved_dump_bytes:
            run.failed_permanently = True
            run.reason = (
                f"its data is missing: its dump has {size_bytes} bytes, "
                f"the saved one {run.saved_dump_bytes}"
            )
        return not run.failed_permanently

    def _describe_failure(self, run: _CopyRun) -> CopyFailure:
        """Return the copy's failure, with the tail of its log and health check output."""
        state = self._session.read_state(run.name)
        query = [("stdout", "1"), ("stderr", "1"), ("tail", str(_LOG_LINES))]
        log = self._session.client.call("GET", f"/containers/{run.name}/logs", query=query).read()
        if not run.original.Request.Tty:
            log = b"".join(payload for _, payload in Demultiplexer().feed(log))
        lines = log.decode(errors="replace").splitlines()
        if state.Running and state.Health and state.Health.Log:
            lines += state.Health.Log[-1].Output.splitlines()[-3:]
        printable = ["".join(filter(str.isprintable, line))[:200] for line in lines if line.strip()]
        return CopyFailure(run.reason, printable, _has_unroutable_traffic(state))


def _has_unroutable_traffic(state: StateView) -> bool:
    """Return whether a running copy keeps sending packets for which it has no route."""
    with suppress(OSError):
        lines = Path(f"/proc/{state.Pid}/net/snmp").read_text().splitlines()
        counts = dict(zip(lines[0].split(), lines[1].split(), strict=True))
        return int(counts["OutNoRoutes"]) > _READY_TIMEOUT_S / 30  # a program may probe a few times
    return False
