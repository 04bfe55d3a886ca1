"""Store a running change, and write its entry in the project's history.

    intent/KEY     the target; written once, together with the first progress: the COMMIT point
    progress/KEY   the steps taken

The history entry is derived from these documents, and they are deleted only after the entry has
its result. A crash between two writes therefore only repeats the second write.
"""

import asyncio

import msgspec
from msgspec import field
from msgspec.structs import replace

from sampan.deploys.model import ChangeProgress
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.deploys.change_run import ChangeRun
from sampan.engine.deploys.jobs import ChangeJobs
from sampan.engine.deploys.model import VERSION, ChangeIntent
from sampan.engine.deploys.outcome import ReplicaStatus, finalize_entry, settle_earlier
from sampan.engine.updates.history.changes import format_job_name, is_unsettled, list_touched
from sampan.engine.updates.history.histories import ProjectHistories
from sampan.engine.updates.history.installed import (
    list_modified,
    map_expected,
    map_installed,
)
from sampan.engine.updates.outcomes import is_failure_of
from sampan.engine.updates.project import get_service, list_awaited
from sampan.errors import Conflict, Unsupported
from sampan.lib.concurrency.failpoints import StoppingPoint, pass_point
from sampan.lib.go import gotime
from sampan.lib.units import NANOS
from sampan.store.metadata import Documents
from sampan.wire.extensions.labels import COMPOSE_PREFIX
from sampan.wire.projects.replacement import ChangeState, ProjectChange

# A restarted container that has run this long is not in a restart loop.
MIN_STABLE_UPTIME_NS = 60 * NANOS


