"""Wait until a new or restarted container serves as its predecessor did.

engine/readiness decides what "ready" means; this module decides how long to wait for it.
"""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress

from msgspec.structs import replace

from sampan.engine.containers.features import Features
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import ROLE_REVERTED, ROLE_UNSTARTED, Container
from sampan.engine.containers.registry import ContainerRegistry
from sampan.engine.containers.run.dependencies import find_network_owner
from sampan.engine.containers.run.health import HealthChecks
from sampan.engine.containers.run.stop import Stopper
from sampan.engine.containers.update_policy import ReplacePolicy, choose_timeout_s, read_policy
from sampan.engine.domains.replicas import has_listener
from sampan.engine.readiness.check import (
    Readiness,
    ReadinessEvidence,
    ReadinessRequirements,
    ReadinessState,
    check_readiness,
    probe_baseline,
)
from sampan.engine.readiness.excerpts import FailureExcerpts
from sampan.engine.readiness.peers import PeerTraffic
from sampan.engine.sites.checks import find_probe_address
from sampan.engine.updates.data import UpdateData
from sampan.engine.updates.requirements import (
    ServingBaseline,
    derive_baseline_requirements,
    derive_new_requirements,
    derive_old_requirements,
    list_baseline_routes,
    make_probe_target,
)
from sampan.errors import Conflict, InvalidArgument
from sampan.lib.go import gotime
from sampan.lib.ids import ContainerId
from sampan.lib.units import NANOS
from sampan.linux.net.listeners import list_listening_ports
from sampan.wire.extensions.labels import DOMAIN_CHECK

POLL_INTERVAL_S = 0.1
PROBE_INTERVAL_S = 0.5  # after a failed HTTP probe
REPORT_INTERVAL_S = 10.0
PROGRESS_WINDOW_S = 30.0  # recent progress within this time extends the timeout by as much
MAX_EXTENDED_TIMEOUT_S = 900.0  # the limit for extensions; an explicit timeout is never extended
_OUTAGE_PROBE_ATTEMPTS = 3  # for an old container that ran throughout a failed update
_TIMEOUT_HINT = 'to wait longer, raise the update setting "timeout"'
_WORSE_HINT = (
    "the previous version answered with status 2xx; "
    f'if this is intended, set the label {DOMAIN_CHECK} to another path or to "false"'
)
DISCARD_REASON = "`rollback --now` ended it"
NO_BASELINE = ServingBaseline()

# Receives a line about a container that isn't ready yet.
ProgressListener = Callable[[str], Awaitable[None]]


class UpdateCancelled(Conflict):
    """A user cancelled an update; this is not a failure of the new version."""


def check_not_cancelled(new_id: ContainerId, registry: ContainerRegistry) -> None:
    """Raise UpdateCancelled if a user stopped, started, removed or renamed either container."""
    new = registry.find(new_id)
    replacement = new.replacement if new else None
    old = registry.find(replacement.other) if replacement else None
    if replacement is None or old is None or old.name != replacement.name:
        raise UpdateCancelled("the container was removed or renamed meanwhile")
    if replacement.is_cancelled or (
        replacement.is_start_first and old.state.manually_stopped and not old.state.running
    ):
        raise UpdateCancelled("the container was stopped meanwhile")
    if replacement.is_discarded and replacement.role != ROLE_REVERTED:
        raise UpdateCancelled(DISCARD_REASON)
    # Its successor would leave it stopped.
    if replacement.role == ROLE_UNSTARTED and old.state.running:
        raise UpdateCancelled("the container was started meanwhile")


