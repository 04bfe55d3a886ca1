"""Watch the two containers of a replacement: is the new one ready, is the old one still in use?

engine/readiness decides what "ready" means; this module decides how long to wait for it.
"""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from sampan.engine.containers.features import Features
from sampan.engine.containers.io.logs import ContainerLogs, LogSelection
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import ROLE_UNSTARTED, Container
from sampan.engine.containers.registry import ContainerRegistry
from sampan.engine.containers.run.dependencies import find_network_owner
from sampan.engine.containers.run.health import HealthChecks
from sampan.engine.readiness.check import (
    Readiness,
    ReadinessEvidence,
    ReadinessRequirements,
    ReadinessState,
    check_readiness,
    list_listening_ports,
    probe_baseline,
)
from sampan.engine.sites.checks import find_probe_address
from sampan.engine.updates.data import UpdateData
from sampan.engine.updates.drain import ConnectionWatch
from sampan.engine.updates.policy import choose_timeout_s, read_policy
from sampan.engine.updates.proxies import DomainConnections, may_have_label_proxy
from sampan.engine.updates.requirements import (
    derive_new_requirements,
    derive_old_requirements,
    list_baseline_routes,
    make_probe_target,
)
from sampan.errors import Conflict, SampanError
from sampan.lib.go import gotime
from sampan.lib.ids import ContainerId
from sampan.lib.units import NANOS

POLL_INTERVAL_S = 0.1
PROBE_INTERVAL_S = 0.5  # after a failed HTTP probe
REPORT_INTERVAL_S = 10.0
PROGRESS_WINDOW_S = 30.0  # recent progress within this time extends the timeout by as much
MAX_EXTENDED_TIMEOUT_S = 900.0  # the limit for extensions; an explicit timeout is never extended
_OUTAGE_PROBE_ATTEMPTS = 3  # for an old container that ran throughout a failed update
_TIMEOUT_HINT = 'to wait longer, raise the update setting "timeout"'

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
    # Its successor would leave it stopped.
    if replacement.role == ROLE_UNSTARTED and old.state.running:
        raise UpdateCancelled("the container was started meanwhile")


