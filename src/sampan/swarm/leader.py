"""Tracks the leader, and runs the leader's components while this manager leads.

The leader is the manager whose etcd member leads, or the winner of etcd/election.py with an
external etcd. The local member is polled ten times a second during an election, and rarely
otherwise.

Two managers may briefly both act as leader. This is safe: every write compares revisions, and both
derive the same task ids (orchestrator/tasks.py). While no leader is known, as can happen under
load, the components continue for `grace_s`, because a restart discards their work.

If a component cannot write for a minute, the leader hands over to another manager. Without another
manager, it restarts its components.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Protocol

from msgspec import Struct

from sampan.errors import SampanError
from sampan.lib.log import fields
from sampan.lib.units import NANOS
from sampan.swarm.etcd.client import EtcdRejected, EtcdUnavailable
from sampan.swarm.etcd.members import EtcdMembership, EtcdStatus
from sampan.swarm.reconciler import Reconciler

log = logging.getLogger(__name__)

RESTART_DELAY_S = 1.0  # before a component that failed is started again
STOP_TIMEOUT_S = 15.0  # for all components together; etcd gets 5 s
STALL_TIMEOUT_NS = 60 * NANOS


class SwarmComponent(Protocol):
    async def run(self) -> None:
        """Work until cancelled. A component that raises is logged and started again."""


class FunctionComponent(Struct, frozen=True):
    """A function as a component; `name` is for the log."""

    name: str
    work: Callable[[], Awaitable[None]]

    async def run(self) -> None:
        await self.work()


class ComponentSupervisor:
    """Runs components concurrently, and restarts any that fails."""

    def __init__(self) -> None:
        self._tasks: list[asyncio.Task[None]] = []
        self._components: list[SwarmComponent] = []

    def start(self, components: Sequence[SwarmComponent]) -> None:
        """Start each component in a background task."""
        loop = asyncio.get_running_loop()
        self._components += components
        for component in components:
            name = (
                component.name
                if isinstance(component, FunctionComponent)
                else type(component).__name__
            )
            self._tasks.append(loop.create_task(_run_with_restarts(component, name), name=name))

    async def stop(self) -> None:
        """Cancel all components. Log and abandon those that do not stop within STOP_TIMEOUT_S."""
        tasks, self._tasks, self._components = self._tasks, [], []
        for task in tasks:
            task.cancel()
        if tasks:
            _, pending = await asyncio.wait(tasks, timeout=STOP_TIMEOUT_S)
            for task in pending:
                log.error(fields("swarm component doesn't end", component=task.get_name()))
                task.cancel()

    def find_stalled(self) -> str:
        """Return the class name of a reconciler stalled for over `STALL_TIMEOUT_NS`, or ""."""
        for component in self._components:
            if isinstance(component, Reconciler) and component.stalled_ns > STALL_TIMEOUT_NS:
                return type(component).__name__
        return ""


async def _run_with_restarts(component: SwarmComponent, name: str) -> None:
    """Run the component until it returns; log each failure, and restart it after a delay."""
    while True:
        try:
            await component.run()
            return
        except SampanError as error:
            log.warning(fields("swarm component stopped", component=name, reason=error.message))
        except Exception:
            log.exception(fields("swarm component failed", component=name))
        await asyncio.sleep(RESTART_DELAY_S)


class Leadership:
    """Starts and stops the leader's components. `status` is None while etcd doesn't answer.

    `idle_wait` waits for as long as a known leader is unlikely to have changed.
    """

    def __init__(
        self,
        members: EtcdMembership,
        create_components: Callable[[], Sequence[SwarmComponent]],
        transfer_leadership: Callable[[], Awaitable[None]],
        idle_wait: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        self._idle_wait = idle_wait
        self.status: EtcdStatus | None = None
        self._members = members
        self._create_components = create_components
        self._transfer_leadership = transfer_leadership

    @property
    def is_leader(self) -> bool:
        return self.status is not None and self.status.is_leader

    @property
    def leader_id(self) -> str:
        """Return the id of the member that leads, or "" while there is none."""
        return self.status.leader if self.status else ""

    async def run(self) -> None:
        """Poll the election status until cancelled, running the components while leading.

        If a component is stuck, stops all components and tries to hand over leadership.
        """
        supervisor = ComponentSupervisor()
        was_leader = False
        last_led_at = 0.0
        try:
            while True:
                await self._refresh_status()
                now = asyncio.get_running_loop().time()
                last_led_at = now if self.is_leader else last_led_at
                # Restarting components discards their work, so ride out a short election.
                in_grace_period = (
                    was_leader and not self.leader_id and now < last_led_at + self._members.grace_s
                )
                if self.is_leader and not was_leader:
                    log.info("this manager leads")
                    supervisor.start(self._create_components())
                elif was_leader and not self.is_leader and not in_grace_period:
                    log.info("this manager doesn't lead any more")
                    await supervisor.stop()
                was_leader = self.is_leader or in_grace_period
                if was_leader and (stalled := supervisor.find_stalled()):
                    log.error(fields("giving up the lead: no progress", component=stalled))
                    await supervisor.stop()
                    with suppress(SampanError):  # with no other manager, restart locally
                        await self._transfer_leadership()
                    was_leader = False
                await asyncio.sleep(self._members.period_s)
                if self._idle_wait and self.leader_id and was_leader == self.is_leader:
                    await self._idle_wait()
                    # The idle wait isn't grace time.
                    last_led_at = asyncio.get_running_loop().time()
        finally:
            self.status = None
            await supervisor.stop()

    async def _refresh_status(self) -> None:
        """Refresh `status` from etcd, or set it to None if that fails."""
        try:
            self.status = await self._members.fetch_status()
        except (EtcdUnavailable, EtcdRejected):
            self.status = None
