"""`rollback --with-data`: restore services' and their dependencies' data from before a change.

snapshot_choice.py selects the snapshots. After a crash the step is repeated, and the content
replaced by the first attempt is retained.
"""

import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from functools import partial
from math import inf

from msgspec.structs import replace

from sampan.engine.containers.claims.users import affects_sources
from sampan.engine.containers.kinds import PROJECT_LABEL
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.dependencies import group_in_stop_order
from sampan.engine.containers.run.start import ContainerStarter
from sampan.engine.containers.run.stop import Stopper
from sampan.engine.containers.spec.mounts import check_mounted_files
from sampan.engine.updates.data import UpdateData
from sampan.engine.updates.history.histories import ProjectHistories
from sampan.engine.updates.outcomes import map_volume_titles
from sampan.engine.updates.project import ProjectReplicas
from sampan.engine.updates.readiness import NO_BASELINE, ReadinessWatch
from sampan.engine.updates.requirements import ServingBaseline
from sampan.engine.updates.snapshot_choice import (
    AlreadyReverted,
    SnapshotChooser,
    SnapshotSelection,
)
from sampan.engine.volume_copies import CopyState, VolumeCopier
from sampan.errors import Conflict, NotFound, NotModified, SampanError
from sampan.lib.concurrency.failpoints import StoppingPoint, pass_point
from sampan.lib.go import gotime
from sampan.lib.units import NANOS
from sampan.volumes.location_snapshots import LocationReplaced
from sampan.volumes.snapshots import make_replaced_name
from sampan.wire.projects.commands import format_discard_command
from sampan.wire.projects.replacement import (
    DataRollbackRequest,
    DataRollbackResult,
)

BACKUP_WAIT_TIMEOUT_S = 900.0
REPLACEMENT_START_TIMEOUT_S = 30.0  # for the client to replace the stopped containers