class ReadinessWatch(ContainerOperation, kw_only=True):
    probes: HealthChecks
    data: UpdateData
    features: Features
    logs: ContainerLogs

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

    async def probe_old(self, old: Container, new: Container) -> frozenset[str]:
        """Return the sites that `old` answers and `new` must answer too; none if `old` isn't up."""
        if old.state.status != "running":
            return frozenset()
        owner = self._get_network_owner(old)
        routes = list_baseline_routes(owner, self._get_network_owner(new))
        return await probe_baseline(find_probe_address(owner), routes, self.workers)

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
    ) -> Readiness:
        """Wait until a container is ready and, without a health check, has stayed up.

        `successor` is the hidden container of its update: it has the settings, and knows what the
        old container did. Time spent paused doesn't count, and progress extends a new container's
        default timeout. `report` gets a line every 10 s. Raises Conflict on an exit, the timeout,
        or `max_restarts` restarts.
        """
        policy = read_policy((successor or container).control_labels)
        is_new = successor is None or successor.id == container.id
        limit_s = choose_timeout_s(policy, container)
        next_report_s = REPORT_INTERVAL_S
        waited_s = 0.0
        up_s = 0.0
        with self.probes.probe_eagerly(container):
            while True:
                if successor:
                    await self.await_unpaused(successor)
                step_start = time.monotonic()
                current = self.registry.get(container.id)
                is_stable = current.state.health is not None or up_s >= policy.monitor_s
                result = await self._check(current, successor, with_probes=is_stable)
                if result.is_ready and is_stable:
                    return result
                if (
                    current.state.restarting
                    and current.restart_count - container.restart_count >= max_restarts
                ):
                    raise Conflict(result.detail)
                if not result.is_ready and waited_s > limit_s:
                    may_extend = (
                        is_new and policy.timeout_s is None and waited_s < MAX_EXTENDED_TIMEOUT_S
                    )
                    is_starting = result.state is ReadinessState.STARTING
                    if not (may_extend and is_starting and await self._is_making_progress(current)):
                        hint = f" ({_TIMEOUT_HINT})" if is_new and current.state.pid else ""
                        raise Conflict(f"{result.detail} after {limit_s:g} s{hint}")
                    limit_s += PROGRESS_WINDOW_S
                if report and not result.is_ready and waited_s >= next_report_s:
                    await report(await self._describe_wait(current, result, waited_s))
                    next_report_s = waited_s + REPORT_INTERVAL_S
                was_probed = result.evidence is ReadinessEvidence.HTTP
                await asyncio.sleep(PROBE_INTERVAL_S if was_probed else POLL_INTERVAL_S)
                is_same_run = self.registry.get(container.id).state.pid == current.state.pid != 0
                step_s = time.monotonic() - step_start
                waited_s += step_s
                up_s = up_s + step_s if is_same_run else 0.0

    async def _check(
        self, container: Container, successor: Container | None, *, with_probes: bool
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
        requirements = self._get_requirements(container, successor)
        if not with_probes:
            requirements = replace(requirements, probes=())
        target = make_probe_target(container, self._get_network_owner(container))
        return await check_readiness(target, requirements, self.workers)

    def _get_requirements(
        self, container: Container, successor: Container | None
    ) -> ReadinessRequirements:
        """Return the requirements for the update's new or old container; none without update."""
        if successor is None:
            return ReadinessRequirements()
        owner = self._get_network_owner(container)
        if container.id == successor.id:
            old = self.registry.find(successor.replacement_state.other)
            return derive_new_requirements(container, owner, old, self.features)
        new_owner = self._get_network_owner(successor)
        return derive_old_requirements(owner, new_owner, successor.replacement_state, self.features)

    async def _is_making_progress(self, container: Container) -> bool:
        """Return whether a starting container seems to be working, for example on a migration.

        A retry loop logs forever, so log output counts only while waiting causes no downtime. Data
        written in the last 30 s always counts, unless the container has restarted in that time.
        """
        since_ns = gotime.now_ns() - int(PROGRESS_WINDOW_S * NANOS)
        if container.restart_count and container.state.started_ns > since_ns:  # a crash loop
            return False
        if await self.data.has_changed(container, PROGRESS_WINDOW_S):
            return True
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
        """Return up to 200 characters of the last non-blank log line since `since_ns`, or "".

        Looks at the last five records only. Unreadable logs yield "".
        """
        last = ""
        with suppress(SampanError, OSError):  # its log driver can't be read
            async for batch in self.logs.read_records(
                container, LogSelection(tail=5, since_ns=since_ns)
            ):
                for entry in batch:
                    last = entry.log.strip()[:200] or last
        return last

    async def watch_connections(self, old: Container) -> ConnectionWatch:
        """Begin to watch a retired container's connections. Raises OSError."""
        ports = await self.workers.run(list_listening_ports, old.state.pid)
        has_event_subscribers = bool(self.events.subscriber_count) and may_have_label_proxy(old)
        domains = DomainConnections(old)
        return await self.workers.run(
            lambda: ConnectionWatch(
                Path(old.sandbox), ports, domains, has_event_subscribers=has_event_subscribers
            )
        )

    async def await_drained(
        self,
        old: Container,
        watch: ConnectionWatch,
        deadline: float,
        is_drained: Callable[[], bool],
    ) -> None:
        """Wait until a retired container is drained, it or its successor exits, or time is up.

        Polls `watch` before each call of `is_drained`. `deadline` is a `time.monotonic` value.
        """
        while time.monotonic() < deadline:
            await asyncio.sleep(POLL_INTERVAL_S * 2)  # first: a handshake may be in flight
            pair = map(self.registry.find, (old.id, old.replacement_state.other))
            if not all(container and container.state.running for container in pair):
                return
            await self.workers.run(watch.poll)
            if is_drained():
                return
