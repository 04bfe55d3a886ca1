"""Find the data that an update may change, and snapshot it.

Before a stop-first update, each volume or bind mount that no other running container can write gets
a snapshot; revert.py decides whether a failure reverts to it. With `snapshot: true`, shared data
and the dependencies' data get one too, for `rollback --with-data` (data_rollback.py).
"""

import logging
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from functools import partial
from pathlib import Path

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.dependencies import map_dependencies
from sampan.engine.containers.update_policy import read_policy
from sampan.engine.updates.project import ProjectReplicas, get_service
from sampan.errors import Conflict, NotFound, SystemFailed
from sampan.lib.go import gotime
from sampan.lib.ids import shorten_id
from sampan.lib.log import fields
from sampan.lib.units import NANOS
from sampan.store.trees.tree_copy import Progress
from sampan.volumes.directories import remove_directory
from sampan.volumes.location_snapshots import LocationSnapshots, SnapshotBlocker, expire_snapshots
from sampan.volumes.mount_sources import DataLocation
from sampan.volumes.store import VolumeStore
from sampan.wire.extensions.labels import COMPOSE_PREFIX
from sampan.wire.projects.replacement import ProjectChange

log = logging.getLogger(__name__)

QuiesceContext = AbstractAsyncContextManager[object]  # no container writes inside this context
CopyStep = Callable[[LocationSnapshots, Path, Progress], None]


def _ignore_progress(_size_bytes: int) -> None:
    return