class ReadinessWatch(ContainerOperation, kw_only=True):
    probes: HealthChecks
    data: UpdateData
    features: Features
    excerpts: FailureExcerpts
    stopper: Stopper

    async def await_unpaused(self, new: Container) -> None:
        """Wait while the old or the new container is paused. Raises UpdateCancelled."""
        check_not_cancelled(new.id, self.registry)
        while any(
            self.registry.get(identifier).state.paused
            for identifier in (new.id, new.replacement_state.other)
        ):
            await asyncio.sleep(POLL_INTERVAL_S)
            check_not_cancelled(new.id, self.registry)

    async def list_shared_ports(self, stopped: Container) -> frozenset[int]:
        """Return the ports on which other containers still listen in a stopped one's network."""
        ports: frozenset[int] = frozenset()
        owner = self._get_network_owner(stopped)
        for other in self.registry.list_all():
            if other.id != stopped.id and self._get_network_owner(other).id == owner.id:
                ports |= await self.workers.run(list_listening_ports, other.state.pid)
        return ports

    def _get_network_owner(self, container: Container) -> Container:
        """Return the container that has this one's published ports and domains: usually itself."""
        return find_network_owner(container, self.registry.find) or container

    async def probe_old(self, old: Container, new: Container) -> dict[str, int]:
        """Return the status of each site that a running `old` answers and `new` must answer too."""
        if old.state.status != "running":
            return {}
        owner = self._get_network_owner(old)
        routes = list_baseline_routes(owner, self._get_network_owner(new))
        return await probe_baseline(find_probe_address(owner), routes, self.workers)

    async def observe(self, container: Container, *, is_rollback: bool) -> ServingBaseline:
        """Return what a container's own processes serve now. A rollback may answer worse."""
        baseline = make_rollback_baseline(container) if is_rollback else NO_BASELINE
        if container.state.status != "running":
            return baseline
        listening = await self.workers.run(list_listening_ports, container.state.pid)
        ports = [
            port for port in listening if await self.workers.run(has_listener, container, port)
        ]
        owner = self._get_network_owner(container)
        routes = [route for route in list_baseline_routes(owner, owner) if route.port in ports]
        statuses = await probe_baseline(find_probe_address(owner), routes, self.workers)
        successful = () if is_rollback else list_successful(statuses)
        return replace(
            baseline,
            ports=frozenset(ports),
            sites=frozenset(statuses),
            successful_sites=frozenset(successful),
        )

    async def await_first_ready(
        self,
        reference: str,
        report: ProgressListener | None = None,
        baseline: ServingBaseline = NO_BASELINE,
    ) -> Readiness | None:
        """Wait until a container outside an update is ready; return None if it exits with status 0.

        Raises Conflict with the reason and its last log lines; the container is left unchanged.
        """
        container = await self.stopper.get_after_start(reference)
        try:
            return await self.await_ready(container, report=report, baseline=baseline)
        except Conflict as error:
            if (state := self.registry.get(container.id).state).running or state.exit_code:
                evidence = await self.excerpts.describe(container)
                raise Conflict(f"container {container.name} {error.message}{evidence}") from error
        return None

    async def find_outage(self, old: Container, new: Container) -> str:
        """Probe the old container after a failed rolling update; return the failure, or "".

        Reports only three failures in a row. Returns "" if it has no probes or isn't running.
        """
        probes = self._get_requirements(old, new).probes
        for _ in range(_OUTAGE_PROBE_ATTEMPTS):
            old = self.registry.find(old.id) or old
            if not probes or old.state.status != "running":
                return ""
            target = replace(make_probe_target(old, self._get_network_owner(old)), health="")
            requirements = ReadinessRequirements(probes=probes)
            result = await check_readiness(target, requirements, self.workers)
            if result.is_ready:
                return ""
            await asyncio.sleep(PROBE_INTERVAL_S)
        return result.detail

    async def await_ready(
        self,
        container: Container,
        successor: Container | None = None,
        report: ProgressListener | None = None,
        *,
        max_restarts: float = math.inf,
        baseline: ServingBaseline = NO_BASELINE,
    ) -> Readiness:
        """Wait until a container is ready and, without a health check, has stayed up.

        `successor` is the hidden container of its update: it has the settings, and knows what the
        old container did; without one, `baseline` knows that. Time spent paused doesn't count, and
        progress extends a new container's default timeout. `report` gets a line every 10 s. Raises
        Conflict on an exit, the timeout, or `max_restarts` restarts.
        """
        policy = self._read_policy(successor or container)
        is_new = successor is None or successor.id == container.id
        limit_s = max(choose_timeout_s(policy, container), baseline.rollback_timeout_s or 0)
        next_report_s = REPORT_INTERVAL_S
        waited_s = 0.0
        up_s = 0.0
        with self.probes.probe_eagerly(container), PeerTraffic() as traffic:
            while True:
                if successor:
                    await self.await_unpaused(successor)
                step_start = time.monotonic()
                current = self.registry.get(container.id)
                is_stable = current.state.health is not None or up_s >= policy.monitor_s
                result = await self._check(current, successor, baseline, with_probes=is_stable)
                if result.is_ready and is_stable:
                    return result
                restarts = current.restart_count - container.restart_count
                if current.state.restarting and restarts >= max_restarts:
                    raise Conflict(result.detail)
                is_starting = is_new and result.state is ReadinessState.STARTING
                may_extend = (
                    is_starting and policy.timeout_s is None and waited_s < MAX_EXTENDED_TIMEOUT_S
                )
                if may_extend and waited_s > limit_s - PROGRESS_WINDOW_S:
                    await self.workers.run(traffic.poll, current, self.registry.list_all())
                if not result.is_ready and waited_s > limit_s:
                    if not (may_extend and await self._is_making_progress(current, traffic)):
                        raise _make_timeout(result, limit_s, baseline, is_starting=is_starting)
                    limit_s += PROGRESS_WINDOW_S
                if report and not result.is_ready and waited_s >= next_report_s:
                    await report(await self._describe_wait(current, result, waited_s))
                    next_report_s = waited_s + REPORT_INTERVAL_S
                was_probed = result.evidence is ReadinessEvidence.HTTP
                await asyncio.sleep(PROBE_INTERVAL_S if was_probed else POLL_INTERVAL_S)
                is_same_run = self.registry.get(container.id).state.pid == current.state.pid != 0
                step_s = time.monotonic() - step_start
                waited_s += step_s
                up_s = up_s + step_s if is_same_run and self._counts_as_up(result) else 0.0

    def _counts_as_up(self, result: Readiness) -> bool:
        """Return whether a running container's time in this state counts as monitored."""
        return True

    async def _check(
        self,
        container: Container,
        successor: Container | None,
        baseline: ServingBaseline,
        *,
        with_probes: bool,
    ) -> Readiness:
        """Check a container once; a restarting one is FAILING.

        Raises Conflict if it has exited and won't be restarted, or has exited during an update.
        """
        if not container.state.pid:
            exited = f"exited with status {container.state.exit_code}"
            if container.replacement or not container.state.restarting:
                raise Conflict(exited)
            detail = f"{exited} and is restarting"
            return Readiness(ReadinessState.FAILING, ReadinessEvidence.NONE, detail)
        owner = self._get_network_owner(container)
        if successor:
            requirements = self._get_requirements(container, successor)
        else:
            requirements = self._derive_requirements(owner, baseline)
        if not with_probes:
            requirements = replace(requirements, probes=())
        target = make_probe_target(container, owner)
        return await check_readiness(target, requirements, self.workers)

    def _read_policy(self, container: Container) -> ReplacePolicy:
        return read_policy(container.control_labels)

    def _derive_requirements(
        self, owner: Container, baseline: ServingBaseline
    ) -> ReadinessRequirements:
        """Return the requirements for a container that has no counterpart on this engine."""
        return derive_baseline_requirements(owner, baseline, self.features)

    def _get_requirements(
        self, container: Container, successor: Container
    ) -> ReadinessRequirements:
        """Return the requirements for the update's new or old container."""
        owner = self._get_network_owner(container)
        if container.id == successor.id:
            old = self.registry.find(successor.replacement_state.other)
            return derive_new_requirements(container, owner, old, self.features)
        new_owner = self._get_network_owner(successor)
        return derive_old_requirements(owner, new_owner, successor.replacement_state, self.features)

    async def _is_making_progress(self, container: Container, traffic: PeerTraffic) -> bool:
        """Return whether a starting container seems to be working, for example on a migration.

        A retry loop logs forever, so log output counts only while waiting causes no downtime. Data
        written in the last 30 s counts if the container could have caused the write, unless the
        container has restarted in that time.
        """
        since_ns = gotime.now_ns() - int(PROGRESS_WINDOW_S * NANOS)
        if container.restart_count and container.state.started_ns > since_ns:  # a crash loop
            return False
        has_contact = traffic.has_contact_within(PROGRESS_WINDOW_S)
        if await self.data.has_changed(container, PROGRESS_WINDOW_S, has_contact=has_contact):
            return True
        return await self._is_logging_progress(container, since_ns)

    async def _is_logging_progress(self, container: Container, since_ns: int) -> bool:
        """Return whether the container has logged since then, while its predecessor serves."""
        if container.replacement is None or not container.replacement_state.is_start_first:
            return False
        old = self.registry.find(container.replacement_state.other)
        if old is None or not old.state.pid:
            return False
        has_logged = bool(await self._read_last_line(container, since_ns))
        return has_logged and not await self.find_outage(old, container)

    async def _describe_wait(self, container: Container, result: Readiness, waited_s: float) -> str:
        """Return a printable line with the time waited, the status and the last log line."""
        text = f"{waited_s:.0f} s, it {result.detail.rstrip(',')}"
        if line := await self._read_last_line(container, container.created_ns):
            text += f"; last log line: {line}"
        return "".join(character if character.isprintable() else " " for character in text)

    async def _read_last_line(self, container: Container, since_ns: int) -> str:
        """Return up to 200 characters of the last non-blank log line since `since_ns`, or ""."""
        lines = await self.excerpts.read_last_lines(container, since_ns)
        return next(filter(None, reversed(lines)), "").strip()[:200]


