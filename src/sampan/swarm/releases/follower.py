"""Follow a change on any manager. Its progress is derived from the replica, and is never stored."""

from collections.abc import AsyncIterator

from sampan.errors import Conflict, Unavailable
from sampan.lib.concurrency.clock import Clock
from sampan.lib.units import NANOS
from sampan.swarm.control.nodes import ManagerStates
from sampan.swarm.releases.admission import list_old_managers
from sampan.swarm.releases.history import is_running
from sampan.swarm.releases.outcome import make_rollback_id
from sampan.swarm.releases.reports import StackReports
from sampan.swarm.releases.waits import POLL_INTERVAL_NS
from sampan.swarm.store.interface import Store
from sampan.wire.projects.deploys import ChangeEvent
from sampan.wire.projects.replacement import ChangeState

LEADERLESS_TIMEOUT_NS = 60 * NANOS


class ChangeFollower:
    def __init__(self, store: Store, clock: Clock, managers: ManagerStates, stack: str) -> None:
        self._tables = store.tables
        self._clock = clock
        self._managers = managers
        self._stack = stack
        self._led_ns = clock.monotonic_ns()

    async def follow(self, change_id: str) -> AsyncIterator[ChangeEvent]:
        """Yield each new event. Raises Conflict for a failure, and Unavailable without a leader."""
        reported: dict[str, ChangeEvent] = {}
        while True:
            reports = StackReports(self._tables, self._stack, self._clock.now_ns())
            release = reports.history.find_change(change_id)
            if release is None:
                raise Conflict(f"the stack {self._stack} or its history was removed")
            rollback = reports.history.find_change(make_rollback_id(change_id))
            events = [*self._list_warnings(), *reports.list_events(release)]
            if rollback:
                events += reports.list_events(rollback)
            for subject, event in {event.Subject: event for event in events}.items():
                if reported.get(subject) != event:
                    reported[subject] = event
                    yield event
            if release.status.state is ChangeState.DONE:
                return
            if not is_running(rollback or release):
                raise Conflict(reports.describe_failure(release, rollback))
            self._check_leader()
            await self._clock.sleep(POLL_INTERVAL_NS)

    def _list_warnings(self) -> list[ChangeEvent]:
        names = ", ".join(list_old_managers(self._tables))
        text = f"the change pauses while an older manager leads: upgrade or demote {names}"
        return [ChangeEvent(Text=text, Phase="warning")] if names else []

    def _check_leader(self) -> None:
        """Raise Unavailable if this node is no manager any more, or has long known no leader."""
        states = self._managers.get_manager_states().values()
        if any(state.is_leader for state in states):
            self._led_ns = self._clock.monotonic_ns()
        elif not states or self._clock.monotonic_ns() - self._led_ns > LEADERLESS_TIMEOUT_NS:
            raise Unavailable("this manager has lost contact with the swarm's leader")