class UpdateData(ContainerOperation, kw_only=True):
    store: VolumeStore

    def get_snapshots(self, source: DataLocation) -> LocationSnapshots:
        return LocationSnapshots(self.store, source)

    def list_dependencies(
        self, containers: Sequence[Container], changes: Iterable[ProjectChange] = ()
    ) -> list[Container]:
        """Return the containers' transitive dependencies, without the containers.

        Labels know only one version's `depends_on`; `changes` add the other version's. The
        containers may be planned ones.
        """
        dependencies = map_dependencies(
            [*self.registry.list_all(), *containers], self.registry.find
        )
        for change in changes:
            for container in containers:
                replicas = ProjectReplicas(container.project, self.registry.list())
                for service in change.DataDependencies.get(get_service(container), ()):
                    dependencies[container.id].update(
                        other.id for other in replicas.list_service(service)
                    )
        reached = [container.id for container in containers]
        for identifier in reached:
            reached += dependencies.get(identifier, set()).difference(reached)
        return list(map(self.registry.get, reached[len(containers) :]))

    async def has_changed(self, container: Container, span_s: float, *, has_contact: bool) -> bool:
        """Return whether a container's or its dependencies' data changed in the last `span_s`.

        Unless it `has_contact` with other containers, only dependencies that share its data count.
        A location whose check fails or takes longer than `span_s` counts as unchanged.
        """
        since_ns = gotime.now_ns() - int(span_s * NANOS)
        members = [container]
        members += [
            dependency
            for dependency in self.list_dependencies([container])
            if has_contact or await self.claims.users.has_shared_data(container, dependency)
        ]
        for source in await self.claims.users.list_writable_sources(members):
            if await self.is_written_since(source, since_ns, timeout_s=span_s):
                return True
        return False

    async def is_written_since(
        self, source: DataLocation, since_ns: int, *, timeout_s: float
    ) -> bool | None:
        """Return whether a file has changed since `since_ns`; None on a timeout or an error."""
        check = self.get_snapshots(source).is_written_since
        try:
            return await self.workers.run_with_timeout(
                timeout_s, check, since_ns, key=f"age {source.name}"
            )
        except OSError:  # TimeoutError too
            return None

    # --- choosing what to snapshot ----------------------------------------------------------------

    async def plan(
        self, container: Container, setting: str, own_ids: Collection[str]
    ) -> dict[DataLocation, str]:
        """Map a container's writable data to the reason why it gets no snapshot, or to "".

        `setting` is the `snapshot` policy: "false" excludes everything, and "auto" applies the
        limits. Data that a container outside `own_ids` (the update's two) may write is excluded.
        """
        sources = await self.claims.users.list_writable_sources([container])
        if setting == "false":
            return dict.fromkeys(sources, "snapshots are switched off")
        reasons = {}
        for source in sources:
            if writers := await self.claims.users.list_users([source], excluded_ids=own_ids):
                reasons[source] = f"{writers[0].display_name} may also write to it"
            else:
                blocker = await self._find_blocker(source, container, is_limited=setting == "auto")
                reasons[source] = blocker.reason if blocker else ""
        return reasons

    async def can_snapshot(self, source: DataLocation, container: Container) -> bool:
        """Return whether `snapshot_all` would snapshot this volume or bind mount."""
        return await self._find_blocker(source, container, is_limited=False) is None

    async def _find_blocker(
        self, source: DataLocation, container: Container, *, is_limited: bool
    ) -> SnapshotBlocker | None:
        """Return why the data can't be snapshotted safely, or None if it can.

        Blockers: it holds the Compose project's directory, a container can change a symlink in its
        path, an OSError, or whatever `LocationSnapshots.find_blocker` reports.
        """
        if directory := container.control_labels.get(f"{COMPOSE_PREFIX}project.working_dir"):
            project = await self.claims.users.resolve_source(path=directory)
            if project and source.contains(project.path):
                return SnapshotBlocker("it holds the project's files")
        for link in source.links:  # replacing a symlink would redirect a revert to any directory
            parent = DataLocation(str(link.parent), link.parent)
            for writer in await self.claims.users.list_possible_writers([parent]):
                mounts = self.claims.users.get_cached_mounts(writer)
                if any(use.is_writable and use.location.contains(link) for use in mounts):
                    return SnapshotBlocker(f"{writer.display_name} can change the symlink {link}")
        try:
            find = partial(self.get_snapshots(source).find_blocker, apply_limits=is_limited)
            return await self.workers.run(find)
        except OSError as error:
            return SnapshotBlocker(SystemFailed(error).message)

    # --- taking snapshots -------------------------------------------------------------------------

    async def snapshot_stop_first(
        self, new: Container, stopped: QuiesceContext, progress: Progress
    ) -> None:
        """Take the snapshots of a stop-first update; entering `stopped` stops the old container.

        A failed copy is logged and skipped, but raises Conflict with `snapshot: true`.
        """
        setting = read_policy(new.control_labels).snapshot
        reasons = await self.plan(new, setting, own_ids=(new.id, new.replacement_state.other))
        sources = [source for source, reason in reasons.items() if not reason]
        await self._take_snapshots(
            sources,
            new.replacement_state.snapshot,
            stopped,
            progress,
            is_required=setting == "true",
        )

    async def snapshot_stopped(self, old: Container, change: ProjectChange) -> None:
        """Snapshot the data that only a stopped container writes, including its last save."""
        name = f"{change.Snapshot}-{shorten_id(old.id)}"
        sources = [
            source
            for source, reason in (await self.plan(old, "true", own_ids=[old.id])).items()
            if not reason
            and not await self.workers.run(self.get_snapshots(source).stored.find, name)
        ]
        await self._take_snapshots(
            sources, name, nullcontext(), _ignore_progress, is_required=False
        )

    async def snapshot_all(
        self,
        containers: Sequence[Container],
        change: ProjectChange,
        progress: Progress = _ignore_progress,
    ) -> None:
        """Take consistent snapshots of the containers' and their dependencies' data.

        Writers are paused for the final pass. Data that is ineligible, or already has a snapshot
        of this change, is skipped. Raises Conflict if disk space is short or a copy fails.
        """
        name = change.Snapshot
        members = [*containers, *self.list_dependencies(containers, [change])]
        sources = []
        for source in await self.claims.users.list_writable_sources(members):
            if await self.workers.run(self.get_snapshots(source).stored.find, name):
                continue  # an earlier container of this change has it too
            blocker = await self._find_blocker(source, containers[0], is_limited=False)
            if blocker is None:
                sources.append(source)
            elif blocker.is_disk_full:
                raise Conflict(f"no snapshot of {source.name} can be taken: {blocker.reason}")
        # Under Docker Compose a dependency's successor may exist, and wait for this very call.
        unstarted_ids = set()
        for counterpart in self.registry.list_hidden():
            if not counterpart.state.started_ns:
                unstarted_ids |= {counterpart.id, counterpart.replacement_state.other}
        quiesced = self.claims.freeze_writers_checked(sources, ignored_updates=unstarted_ids)
        await self._take_snapshots(sources, name, quiesced, progress, is_required=True)

    async def _take_snapshots(
        self,
        sources: list[DataLocation],
        name: str,
        quiesced: QuiesceContext,
        progress: Progress,
        *,
        is_required: bool,
    ) -> None:
        """Pre-copy the data, finish the copies inside `quiesced`, and store them as snapshots.

        A failed copy raises Conflict if `is_required`; otherwise it is logged and skipped.
        """
        drafts: dict[DataLocation, Path] = {}

        async def run(step: CopyStep) -> None:
            for source, draft in list(drafts.items()):
                try:
                    await self.workers.run(step, self.get_snapshots(source), draft, progress)
                except OSError as error:
                    if is_required:
                        reason = SystemFailed(error).message
                        raise Conflict(
                            f"no snapshot of {source.name} was taken: {reason}"
                        ) from error
                    log.warning(fields("update.no_snapshot", of=source.name, why=error))
                    await self.workers.run(remove_directory, drafts.pop(source))

        try:
            async with self.claims.claim_read(sources):
                for source in sources:
                    drafts[source] = await self.workers.run(self.store.create_draft)
                await run(LocationSnapshots.begin_copy)
                async with quiesced:
                    await run(LocationSnapshots.finish_copy)
                await run(lambda snapshots, draft, _: snapshots.commit_snapshot(name, draft))
        finally:
            for draft in drafts.values():
                await self.workers.run(remove_directory, draft)

    async def expire(self, retained: Collection[str]) -> None:
        """Delete expired snapshots except those named in `retained`. Errors are only logged."""
        try:
            await self.workers.run(expire_snapshots, self.store, retained)
        except (OSError, NotFound) as error:
            log.warning(fields("update.snapshots_not_expired", why=error))
