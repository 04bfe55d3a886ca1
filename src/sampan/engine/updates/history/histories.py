"""The recent changes of each project or standalone container, with the data for rollbacks.

A history's key is `Container.history_key`, so it follows a container through `rename`.

The runner in engine/deploys writes the entries of the changes that have a target. Docker Compose
and released clients only record the containers that they are about to replace. A recorded container
counts as replaced once it is gone. If it still exists, it is dropped when its client has failed, or
when it is recorded again. A history is deleted with its project's last container: a rollback after
`down` and `up` would go to some much older version.
"""

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial

import msgspec
from msgspec import field
from msgspec.structs import replace

from sampan.engine.causes import get_current_cause
from sampan.engine.containers.kinds import PROJECT_LABEL
from sampan.engine.containers.record import Container
from sampan.engine.events import EngineEvent
from sampan.engine.updates.data import UpdateData
from sampan.engine.updates.differences import describe_differences
from sampan.engine.updates.history.changes import (
    begin_change,
    close_problems,
    find_replacing_change,
    get_service,
    is_deploy,
    list_problems,
    trim_history,
)
from sampan.engine.updates.history.reader import HistoryReader
from sampan.engine.updates.project import ProjectReplicas
from sampan.errors import NotFound, SampanError
from sampan.lib.go import gotime
from sampan.lib.units import NANOS
from sampan.store.metadata import Documents
from sampan.volumes.snapshots import RETENTION_NS
from sampan.wire.extensions.egress_formats import add_format_line, strip_format_line
from sampan.wire.projects.replacement import (
    AUTO_UPDATE,
    ChangeState,
    FailedUpdate,
    ProjectChange,
)

DOCUMENT_KIND = "project-history"  # in the document store
_EGRESS_FORMAT = 4  # of a history with an egress allowlist
MAX_CHANGE_DURATION_S = 86400  # how long a change may still replace its recorded containers


