"""Keep a problem open, and its snapshots alive, while a failed update has left data changed.

The history is the only record: the problem ends when the data are returned, or the container is
replaced or removed.
"""

import asyncio

from sampan.engine.containers.record import Container
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.findings import ProblemFinding
from sampan.engine.updates import outcomes
from sampan.engine.updates.history import ProjectHistories
from sampan.wire.recorder.commands import join_command
from sampan.wire.replacement import FailedUpdate

SWEEP_S = 3600.0


class ChangedData(ContainerVerb, kw_only=True):
    histories: ProjectHistories

    async def find_problems(self) -> list[ProblemFinding]:
        latest = {container.id: failure for container, failure in self._list_unsettled()}
        return [
            _describe(self.registry.get(identifier), failure)
            for identifier, failure in latest.items()
        ]

    async def expire_snapshots(self) -> None:
        """Delete the updates' snapshots whose time is up, unless an open problem needs them."""
        needed = set()
        for _, failure in self._list_unsettled():
            needed |= {outcome.Snapshot for outcome in outcomes.list_unsettled(failure.Data)}
        await self.histories.data.expire(spared=needed)

    async def keep_expiring(self) -> None:
        while True:
            await asyncio.sleep(SWEEP_S)
            await self.expire_snapshots()

    def _list_unsettled(self) -> list[tuple[Container, FailedUpdate]]:
        """Return the failures that wait for the owner, with their containers; oldest first."""
        unsettled: list[tuple[Container, FailedUpdate]] = []
        for change in self.histories.list_all_changes():
            for failure in change.Failed:
                container = self.registry.find(failure.Id)
                if container is None or container.succession:
                    continue
                if change.DataReturned:  # that has settled the earlier attempts too
                    unsettled = [pair for pair in unsettled if pair[0].id != container.id]
                elif failure.IsProblem:
                    unsettled.append((container, failure))
        return unsettled


def _describe(container: Container, failure: FailedUpdate) -> ProblemFinding:
    unsettled = outcomes.list_unsettled(failure.Data)
    if outcomes.has_way_back(unsettled):
        what = "were changed by a failed update"
        command = outcomes.make_set_back_command(container)
    else:
        what = "may have been changed by a failed update"
        command = join_command(["sampan", "why", container.service])
    detail = "; ".join(map(outcomes.describe_outcome, unsettled))
    return ProblemFinding(f"data of {container.service}", what, detail, command, [container])