def list_successful(statuses: Mapping[str, int]) -> tuple[str, ...]:
    """Return the sites that answered with 2xx."""
    return tuple(site for site, status in statuses.items() if 200 <= status < 300)


def describe_ready(result: Readiness) -> str:
    """Return the evidence for a ready container, such as "it is healthy"."""
    caveat = ", not verified" if result.evidence is ReadinessEvidence.NONE else ""
    return f"it {result.detail}{caveat}"


def describe_worse_answer(container: Container, result: Readiness) -> str:
    """Return the warning for a container that is ready although its answer `is_worse`."""
    return f"{container.display_name} now {result.detail}; the previous version answered with 2xx"


def make_rollback_baseline(current: Container) -> ServingBaseline:
    """Return the baseline that gives a previous version as much time as the current one has."""
    timeout_s = None
    with suppress(InvalidArgument):  # the invalid label may be the reason for the rollback
        timeout_s = read_policy(current.control_labels).timeout_s
    return ServingBaseline(rollback_timeout_s=timeout_s or 0)


def _make_timeout(
    result: Readiness, limit_s: float, baseline: ServingBaseline, *, is_starting: bool
) -> Conflict:
    """Return the error for a timeout. More time is advised only where the setting can help."""
    text = f"{result.detail} after {limit_s:g} s"
    if result.is_worse:
        text += f" ({_WORSE_HINT})"
    elif is_starting and baseline.rollback_timeout_s is None:
        text += f" ({_TIMEOUT_HINT})"
    return Conflict(text)
