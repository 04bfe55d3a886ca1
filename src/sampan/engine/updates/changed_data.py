"""Report data that a failed update left changed, and retain its snapshots.

The failure is stored in the history. It remains a problem while the service runs the version that
the failure left in place, even in a recreated container, until the data is restored or its snapshot
is deleted.
"""

import asyncio
from collections.abc import Sequence

from msgspec import Struct

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.findings import ProblemFinding
from sampan.engine.updates import outcomes
from sampan.engine.updates.history.histories import ProjectHistories
from sampan.engine.updates.retention import list_last_snapshots
from sampan.volumes.mount_sources import DataLocation
from sampan.wire.projects.replacement import ChangeState, DataOutcome, DataResult
from sampan.wire.recorder.commands import join_command

SWEEP_INTERVAL_S = 3600.0


class UnresolvedData(Struct, frozen=True):
    """The data that needs the user's decision, and the number of the last failed change."""

    outcomes: Sequence[DataOutcome] = ()
    number: int = 0
    is_retried: bool = False  # a restart interrupted the update, and its change is resuming


class ChangedData(ContainerOperation, kw_only=True):
    histories: ProjectHistories

    async def find_unresolved(self, container: Container) -> UnresolvedData:
        """Return the data that a service's latest unresolved failed update has left changed.

        Omits data whose snapshot was deleted or restored. Without such a failure the result is
        empty.
        """
        for change in reversed(self.histories.list_changes(container.history_key, failed=True)):
            for failure in change.Failed:
                if failure.IsProblem and outcomes.is_failure_of(failure, container):
                    sources = await self.claims.users.list_writable_sources([container])
                    sources += await self.claims.users.list_writable_sources(
                        self.histories.data.list_dependencies([container], [change])
                    )
                    unresolved = outcomes.list_unresolved(failure.Data)
                    remaining = await self.workers.run(self._filter_unresolved, unresolved, sources)
                    is_retried = failure.IsInterrupted and change.State is ChangeState.RUNNING
                    return UnresolvedData(remaining, change.Number, is_retried)
        return UnresolvedData()

    def _filter_unresolved(
        self, unresolved: Sequence[DataOutcome], sources: Sequence[DataLocation]
    ) -> list[DataOutcome]:
        """Return the outcomes whose snapshot the user has neither deleted nor restored. Blocks."""
        by_name = {source.name: source for source in sources}
        remaining = []
        for outcome in unresolved:
            if outcome.Result is DataResult.CHANGED and outcome.Place in by_name:
                stored = self.histories.data.get_snapshots(by_name[outcome.Place]).stored
                if not stored.find(outcome.Snapshot) or stored.was_rolled_back_to(outcome.Snapshot):
                    continue
            remaining.append(outcome)
        return remaining

    async def find_problems(self) -> list[ProblemFinding]:
        """Return one finding for each service whose data a failed update left changed."""
        problems: dict[str, ProblemFinding] = {}  # one for all replicas
        failed_keys = self.histories.list_unresolved_failures()
        for container in self.registry.list() if failed_keys else ():
            if container.history_key in failed_keys and container.kind.is_updated:
                unresolved = await self.find_unresolved(container)
                if unresolved.outcomes and not unresolved.is_retried:
                    problems[container.service] = await self._describe(container, unresolved)
        return list(problems.values())

    async def make_rollback_command(self, container: Container, unresolved: UnresolvedData) -> str:
        """Return the command that rolls back the data and the updated services that write to it."""
        changed = {
            outcome.Place
            for outcome in unresolved.outcomes
            if outcome.Snapshot and outcome.Result is not DataResult.REVERTED
        }
        updated = self.histories.list_updated_by(container.history_key, unresolved.number)
        writers = []
        for other in self.registry.list():
            service = outcomes.get_history_name(other)
            if other.history_key == container.history_key and service in updated:
                sources = await self.claims.users.list_writable_sources([other])
                if any(source.name in changed for source in sources):
                    writers.append(service)
        return outcomes.make_revert_command(container, writers)

    async def _describe(self, container: Container, unresolved: UnresolvedData) -> ProblemFinding:
        """Return a finding that suggests a rollback if one is possible, else `sampan why`."""
        if outcomes.can_revert(unresolved.outcomes):
            summary = "was changed by a failed update"
            command = await self.make_rollback_command(container, unresolved)
        else:
            summary = "may have been changed by a failed update"
            command = join_command(["sampan", "why", container.service])
        detail = outcomes.describe_outcomes(unresolved.outcomes)
        return ProblemFinding(f"data of {container.service}", summary, detail, command, [container])

    async def expire_snapshots(self) -> None:
        """Delete expired snapshots, unless an update or an open problem needs them."""
        needed = list_last_snapshots(self.histories)
        for counterpart in self.registry.list_hidden():
            change_snapshot = counterpart.replacement_state.snapshot.rpartition("-")[0]
            needed |= {counterpart.replacement_state.snapshot, change_snapshot}
        for key, failures in self.histories.list_unresolved_failures().items():
            members = [member for member in self.registry.list() if member.history_key == key]
            for failure in failures:
                if not members or any(outcomes.is_failure_of(failure, old) for old in members):
                    unresolved = outcomes.list_unresolved(failure.Data)
                    needed |= {outcome.Snapshot for outcome in unresolved}
        await self.histories.data.expire(retained=needed)

    async def run_expiry(self) -> None:
        """Prune orphaned histories and expired snapshots every hour, until cancelled."""
        while True:
            await asyncio.sleep(SWEEP_INTERVAL_S)
            self.histories.prune_orphaned(self.histories.list_unresolved_failures())
            await self.expire_snapshots()
