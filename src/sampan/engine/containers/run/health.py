"""Run health checks, with one probe loop per running container.

The rules are in `health_rules`. Every probe is an exec with its own events. Results are visible
immediately; only a change of the status is committed, and published as `health_status: <status>`.

A container label selects the reaction to an unhealthy status: kill (so that the restart policy
applies), restart or stop. One reaction runs at a time, and it is retried after the next failed
probe. Image labels are ignored.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Protocol

from msgspec import field

from sampan.engine.causes import HEALTH_CHECK, caused_by
from sampan.engine.containers import transitions
from sampan.engine.containers.io.execs import Execs
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import HEALTH_UNHEALTHY, Container, HealthResult
from sampan.engine.containers.registry import NoSuchContainer
from sampan.engine.containers.run import health_rules as rules
from sampan.errors import NotFound, NotModified, SampanError
from sampan.lib.go import gotime
from sampan.lib.ids import ContainerId
from sampan.lib.log import fields
from sampan.lib.units import NANOS
from sampan.wire.extensions.labels import HEALTH_ON_FAILURE

log = logging.getLogger(__name__)


class UnhealthyActions(Protocol):
    """The actions on an unhealthy container; implemented by stop.Stopper."""

    async def stop(self, name_or_id: str) -> None: ...
    async def restart(self, name_or_id: str) -> None: ...
    async def force_kill(self, identifier: ContainerId) -> None: ...


class HealthChecks(ContainerOperation, kw_only=True):
    """Runs a loop of probes for each running container that has a health check."""

    execs: Execs
    get_actions: Callable[[], UnhealthyActions]  # lazy, because Stopper depends on this class
    probes: int = 0  # total for all containers since daemon startup
    failed_probes: int = 0
    _loops: dict[ContainerId, asyncio.Task[None]] = field(default_factory=dict)
    _reacting: set[ContainerId] = field(default_factory=set)
    _eager_ids: set[ContainerId] = field(default_factory=set)

    @contextmanager
    def probe_eagerly(self, container: Container) -> Iterator[None]:
        """Restart the container's probe loop, and probe at least every second during the block.

        Failures are ignored while the status is `starting`.
        """
        self._eager_ids.add(container.id)
        self.watch(container)
        try:
            yield
        finally:
            self._eager_ids.discard(container.id)

    def watch(self, container: Container) -> None:
        """Start or restart the container's probe loop, if it has a health check.

        A previous loop is always cancelled. No loop starts if the record has no health state.
        """
        probe = rules.make_probe(container.config.Healthcheck, container.config.Shell)
        self.stop(container.id)
        if probe is not None and container.state.health is not None:
            loop = self._probe_forever(container.id, container.state.started_ns, probe)
            with caused_by(HEALTH_CHECK, persistent=True):  # also covers its execs' exit events
                task = self.background.spawn(loop, what=f"health {container.id}")
            self._loops[container.id] = task

    def stop(self, container_id: ContainerId) -> None:
        """Stop probing a container. Idempotent."""
        if (loop := self._loops.pop(container_id, None)) is not None:
            loop.cancel()

    async def _probe_forever(
        self, container_id: ContainerId, started_ns: int, probe: rules.Probe
    ) -> None:
        """Sleep, probe and record the result, until the run ends or the container is removed.

        No probe runs while the container is paused or frozen. A failure that overlaps a freeze is
        discarded. Eager probes count as within the start period.
        """
        start_monotonic_ns = time.monotonic_ns() - max(0, gotime.now_ns() - started_ns)
        while True:
            container = self.registry.find(container_id)
            if container is None or container.state.health is None:
                return
            health = container.state.health
            age_ns = time.monotonic_ns() - start_monotonic_ns
            delay_ns = rules.choose_delay_ns(health, probe, age_ns=age_ns)
            if is_eager := container_id in self._eager_ids:
                delay_ns = min(delay_ns, rules.choose_eager_delay_ns(health, age_ns=age_ns))
            await asyncio.sleep(delay_ns / NANOS)
            container = self.registry.find(container_id)
            if container is None or container.state.started_ns != started_ns:
                return
            freezes = self.claims.freezes
            if container.state.status == "running" and not freezes.is_held(container):
                age_ns = time.monotonic_ns() - start_monotonic_ns
                release_count = freezes.release_count
                result = await self._probe(container, probe)
                was_frozen = freezes.release_count != release_count or freezes.is_held(container)
                if not (was_frozen and result.exit_code):
                    await self._record(container, result, probe, -1 if is_eager else age_ns)

    async def _probe(self, container: Container, probe: rules.Probe) -> HealthResult:
        """Run the health check once in the container, and count it in the probe totals.

        A timeout or error gives code -1, with its message as the output.
        """
        started_ns = gotime.now_ns()
        timeout_s = probe.timeout_ns / NANOS
        try:
            code, output = await self.execs.run_probe(
                container,
                probe.argv,
                timeout_s=timeout_s,
                max_output_bytes=rules.MAX_OUTPUT_BYTES + 1,
            )
            message = rules.decode_output(output)
        except TimeoutError as error:
            partial_output = rules.decode_output(getattr(error, "output", b""))
            code = -1
            message = rules.describe_timeout(probe.timeout_ns, partial_output)
        except (SampanError, OSError) as error:  # missing program, too many open files
            code = -1
            message = str(error)
        self.probes += 1
        self.failed_probes += code != 0
        return HealthResult(started_ns, gotime.now_ns(), code, message)

    async def _record(
        self, probed: Container, result: HealthResult, probe: rules.Probe, age_ns: int
    ) -> None:
        """Store a probe's result, publish a changed status, and react if unhealthy.

        Only a changed status is committed, and noted for the recorder with the probe's output. The
        result is dropped if the probed run has ended.
        """
        container = self.registry.find(probed.id)
        if container is None or container.state.health is None:
            return
        previous = container.state.health
        if container.state.started_ns != probed.state.started_ns or not container.state.running:
            return
        health = rules.apply_result(previous, result, probe, age_ns=age_ns)
        changed = health.status != previous.status
        store = self.registry.update_best_effort if changed else self.registry.update_in_memory
        try:
            await store(probed.id, partial(transitions.with_health, health=health))
        except NoSuchContainer:
            return
        if changed:
            self.publish(container, f"health_status: {health.status}")
            self.record_note(container, "health", status=health.status, output=result.output)
        if health.status == HEALTH_UNHEALTHY:
            self._react(container)

    # --- reactions ------------------------------------------------------------------------------

    def _react(self, container: Container) -> None:
        """Log and spawn the kill, restart or stop that the unhealthy container's label selects.

        Do nothing if a reaction is in progress, or if an update hides the container. Without the
        label, the reaction is `none`.
        """
        reaction = container.control_labels.get(HEALTH_ON_FAILURE, "none")
        if reaction == "none" or container.replacement or container.id in self._reacting:
            return
        self._reacting.add(container.id)
        log.info(fields("container.unhealthy", id=container.id, reaction=reaction))
        # Use a separate task, because the container's exit cancels the probe loop.
        work = self._apply_reaction(container.id, reaction)
        self.background.spawn(work, what=f"{reaction} unhealthy {container.id}")

    async def _apply_reaction(self, identifier: ContainerId, reaction: str) -> None:
        """Kill, restart or stop an unhealthy container, then allow its next reaction.

        A container that is already stopped or removed is not an error.
        """
        reactions = self.get_actions()
        try:
            with caused_by(HEALTH_CHECK):  # not persistent: must not outlast the reaction
                match reaction:
                    case "kill":
                        await reactions.force_kill(identifier)
                    case "restart":
                        await reactions.restart(identifier)
                    case "stop":
                        await reactions.stop(identifier)
        except (NotFound, NotModified):
            return  # already stopped or removed
        finally:
            self._reacting.discard(identifier)
