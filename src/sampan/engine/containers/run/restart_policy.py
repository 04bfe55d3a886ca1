"""Backoff delays and cancellation for restart policies.

`runtime.restart` makes the decision. This module holds the latest delay and the pending timer of
each container. Both are in memory, so a daemon restart resets the backoff.
"""

import asyncio

from sampan.engine.containers.record import Container
from sampan.lib.ids import ContainerId
from sampan.lib.units import NANOS
from sampan.runtime import restart
from sampan.runtime.restart import RestartDecision


class RestartManager:
    def __init__(self) -> None:
        self._delays_s: dict[ContainerId, float] = {}
        self._cancel_events: dict[ContainerId, asyncio.Event] = {}
        self._suspended: dict[ContainerId, bool] = {}  # whether a start follows

    def decide(self, container: Container, *, exit_code: int, now_ns: int) -> RestartDecision:
        """Decide whether and when to restart a container, and update or reset its backoff delay.

        `container` is the record from before the exit. A suspended container counts as stopped by a
        user.
        """
        decision = restart.decide_after_exit(
            container.host.RestartPolicy,
            exit_code=exit_code,
            run_s=(now_ns - container.state.started_ns) / NANOS,
            restart_count=container.restart_count,
            last_delay_s=self._delays_s.get(container.id, 0.0),
            stopped_by_user=container.state.manually_stopped or container.id in self._suspended,
        )
        if decision.restart:
            self._delays_s[container.id] = decision.delay_s
        else:
            self._delays_s.pop(container.id, None)
        return decision

    async def wait_for_backoff(self, identifier: ContainerId, delay_s: float) -> bool:
        """Wait before a restart; return False if the restart was cancelled."""
        cancelled = self._cancel_events[identifier] = asyncio.Event()
        try:
            async with asyncio.timeout(delay_s):
                await cancelled.wait()
        except TimeoutError:
            return True
        finally:
            if self._cancel_events.get(identifier) is cancelled:
                del self._cancel_events[identifier]
        return False

    def cancel(self, identifier: ContainerId) -> None:
        """Cancel a pending restart and reset the container's delay. Idempotent."""
        self._delays_s.pop(identifier, None)
        if (cancelled := self._cancel_events.get(identifier)) is not None:
            cancelled.set()

    # `docker restart` ends a run that neither a policy nor AutoRemove may act upon.

    def suspend(self, identifier: ContainerId, *, will_restart: bool = False) -> None:
        """Suspend the container's restart policy and AutoRemove until `resume`.

        `will_restart` records that a start will follow the stop.
        """
        self._suspended[identifier] = will_restart

    def is_suspended(self, identifier: ContainerId) -> bool:
        """Return whether the container's restart policy and AutoRemove are suspended."""
        return identifier in self._suspended

    def will_restart(self, identifier: ContainerId) -> bool:
        """Return whether the container is suspended for a restart."""
        return self._suspended.get(identifier, False)

    def resume(self, identifier: ContainerId) -> None:
        """Let the restart policy and AutoRemove act on the container again."""
        self._suspended.pop(identifier, None)
