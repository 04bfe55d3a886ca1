"""Drain, stop and remove the container that an update has replaced.

A retired container is the hidden counterpart of its service's current container, so that a user's
`kill` or `rm -f` reaches it. When that container is replaced in turn, it hands its predecessors to
its own successor: no later change shortens a drain or a grace period.
"""

import asyncio
import logging
import signal
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.remove import RemovalInProgress, Remover
from sampan.engine.containers.run.stop import Stopper, choose_stop_signal
from sampan.engine.containers.spec.bundle import BundleWriter
from sampan.engine.containers.update_policy import read_policy
from sampan.engine.updates.changed_data import ChangedData
from sampan.engine.updates.drain import IDLE_S, ConnectionWatch
from sampan.engine.updates.history.histories import ProjectHistories
from sampan.engine.updates.outcomes import make_version_key
from sampan.engine.updates.proxies import DomainConnections, may_have_label_proxy
from sampan.errors import (
    Conflict,
    NotFound,
    NotModified,
)
from sampan.lib.go import gotime
from sampan.lib.ids import ContainerId
from sampan.lib.log import fields
from sampan.lib.units import NANOS
from sampan.linux.net.listeners import list_listening_ports

log = logging.getLogger(__name__)

POLL_INTERVAL_S = 0.2

# Called at each stage with its container and a detail; may block the replacement. Stages: "created"
# (why it is stop-first), "started", "waiting" (why it isn't ready; repeated), "ready" (the
# evidence), "warning", "switched", "stopping" and "killed" (the old container).
StageListener = Callable[[str, Container, str], Awaitable[None]]


async def ignore_stage(_stage: str, _container: Container, _detail: str) -> None:
    return


class StopOptions(Struct, frozen=True):
    stop_timeout_s: int | None = None
    listener: StageListener = ignore_stage


class Retirement(ContainerOperation, kw_only=True):
    stopper: Stopper
    remover: Remover
    bundles: BundleWriter
    histories: ProjectHistories
    changed_data: ChangedData

    async def retire(self, old: Container, options: StopOptions) -> None:
        """Point legacy links at the successor, then drain and remove the replaced container.

        Also closes the previous version's problems, and expires old snapshots.
        """
        if successor := self.registry.find(old.replacement_state.other):
            for predecessor in self.registry.list_counterparts(old.id):
                with suppress(NotFound):
                    await self.registry.update_best_effort(
                        predecessor.id, partial(_hand_over, successor=successor.id)
                    )
            if make_version_key(successor) != make_version_key(old):
                await self.histories.close_container_problems(old)
            for parent in self.list_link_parents(old):
                with suppress(NotFound):
                    await self.registry.update(
                        parent.id, partial(_relink, old=old.id, new=successor.id)
                    )
            await self.bundles.refresh_linking_hosts(successor)
        if old.state.pid:
            with suppress(NotFound, NotModified, Conflict, OSError):  # it has exited
                await self._drain_retired(old, options)
        await self.stop(self.registry.find(old.id) or old, options)
        with suppress(NotFound, RemovalInProgress):
            await self.remover.remove(old.id, force=True)
        await self.changed_data.expire_snapshots()

    async def stop(self, old: Container, options: StopOptions) -> None:
        """Stop the old container unless it is stopped or gone; report "stopping" if it runs."""
        if old.state.status == "running":
            await options.listener("stopping", old, "")
        with suppress(NotModified, NotFound):
            await self._stop_and_report(old, options)

    async def _stop_and_report(
        self, old: Container, options: StopOptions, signal_name: str | None = None
    ) -> None:
        """Stop the old container, and notify the listener if it exceeded its grace period."""
        await self.stopper.stop(old.id, options.stop_timeout_s, signal_name)
        if not old.state.pid:  # it was waiting for a restart, so its exit code is that of a crash
            return
        state = self.registry.get(old.id).state
        had_grace_period = 0 not in {options.stop_timeout_s, old.config.StopTimeout}
        was_graceful = had_grace_period and choose_stop_signal(old) != signal.SIGKILL
        if was_graceful and state.exit_code == 128 + signal.SIGKILL and not state.oom_killed:
            await options.listener("killed", old, "")

    async def _drain_retired(self, old: Container, options: StopOptions) -> None:
        """Drain a retired container for the rest of its drain time."""
        successor = self.registry.get(old.replacement_state.other)
        remaining_s = (old.replacement_state.until_ns - gotime.now_ns()) / NANOS
        deadline = time.monotonic() + min(
            remaining_s, read_policy(successor.control_labels).drain_s
        )
        has_label_proxy = bool(self.events.subscriber_count) and may_have_label_proxy(old)
        domains = DomainConnections(old)
        await self.drain(old, domains, deadline, options, has_label_proxy=has_label_proxy)

    async def drain(
        self,
        old: Container,
        domains: DomainConnections,
        deadline: float,
        options: StopOptions,
        *,
        has_label_proxy: bool = False,
    ) -> None:
        """Signal and stop a container when its connections allow it (drain.py).

        Only waits if they can't be watched, are all closed, or outlast the monotonic `deadline`.
        """
        try:
            ports = await self.workers.run(list_listening_ports, old.state.pid)
            watch = await self.workers.run(
                lambda: ConnectionWatch(
                    Path(old.sandbox), ports, domains, has_event_subscribers=has_label_proxy
                )
            )
        except OSError as error:  # it has just exited, or the kernel has no packet sockets
            log.info(fields("update.connections_not_watched", id=old.id, why=error))
            await self.live.starts.wait_until(
                lambda: old.id not in self.live.tasks, deadline - time.monotonic()
            )
            return
        with watch:
            await self._await_drained(old, watch, deadline, watch.can_signal)
            if watch.open and time.monotonic() < deadline and self.registry.get(old.id).state.pid:
                await options.listener("stopping", old, "")
                await self.stopper.kill(old.id, str(choose_stop_signal(old)))
                quiet_at = time.monotonic() + IDLE_S  # lets a last long request show up as busy
                await self._await_drained(
                    old,
                    watch,
                    deadline,
                    lambda: time.monotonic() > quiet_at and not watch.list_busy(),
                )
                # A second stop signal means "at once" to many servers.
                await self._stop_and_report(old, options, "CONT")

    async def _await_drained(
        self,
        old: Container,
        watch: ConnectionWatch,
        deadline: float,
        is_drained: Callable[[], bool],
    ) -> None:
        """Wait until a retired container is drained, it exits, or time is up.

        Polls `watch` before each call of `is_drained`. `deadline` is a `time.monotonic` value.
        """
        while time.monotonic() < deadline:
            await asyncio.sleep(POLL_INTERVAL_S)  # first: a handshake may be in flight
            if not self.registry.get(old.id).state.running:
                return
            await self.workers.run(watch.poll)
            if is_drained():
                return

    def list_link_parents(self, target: Container) -> list[Container]:
        """Return the containers that have a legacy `--link` to `target`."""
        return [
            parent
            for parent in self.registry.list_with_links()
            if any(link.container_id == target.id for link in parent.links)
        ]


def _relink(parent: Container, *, old: ContainerId, new: ContainerId) -> Container:
    links = (
        replace(link, container_id=new) if link.container_id == old else link
        for link in parent.links
    )
    return replace(parent, links=tuple(links))


def _hand_over(predecessor: Container, *, successor: ContainerId) -> Container:
    return replace(predecessor, replacement=replace(predecessor.replacement_state, other=successor))