class ProjectHistories(HistoryReader, kw_only=True):
    """The histories of all projects. Call `load` before anything else."""

    documents: Documents
    data: UpdateData
    _write_lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def load(self) -> None:
        """Load the histories, prune orphaned ones, and subscribe to events. Idempotent."""
        if self._handle_event in self.events.observers:
            return
        for key, body in await self.workers.run(self.documents.list_all):
            self._changes[key] = _decode_history(body)
            await self._adopt_legacy_history(key)
        self.prune_orphaned(list(self._changes))
        self.events.observers.append(self._handle_event)

    async def _adopt_legacy_history(self, key: str) -> None:
        """Attach a history that an earlier version stored as `/NAME` to that container.

        Only automatic updates created such histories, so a container without that label is
        unrelated.
        """
        if not key.startswith("/") or self.registry.list_by_history_key(key):
            return
        for container in self.registry.list_all():
            can_adopt = container.request and not (container.project or container.lineage)
            if can_adopt and f"/{container.display_name}" == key:
                with suppress(NotFound):
                    await self.registry.update_best_effort(
                        container.id, partial(replace, lineage=key)
                    )

    def _handle_event(self, event: EngineEvent) -> None:
        """On a container's `destroy`, prune its project's and all standalone orphaned histories."""
        if (event.type, event.action) == ("container", "destroy"):
            project = event.attributes.get(PROJECT_LABEL)
            self.prune_orphaned([key for key in self._changes if key == project or key[0] == "/"])

    def prune_orphaned(self, keys: Collection[str]) -> None:
        """Delete the given histories if no container uses them; persist in the background.

        Failures that left a project's data changed are retained for a while, since `down` doesn't
        resolve them.
        """
        used = set(filter(self.registry.list_by_history_key, keys))
        since_s = (gotime.now_ns() - RETENTION_NS) // NANOS
        for key in keys:
            states = {change.State for change in self._changes.get(key, ())}
            # A running change may remove the last container before it creates the next one.
            if key in used or key not in self._changes or ChangeState.RUNNING in states:
                continue
            unresolved = [
                _keep_only_failures(change)
                for change in self._changes.pop(key)
                if list_problems([change]) and change.Time > since_s and not key.startswith("/")
            ]
            if unresolved:
                self._changes[key] = unresolved
            self.background.spawn(self._flush(key), what=f"forget the history of {key}")

    async def _flush(self, project: str) -> None:
        """Write a history to the database, or delete it there if it is empty."""
        async with self._write_lock:
            if changes := self._changes.get(project):
                await self.workers.run(self.documents.put, project, _encode_history(changes))
            else:
                await self.workers.run(self.documents.remove, project)

    async def edit(
        self,
        project: str,
        rewrite: Callable[[list[ProjectChange]], list[ProjectChange]],
        *,
        best_effort: bool = False,
    ) -> None:
        """Store a rewritten, trimmed history; with `best_effort`, keep it in memory on error."""
        async with self._write_lock:
            changes = trim_history(rewrite(self.list_entries(project)))
            try:
                await self._store(project, changes)
            except (SampanError, OSError):
                if not best_effort:
                    raise
                self._changes[project] = changes

    async def close_interrupted(self, project: str) -> None:
        """Cancel a released client's deploy that stopped after its migration; fail what is left."""
        replicas = ProjectReplicas(project, self.registry.list())

        def close(change: ProjectChange) -> ProjectChange:
            if change.State or not is_deploy(change.Command):
                return change
            untouched = [
                previous for previous in change.Replaced if self._is_untouched(previous.Id)
            ]
            has_migrated = untouched and any(
                replica.state.started_ns and replicas.is_awaited(replica)
                for service in self.list_updated_by(project, change.Number)
                for replica in replicas.list_service(service)
            )
            if not has_migrated:
                return change
            reason = "the deploy was interrupted"
            services = sorted(set(map(get_service, untouched)))
            return replace(
                change,
                State=ChangeState.CANCELLED,
                HasMigrated=True,
                Behind=[previous.Id for previous in untouched],
                Replaced=[previous for previous in change.Replaced if previous not in untouched],
                Failed=change.Failed
                + [FailedUpdate(Service=name, Reason=reason) for name in services],
            )

        await self.edit(project, lambda changes: list(map(close, changes)), best_effort=True)

    async def record_change(
        self,
        project: str,
        command: str,
        containers: Sequence[str],
        snapshot: Sequence[str] = (),
        *,
        joining: str = "",
        dependencies: Mapping[str, list[str]] | None = None,
    ) -> None:
        """Drop stale records, and record containers about to be replaced. Raises NoSuchContainer.

        With `joining`, they are added to the change that has recorded that container. Then save the
        data of the containers in `snapshot`, of their dependencies and of the new `dependencies`.
        """
        if is_deploy(command) and not joining:
            await self.close_interrupted(project)
        owner = await self.workers.run(get_current_cause().describe)
        async with self._write_lock:
            requested = list(map(self.registry.get, containers))
            changes = trim_history(
                self._drop_untouched(project, requested, is_client_done=not containers)
            )
            # A container that is being updated remains in its change, which names its snapshots.
            outgoing = [
                container for container in requested if not self._is_being_replaced(container)
            ]
            change = find_replacing_change(changes, joining)
            if change is not None:
                added = [await self.describe(container) for container in outgoing]
                joined = replace(change, Replaced=[*change.Replaced, *added])
                index = changes.index(change)
                all_dependencies = {**change.DataDependencies, **(dependencies or {})}
                changes[index] = change = replace(joined, DataDependencies=all_dependencies)
            elif outgoing:
                change = await self.make_change(project, changes, command, outgoing)
                change = replace(change, Owner=owner, DataDependencies=dict(dependencies or {}))
                changes.append(change)
            await self._store(project, changes)
        if change is not None and snapshot:
            await self.data.snapshot_all(list(map(self.registry.get, snapshot)), change)

    def _drop_untouched(
        self, project: str, outgoing: Sequence[Container], *, is_client_done: bool
    ) -> list[ProjectChange]:
        """Return the stored changes without the containers that they will never replace.

        Those are untouched containers that are `outgoing`, or whose change has expired or whose
        client is done (except in automatic updates). Changes left empty are dropped unless they
        failed.
        """
        outgoing_ids = {container.id for container in outgoing}
        since_s = gotime.now_ns() // NANOS - MAX_CHANGE_DURATION_S
        changes: list[ProjectChange] = []
        for change in self._changes.get(project, ()):
            if change.State:
                changes.append(change)
                continue
            is_expired = change.Time < since_s
            is_finished = is_expired or (is_client_done and change.Command != AUTO_UPDATE)
            replaced = [
                previous
                for previous in change.Replaced
                if not (
                    (is_finished or previous.Id in outgoing_ids) and self._is_untouched(previous.Id)
                )
            ]
            if replaced or change.Failed:
                changes.append(replace(change, Replaced=replaced))
        return changes

    async def make_change(
        self,
        project: str,
        earlier: Sequence[ProjectChange],
        command: str,
        outgoing: Sequence[Container],
    ) -> ProjectChange:
        """Return a new change that replaces `outgoing`, with a unique snapshot name, unsaved."""
        change = begin_change(earlier, command)
        # A change that this one has just superseded may still be taking its snapshot.
        for stored in self._changes.get(project, ()):
            if stored.Snapshot.rstrip("x") == change.Snapshot.rstrip("x"):
                change = replace(change, Snapshot=f"{stored.Snapshot}x")
        reported_binds = set(self.list_reported_binds(project))
        if command == "up":
            locations = await self.claims.users.list_writable_sources(outgoing)
            reported_binds |= {location.name for location in locations if not location.is_volume}
        replaced = [await self.describe(container) for container in outgoing]
        return replace(change, Replaced=replaced, ToldBinds=sorted(reported_binds))

    async def record_failure(self, old: Container, new: Container, failure: FailedUpdate) -> None:
        """Add an undone update to its change, or a new one; in memory only if the write fails."""
        differences = describe_differences(await self.describe(old), await self.describe(new))
        async with self._write_lock:
            changes = list(self._changes.get(old.history_key, ()))
            if failure.IsProblem:  # it includes the outcomes of earlier failures
                changes = [close_problems(change, [old]) for change in changes]
            change = find_replacing_change(changes, old.id)
            if change is None:
                change = begin_change(changes, "update")
                change = replace(change, Snapshot=new.replacement_state.snapshot.rpartition("-")[0])
                changes.append(change)
            changes[changes.index(change)] = replace(
                change,
                Replaced=[previous for previous in change.Replaced if previous.Id != old.id],
                Failed=[*change.Failed, replace(failure, Differences=differences)],
            )
            try:
                await self._store(old.history_key, changes)
            except (SampanError, OSError):  # a full disk is no reason to stop an undo
                self._changes[old.history_key] = changes

    async def record_error(self, project: str, error: str) -> None:
        """Fail the unreplaced services of a released client's last change, unless it has failed."""
        async with self._write_lock:
            changes = list(self._changes.get(project, ()))
            client_changes = [
                change for change in changes if not change.State and change.Command != AUTO_UPDATE
            ]
            if not client_changes or client_changes[-1].Failed:
                return
            last = client_changes[-1]
            failed: dict[str, FailedUpdate] = {}
            for previous in last.Replaced:
                if self._is_untouched(previous.Id):
                    service = get_service(previous)
                    failed.setdefault(service, FailedUpdate(Service=service, Reason=error))
            if failed:
                changes[changes.index(last)] = replace(last, Failed=list(failed.values()))
                await self._store(project, changes)

    async def record_data_restored(
        self, project: str, numbers: Collection[int], containers: Sequence[Container]
    ) -> None:
        """Mark the changes' data as restored, and close the containers' problems."""
        async with self._write_lock:
            changes = []
            for change in self._changes.get(project, ()):
                is_restored = change.DataReturned or change.Number in numbers
                changes.append(
                    replace(close_problems(change, containers), DataReturned=is_restored)
                )
            await self._store(project, changes)

    async def record_stopped(self, project: str, number: int, names: Collection[str]) -> None:
        """Record the containers that are being stopped to restore a change's data."""
        async with self._write_lock:
            changes = list(self._changes.get(project, ()))
            for index, change in enumerate(changes):
                if change.Number == number:
                    stopped = sorted({*change.Stopped, *names})
                    changes[index] = replace(change, Stopped=stopped, StoppedNs=gotime.now_ns())
            await self._store(project, changes)

    async def find_left_stopped(
        self, project: str, containers: Sequence[Container]
    ) -> tuple[list[Container], int]:
        """Return the containers that a data rollback left stopped, and when (in ns; 0 if never).

        Removes from the history the containers that have run since or were never stopped.
        """
        left_stopped = []
        since_ns = 0
        async with self._write_lock:
            changes = list(self._changes.get(project, ()))
            for index, change in enumerate(changes):
                waiting = [
                    container
                    for container in containers
                    if container.name in change.Stopped
                    and container.state.started_ns < change.StoppedNs
                    and (not container.state.running or self.claims.is_blocked(container))
                ]
                changes[index] = replace(
                    change, Stopped=sorted(pending.name for pending in waiting)
                )
                left_stopped += [container for container in waiting if not container.state.running]
                since_ns = max(since_ns, change.StoppedNs)
            await self._store(project, changes)
        return left_stopped, since_ns

    async def close_container_problems(self, old: Container) -> None:
        """Mark the stored failures of a replaced container as closed; ignore write errors."""
        async with self._write_lock:
            changes = self._changes.get(old.history_key, ())
            with suppress(SampanError, OSError):  # the changed version also closes them
                await self._store(
                    old.history_key, [close_problems(change, [old]) for change in changes]
                )

    async def _store(self, project: str, changes: list[ProjectChange]) -> None:
        """Write the history to the database and then to memory, if it has changed."""
        if changes != self._changes.get(project, []):
            await self.workers.run(self.documents.put, project, _encode_history(changes))
            self._changes[project] = changes


def _keep_only_failures(change: ProjectChange) -> ProjectChange:
    return ProjectChange(
        Number=change.Number,
        Time=change.Time,
        Command=change.Command,
        Replaced=[],
        Failed=change.Failed,
        Snapshot=change.Snapshot,
        DataReturned=change.DataReturned,
        DataDependencies=change.DataDependencies,
    )


def _encode_history(changes: Sequence[ProjectChange]) -> bytes:
    job_specs = b"".join(job.Spec for change in changes for job in change.Jobs)
    return add_format_line(msgspec.json.encode(changes), _EGRESS_FORMAT, job_specs)


def _decode_history(body: bytes) -> list[ProjectChange]:
    return msgspec.json.decode(strip_format_line(body, _EGRESS_FORMAT), type=list[ProjectChange])