class ChangeJournal(ContainerOperation, kw_only=True):
    documents: Documents
    histories: ProjectHistories
    jobs: ChangeJobs
    _write_lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    def list_members(self, key: str) -> list[Container]:
        """Return the replicas of a project's services, or the one container without a project.

        Hook containers, and kinds that are never updated (one-offs, job runs), are excluded.
        """
        return [
            container
            for container in self.registry.list_by_history_key(key)
            if container.replacement is None
            and container.kind.is_updated
            and f"{COMPOSE_PREFIX}hook" not in container.explicit_labels
            and (get_service(container) or not container.project)
        ]

    def find_entry(self, key: str, identifier: str) -> ProjectChange | None:
        """Return the entry of the history `key` whose `Id` is `identifier`, or None."""
        entries = self.histories.list_entries(key)
        return next((entry for entry in entries if entry.Id == identifier), None)

    async def load(self) -> list[ChangeRun]:
        """Return the changes that an earlier daemon left running.

        Raises Unsupported if a newer version of Sampan began one.
        """
        bodies = dict(await self.workers.run(self.documents.list_all))
        runs = []
        for name in filter(lambda name: name.startswith("intent/"), bodies):
            intent = msgspec.json.decode(bodies[name], type=ChangeIntent)
            if intent.version > VERSION:
                raise Unsupported(f"a newer version of Sampan began a deploy of {intent.key}")
            progress = msgspec.json.decode(bodies[f"progress/{intent.key}"], type=ChangeProgress)
            runs.append(ChangeRun(intent, progress, self.save))
        return runs

    async def commit(self, run: ChangeRun) -> None:
        """Store the intent and the first progress in one write. This is the commit point."""
        await self._write(run, {f"intent/{run.intent.key}": msgspec.json.encode(run.intent)})

    async def save(self, run: ChangeRun) -> None:
        """Store the run's progress, unless the run is over."""
        await self._write(run, {})

    async def _write(self, run: ChangeRun, bodies: dict[str, bytes]) -> None:
        """Store `bodies` and the run's progress in one write, unless the run is over.

        The progress is added to `bodies`.
        """
        await pass_point(StoppingPoint.CHANGE_SAVING)
        async with self._write_lock:
            if not run.has_ended:  # else the documents are gone, or belong to the next change
                bodies[f"progress/{run.intent.key}"] = msgspec.json.encode(run.progress)
                await self.workers.run(self.documents.put_many, bodies)
        await pass_point(StoppingPoint.CHANGE_SAVED)

    async def discard(self, key: str) -> None:
        """Delete the stored intent and progress of a change."""
        async with self._write_lock:
            await self.workers.run(self.documents.remove_many, [f"intent/{key}", f"progress/{key}"])

    async def begin_entry(self, intent: ChangeIntent) -> None:
        """Add the change to the history, unless it already has an entry."""
        await self.histories.edit(intent.key, lambda entries: _ensure_entry(entries, intent))

    async def record_retry(self, intent: ChangeIntent, old: Container) -> None:
        """List a container as replaced again, after a daemon restart undid its update.

        Also drops the container's interrupted failures that are not marked `IsProblem`. Does
        nothing if the entry already lists the container. Raises Conflict if the update was undone
        because the new version failed.
        """
        recorded = self.find_entry(intent.key, intent.entry.Id) or intent.entry
        for failure in recorded.Failed:
            if is_failure_of(failure, old) and not failure.IsInterrupted:
                raise Conflict(f"the update of {old.name} was undone: {failure.Reason}")
        planned = [replaced for replaced in intent.entry.Replaced if replaced.Id == old.id]

        def retry(entry: ProjectChange) -> ProjectChange:
            if entry.Id != intent.entry.Id or any(
                replaced.Id == old.id for replaced in entry.Replaced
            ):
                return entry
            failed = [
                failure
                for failure in entry.Failed
                if failure.IsProblem or not is_failure_of(failure, old)
            ]
            return replace(entry, Replaced=entry.Replaced + planned, Failed=failed)

        await self.histories.edit(intent.key, lambda entries: list(map(retry, entries)))

    async def record_result(self, run: ChangeRun) -> None:
        """Write the result to the change's history entry; on a full disk, only in memory.

        A complete change also marks the earlier failures that it covers as settled. Afterwards, the
        history is pruned if it is orphaned. Idempotent.
        """
        intent = run.intent
        has_jobs = intent.entry.Jobs or intent.entry.JobImages or intent.target.Jobs
        jobs = await self.jobs.load_current(intent.key) if has_jobs else {}
        replicas = {
            member.name: ReplicaStatus(
                member.id, member.state.running, bool(member.state.started_ns)
            )
            for member in self.list_members(intent.key)
        }
        services = {*map(get_service, self.list_members(intent.key)), *map(format_job_name, jobs)}

        installed = self._map_installed_after(run) if run.is_complete else None

        def finalize(entry: ProjectChange) -> ProjectChange:
            if entry.Id != intent.entry.Id:
                return settle_earlier(run, entry, services) if run.is_complete else entry
            if entry.State is not ChangeState.RUNNING:
                return entry
            changed = [
                job for job in entry.Jobs if jobs.get(job.Name) != (job if job.Spec else None)
            ]
            images = {name: entry.JobImages.get(name, job.ImageId) for name, job in jobs.items()}
            images |= {job.Name: jobs[job.Name].ImageId for job in changed if job.Name in jobs}
            entry = replace(
                entry, Jobs=changed, JobImages=images, Installed=installed, EndedNs=gotime.now_ns()
            )
            return finalize_entry(run, entry, replicas)

        await pass_point(StoppingPoint.CHANGE_SAVING)
        await self.histories.edit(
            intent.key,
            lambda entries: list(map(finalize, _ensure_entry(entries, intent))),
            best_effort=True,
        )
        await pass_point(StoppingPoint.CHANGE_SAVED)
        self.histories.prune_orphaned([intent.key])

    def _map_installed_after(self, run: ChangeRun) -> dict[str, list[str]]:
        """Return the versions of a new release. Services outside its target keep their record."""
        key = run.intent.key
        members = self.list_members(key)
        expected = map_expected(
            _ensure_entry(self.histories.list_entries(key), run.intent), members
        )
        desired = {service.Name for service in run.target.Services}
        # A service that has no container and is not in the target is no longer part of the project.
        others = set(map(get_service, members)) - desired
        others |= {name for member in members for name in list_awaited(member.explicit_labels)}
        retained = {name: keys for name, keys in expected.items() if name in others}
        return retained | map_installed(
            member for member in members if get_service(member) in desired
        )

    def adopts_modified(self, run: ChangeRun) -> bool:
        """Return whether the target includes a service that an unrecorded command has changed."""
        key = run.intent.key
        modified = list_modified(self.histories.list_entries(key), self.list_members(key))
        return any(service.Name in modified for service in run.target.Services)

    async def record_delivered(self, key: str, identifier: str) -> None:
        """Record that a client has the result of a rollback, so the next rollback reverses it.

        Does nothing for other entries. If the write fails, the mark is set in memory only.
        """

        def deliver(entry: ProjectChange) -> ProjectChange:
            if entry.Id != identifier or entry.Rollback is None:
                return entry
            return replace(entry, Rollback=replace(entry.Rollback, IsDelivered=True))

        await self.histories.edit(
            key, lambda entries: list(map(deliver, entries)), best_effort=True
        )

    def is_repair(self, run: ChangeRun) -> bool:
        """Return whether an `up` with nothing to replace accepts the state that a failure left.

        The first unsettled change that the run covers decides: all containers of its services must
        be working. Returns False if there is no such change.
        """
        members = self.list_members(run.intent.key)
        services = set(map(get_service, members))
        for entry in self.histories.list_entries(run.intent.key):
            changed = list_touched(entry) | set(entry.Created)
            if changed and settle_earlier(run, entry, services) is not entry:
                return all(
                    is_working(member) for member in members if get_service(member) in changed
                )
        return False

    async def accept_recovered_change(self, key: str) -> None:
        """Before a deploy, mark the last change as done if it failed but its target now works.

        For example, the user has freed a port and run `start`.
        """
        entries = self.histories.list_entries(key)
        if not entries or not is_unsettled(last := entries[-1]):
            return
        members = [
            member for member in self.list_members(key) if get_service(member) in last.Versions
        ]
        is_installed = last.Versions and last.Versions.keys() == set(map(get_service, members))
        is_installed = is_installed and set(last.Unstarted) <= {member.name for member in members}
        if is_installed and not (last.Failed or last.Behind) and all(map(is_working, members)):
            done = replace(last, State=ChangeState.DONE, Error="", Unstarted=[])
            await self.histories.edit(
                key,
                lambda entries: [done if entry is last else entry for entry in entries],
                best_effort=True,
            )


def _ensure_entry(entries: list[ProjectChange], intent: ChangeIntent) -> list[ProjectChange]:
    """Return the entries with the intent's appended, if missing, under the next free number."""
    if any(entry.Id == intent.entry.Id for entry in entries):
        return entries
    # Docker Compose may have taken the number since the change was admitted.
    number = max(intent.entry.Number, entries[-1].Number + 1 if entries else 1)
    return [*entries, replace(intent.entry, Number=number)]


def is_working(container: Container) -> bool:
    """Return whether a container runs and is healthy, or has completed successfully.

    No health check counts as healthy. After a restart by its policy, it must have run for a minute.
    A container that a user stopped has not completed.
    """
    state = container.state
    if not state.running:
        return bool(state.started_ns) and not (state.exit_code or state.manually_stopped)
    is_stable = (
        not container.restart_count or gotime.now_ns() - state.started_ns > MIN_STABLE_UPTIME_NS
    )
    return (
        bool(state.pid) and is_stable and (state.health is None or state.health.status == "healthy")
    )