class DataRollback(ContainerOperation, kw_only=True):
    data: UpdateData
    copier: VolumeCopier
    chooser: SnapshotChooser
    histories: ProjectHistories
    starter: ContainerStarter
    stopper: Stopper
    watch: ReadinessWatch

    async def roll_back(
        self, project: str, request: DataRollbackRequest, *, is_retry: bool = False
    ) -> DataRollbackResult:
        """Stop the users of the data, restore them, and start those that aren't to be replaced.

        Raises NotFound for missing snapshots, and Conflict for other users or a running update,
        before any change. Cancelling the caller does not interrupt the restore. With `is_retry`
        (after a crash), data that is already reverted is not an error. A dry run only returns the
        result.
        """
        targets = list(map(self.registry.get, request.Changes))
        self.check_no_update(project)
        entries = self.histories.list_entries(project)
        changes = [entry for entry in entries if entry.Number in request.Changes.values()]
        members = [*targets, *self.data.list_dependencies(targets, changes)]
        try:
            snapshots_by_location = await self.chooser.select(project, targets, request)
        except AlreadyReverted:
            if is_retry:
                return DataRollbackResult(Snapshots={})
            raise
        latest_age = await self._find_latest_age(project, targets, request, snapshots_by_location)
        replicas = ProjectReplicas(project, self.registry.list())
        # If no service is replaced, include the data's other users, so that the command printed for
        # a problem works without preparation.
        if all(replicas.is_awaited(target) for target in targets if target.id in request.Replaced):
            other_users = await self.claims.users.list_users(
                snapshots_by_location, include_readers=True
            )
            members += [
                other
                for other in other_users
                if other.history_key == project and other.kind.is_updated and other not in members
            ]
        leaving = filter(None, map(self.registry.find, request.Leaving))
        members += [container for container in leaving if container not in members]
        request = replace(request, Replaced=request.Replaced + request.Leaving)
        users = [
            member
            for member in members
            if member in targets
            or affects_sources(
                snapshots_by_location,
                await self.claims.users.list_mounts(member),
                include_readers=True,
            )
        ]
        await self._check_restorable(snapshots_by_location, members, users, request)
        if not request.DryRun:
            restore = self._restore_holding_requests(snapshots_by_location, users, project, request)
            await self.background.run_to_completion(restore, what=f"return the data of {project}")
        result = await self._make_result(project, members, snapshots_by_location)
        return replace(result, LatestAge=latest_age)

    async def _find_latest_age(
        self,
        project: str,
        targets: Sequence[Container],
        request: DataRollbackRequest,
        selected: SnapshotSelection,
    ) -> int | None:
        """Return the age in seconds of the last attempt's snapshots, unless they are `selected`."""
        try:
            latest = await self.chooser.select(project, targets, replace(request, IsLatest=True))
        except NotFound:
            return None
        newer = [
            snapshot.taken_ns
            for location, snapshot in latest.items()
            if location in selected and snapshot.taken_ns > selected[location].taken_ns
        ]
        return (gotime.now_ns() - min(newer)) // NANOS if newer else None

    async def _check_restorable(
        self,
        snapshots_by_location: SnapshotSelection,
        members: Sequence[Container],
        users: Sequence[Container],
        request: DataRollbackRequest,
    ) -> None:
        """Raise an error if the data can't be restored now, or its users couldn't start again.

        Rejects a member that is being updated, a missing mounted file, a data user outside `users`,
        and a location that a symlink has replaced.
        """
        for member in members:
            if self.registry.list_counterparts(member.id):
                raise Conflict(f"container {member.name} is being updated: try again afterwards")
        for user in users:
            if user.state.running and user.id not in request.Replaced:  # it must start again
                await self.workers.run(check_mounted_files, user)
        user_ids = [user.id for user in users]
        for location in snapshots_by_location:
            await self.claims.check_unused(
                [location], excluded_ids=user_ids, swaps_directories=location.is_volume
            )
            try:  # now, since a restart after a failure would follow such a symlink
                await self.workers.run(self.data.get_snapshots(location).check_not_replaced)
            except LocationReplaced as error:
                raise Conflict(
                    f"nothing was reverted: {error}", hint="remove that symlink"
                ) from error

    async def _make_result(
        self, project: str, members: Sequence[Container], snapshots_by_location: SnapshotSelection
    ) -> DataRollbackResult:
        """Return the snapshot name for each of the project's data locations; "" for none.

        Also reports the snapshots' ages in seconds, and the project's volumes that no member writes
        to.
        """
        names = {
            location.name: "" for location in await self.claims.users.list_writable_sources(members)
        }
        names |= {
            location.name: snapshot.name for location, snapshot in snapshots_by_location.items()
        }
        unrelated = sorted(await self._list_volumes(project) - names.keys())
        return DataRollbackResult(
            Snapshots=names | dict.fromkeys(unrelated, ""),
            Unrelated=unrelated,
            Titles=map_volume_titles(
                other for other in self.registry.list() if other.history_key == project
            ),
            Ages={
                location.name: (gotime.now_ns() - snapshot.taken_ns) // NANOS
                for location, snapshot in snapshots_by_location.items()
            },
        )

    async def _list_volumes(self, project: str) -> set[str]:
        """Return the volumes that a project has created, or that its containers mount."""
        volumes = await self.workers.run(self.data.store.list)
        names = {volume.name for volume in volumes if volume.labels.get(PROJECT_LABEL) == project}
        for container in self.registry.list():
            if container.history_key == project:
                names.update(mount.name for mount in container.mounts if mount.type == "volume")
        return names

    def find_update(self, project: str) -> Container | None:
        """Return a container of the project that is being updated, unless it only drains."""
        for container in filter(None, map(self.registry.find, self.claims.users.list_updating())):
            if container.history_key == project and not self.histories.is_replaced(container.id):
                return container
        return None

    def check_no_update(self, project: str) -> None:
        """Raise Conflict during an update, which would install its version after the rollback."""
        if container := self.find_update(project):
            raise Conflict(
                f"container {container.display_name} is being updated: try again afterwards",
                hint=container.project and f"if it hangs: {format_discard_command(project)}",
            )

    # --- restoring --------------------------------------------------------------------------------

    async def _restore_holding_requests(
        self,
        snapshots_by_location: SnapshotSelection,
        users: list[Container],
        project: str,
        request: DataRollbackRequest,
    ) -> None:
        """Restore the data, while requests to the users' domains wait instead of failing.

        For the containers in `request.Replaced`, requests wait up to 30 s longer.
        """
        expected_restarts = self.live.expected_restarts
        expected_restarts.update((user.id, inf) for user in users if user.state.running)
        try:
            await self._restore(snapshots_by_location, users, project, request)
        finally:
            for user in users:
                expected_restarts.pop(user.id, None)
        deadline = time.monotonic() + REPLACEMENT_START_TIMEOUT_S
        for identifier in [key for key in expected_restarts if key not in self.registry]:
            del expected_restarts[identifier]
        expected_restarts.update(
            (user.id, deadline) for user in users if user.id in request.Replaced
        )

    async def _restore(
        self,
        snapshots_by_location: SnapshotSelection,
        users: list[Container],
        project: str,
        request: DataRollbackRequest,
    ) -> None:
        """Stop the users, restore all snapshots, and start the users that won't be replaced.

        If a restore fails, all data is reverted and the users are restarted. Otherwise the history
        marks the data as restored. Raises Conflict if a user then fails to start.
        """
        users = [user for group in group_in_stop_order(users, self.registry.find) for user in group]
        baselines = await self._observe_retained(users, request)
        claim = partial(
            self.claims.claim_exclusive,
            purpose="rolled back",
            excluded_ids=[user.id for user in users],
            timeout_s=BACKUP_WAIT_TIMEOUT_S,
        )
        volumes = [location for location in snapshots_by_location if location.is_volume]
        binds = [location for location in snapshots_by_location if not location.is_volume]
        async with AsyncExitStack() as restarts:
            async with claim(volumes), claim(binds, swaps_directories=False):
                await self._record_stopping(project, users, request)
                for user in users:
                    with suppress(NotModified):
                        await self.stopper.stop(user.id)
                        restarts.push_async_callback(self._start, user)
                await self.claims.check_no_host_writers(snapshots_by_location)
                await pass_point(StoppingPoint.REVERTING)
                await self._restore_snapshots(snapshots_by_location)
            # The data is restored: cancel the restarts that were registered for a failure.
            restarts.pop_all()
        retained = [user for user in reversed(users) if user.id not in request.Replaced]
        replicas = ProjectReplicas(project, self.registry.list())
        # Migrations must not run again.
        long_running = [user for user in retained if not replicas.is_awaited(user)]
        failures = await self._start_all(long_running, baselines, target_ids=request.Changes)
        targets = [user for user in users if user.id in request.Changes]
        await self.histories.record_data_restored(project, request.Changes.values(), targets)
        if failures:
            raise Conflict(f"the data was restored, but {'; '.join(failures)}")

    async def _observe_retained(
        self, users: Sequence[Container], request: DataRollbackRequest
    ) -> dict[str, ServingBaseline]:
        """Return by ID what the users serve, unless they need a container that remains stopped."""
        baselines: dict[str, ServingBaseline] = {}
        for user in users:
            needed = [user, *self.data.list_dependencies([user])]
            if not any(other.id in request.Replaced and other.state.running for other in needed):
                baselines[user.id] = await self.watch.observe(user, is_rollback=True)
        return baselines

    async def _record_stopping(
        self, project: str, users: Sequence[Container], request: DataRollbackRequest
    ) -> None:
        """Record the running users, except migrations, so that a crash is reported as a problem."""
        replicas = ProjectReplicas(project, self.registry.list())
        names = [
            user.name
            for user in users
            if self.registry.get(user.id).state.running and not replicas.is_awaited(user)
        ]
        if names:
            await self.histories.record_stopped(project, max(request.Changes.values()), names)

    async def _start_all(
        self,
        users: Sequence[Container],
        baselines: Mapping[str, ServingBaseline],
        target_ids: Collection[str],
    ) -> list[str]:
        """Start the users that were stopped, also by a killed daemon; return the failures.

        The containers in `target_ids` are also started if they have exited on the changed data.
        Waits for each started container to become ready.
        """
        failures = []
        for user in users:
            try:
                state = self.registry.get(user.id).state
                if state.manually_stopped or (user.id in target_ids and not state.running):
                    await self._start(user)
                    await self.watch.await_first_ready(
                        user.id, baseline=baselines.get(user.id, NO_BASELINE)
                    )
            except SampanError as error:
                failures.append(error.message)
        return failures

    async def _restore_snapshots(self, snapshots_by_location: SnapshotSelection) -> None:
        """Restore each snapshot; if one fails, revert those already restored.

        The replaced content is retained as a snapshot. A bind mount that equals its snapshot is
        skipped.
        """
        undo_name = make_replaced_name()
        async with AsyncExitStack() as undo:
            for location, snapshot in snapshots_by_location.items():
                snapshots = self.data.get_snapshots(location)
                if location.is_volume:
                    await self.copier.swap_in(location.name, snapshot.name, progress=CopyState())
                    undo.push_async_callback(self.workers.run, snapshots.stored.undo_roll_back)
                elif not await self.workers.run(snapshots.equals, snapshot):
                    undo_snapshot = await self.workers.run(
                        snapshots.restore_snapshot, snapshot, undo_name
                    )
                    revert = partial(
                        snapshots.restore_snapshot, undo_snapshot, make_replaced_name()
                    )
                    undo.push_async_callback(self.workers.run, revert)
            undo.pop_all()

    async def _start(self, container: Container) -> None:
        """Start the container; do nothing if it is already running."""
        with suppress(NotModified):  # a user has already started it
            await self.starter.start(container.id)
