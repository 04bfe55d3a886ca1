"""`rollback --with-data`: return services, and those they depend on, to the data before a change.

Each place goes back to the snapshot that the change took, or else to the last one that a user took
before it. After a crash the client asks again; the content that was replaced at first stays.
"""

import re
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack, suppress

from sampan.engine.containers.record import Container
from sampan.engine.containers.run.dependencies import group_to_stop
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.updates.data import UpdateData
from sampan.engine.updates.replacer import Replacer
from sampan.engine.volume_copies import CopyState, VolumeCopier
from sampan.errors import Conflict, NotFound, NotModified
from sampan.volumes.places import DataPlace
from sampan.volumes.snapshots import BEFORE_ROLLBACK, name_replaced
from sampan.wire.replacement import DataRollbackRequest, DataRollbackResult, ProjectChange

_HINT = "with `x-sampan.update.snapshot: true`, each update takes one"


class DataRollback(ContainerVerb, kw_only=True):
    data: UpdateData
    copier: VolumeCopier
    replacer: Replacer

    async def roll_back(self, project: str, asked: DataRollbackRequest) -> DataRollbackResult:
        """Stop the users of the data, restore them, and start those that aren't to be replaced.

        Raises NotFound for missing snapshots and Conflict for other users, before any change.
        """
        own = list(map(self.registry.get, asked.Changes))
        members = {one.id: one for one in [*own, *self.data.list_needed(own)]}
        if busy := [one for one in members.values() if self.registry.list_counterparts(one.id)]:
            raise Conflict(f"container {busy[0].name} is being updated: try again afterwards")
        chosen: dict[DataPlace, str] = {}
        for one in own:
            change = await self.replacer.histories.get_first_attempt(project, asked.Changes[one.id])
            chosen |= await self._choose(one, change, is_replaced=one.id in asked.Replaced)
        snapshots = {place: name for place, name in chosen.items() if name}
        for place in snapshots:
            for user in await self.data.list_users(place, writable=not place.is_volume):
                if user.id not in members:
                    raise Conflict(f"volume {place.name} is also used by {user.name}: stop it")
        if not snapshots:
            raise NotFound("found no snapshot from before the change", hint=_HINT)
        if not asked.DryRun:
            users = [
                one
                for one in members.values()
                if one in own
                or snapshots.keys() & await self.data.list_places([one], writable=False)
            ]
            work = self._restore(snapshots, users, asked.Replaced)
            await self.background.finish(work, what=f"return the data of {project}")
            await self.replacer.histories.note_data_returned(project, asked.Changes.values())
        return DataRollbackResult(Snapshots={place.name: name for place, name in chosen.items()})

    async def _choose(
        self, container: Container, change: ProjectChange, *, is_replaced: bool
    ) -> dict[DataPlace, str]:
        """Return the snapshot, or "", for each place of a container and of its dependencies."""
        own = await self.data.list_places([container])
        needed = await self.data.list_places(self.data.list_needed([container]))
        found = {}
        for one in [*own, *needed]:
            # A migration service writes before the snapshot that is taken at the container's stop.
            pattern = re.escape(change.Snapshot) + (
                "" if one in own and one in needed else "(-.*)?"
            )
            found[one] = await self.workers.run(one.snapshots.choose, pattern, change.Time)
        lacking = [one for one in own if is_replaced and not found[one]]
        lacking += needed * (not any(map(found.get, needed)))
        for place in lacking:
            if (
                place.is_volume
                and not (await self.copier.volumes.get_settled(place.name)).anonymous
            ):
                message = f"volume {place.name} has no snapshot from before the change"
                raise NotFound(message, hint=_HINT)
        return found

    async def _restore(
        self, snapshots: Mapping[DataPlace, str], users: list[Container], replaced: Sequence[str]
    ) -> None:
        """Restore all snapshots while their users are stopped; undo all if one fails."""
        users = [one for group in group_to_stop(users, self.registry.find) for one in group]
        kept = name_replaced()
        async with AsyncExitStack() as undo:
            for one in users:
                await self.live.freezes.wait(one)  # a backup comes first
                with suppress(NotModified):
                    await self.replacer.stopper.stop(one.id)
                    undo.push_async_callback(self._start, one)
            stopped = {one.id for one in users}  # nobody may start them on half of the data
            async with self.live.freezes.hold(self.registry, lambda one: one.id in stopped):
                for place, name in snapshots.items():
                    if place.is_volume:
                        await self.copier.rollback(place.name, name, CopyState())
                        undo.push_async_callback(
                            self.copier.rollback, place.name, BEFORE_ROLLBACK, CopyState()
                        )
                    elif await self.workers.run(place.set_back, name, kept):
                        undo.push_async_callback(
                            self.workers.run, place.set_back, kept, name_replaced()
                        )
            undo.pop_all()
        for one in reversed(users):  # also those that a killed daemon had stopped for this
            if one.id not in replaced and self.registry.get(one.id).state.manually_stopped:
                await self._start(one)
                try:
                    await self.replacer.check_first(one.id)
                except Conflict as error:
                    raise Conflict(f"the data are back, but {error.message}") from error

    async def _start(self, container: Container) -> None:
        with suppress(NotModified):  # a user was quicker
            await self.replacer.starter.start(container.id)
