"""Report where the engine's data is, and how well the backups cover it, without calling restic."""

import shlex
from collections.abc import Callable, Collection

from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.backups.model import BackupRun, ServerSetup
from sampan.engine.backups.project_files import list_compose_files
from sampan.engine.backups.results import BackupResults
from sampan.engine.backups.sources import (
    REASON_EXCLUDED,
    DataSource,
    DataUser,
    EngineData,
    escape_non_utf8,
    explain_dropped,
    explain_emptied,
    explain_ignored_dumps,
    list_job_mounts,
    list_sources,
)
from sampan.engine.containers.claims.users import ResolvedDataMount, ResolvedDataMounts
from sampan.engine.containers.kinds import JOB_RUN
from sampan.engine.containers.record import Container
from sampan.engine.definitions.containers import describe_mount
from sampan.engine.definitions.model import JobDefinition
from sampan.engine.jobs.store import JobStore
from sampan.engine.volumes import Volumes, make_volume_view
from sampan.errors import Unavailable
from sampan.lib.go.gotime import now_ns
from sampan.lib.structs import BaseComponent
from sampan.lib.web.url_secrets import redact_credentials
from sampan.wire.extensions.labels import BACKUP_DUMP, BACKUP_RESTORE_TEST, read_labels
from sampan.wire.recorder.records import Advice

_SCAN_TIMEOUT_S = 10
_DAY_NS = 86400 * 10**9


class UnsavedData(Struct, frozen=True):
    """A volume or host path that the last backup doesn't have, and the containers that use it."""

    name: str
    is_volume: bool
    users: list[str]
    reason: str
    is_excluded: bool  # on purpose
    is_new: bool = False  # no backup has tried to save it


class BackupStatus(Struct, frozen=True):
    """`due_ns` is 0 without a schedule, `running` the kind of the job, `runs` oldest first.

    Unless the last backup `is_known`, `last_good` and `unsaved` say nothing about it.
    """

    has_repository: bool
    due_ns: int
    running: str
    last_good: BackupRun | None
    runs: list[BackupRun]
    unsaved: list[UnsavedData]
    # Whether the results of the last backup are available.
    is_known: bool = True
    repository: str = ""  # without credentials


class BackupCoverage(BaseComponent, kw_only=True):
    results: BackupResults
    volumes: Volumes
    jobs: JobStore
    describe_server: Callable[[], ServerSetup] = ServerSetup

    async def describe_data(self) -> EngineData:
        """Return the volumes, the users of data (containers and jobs), and the server's setup.

        Omits the objects of a restore test.
        """
        volumes = await self.results.workers.run(self.volumes.store.list)
        containers = self.results.registry.list_all()
        data_users = self.results.claims.users
        users = [
            _add_data_paths(_describe_user(user), await data_users.list_mounts(user))
            for user in containers
            if user.kind.is_data_backed_up
        ]
        jobs = [
            JobDefinition(Name=f"job {stored_job.job.name}", Spec=stored_job.job.spec)
            for stored_job in await self.results.workers.run(self.jobs.load)
            if stored_job.job.spec
        ]
        return EngineData(
            str(self.results.directory.parent),
            [
                make_volume_view(volume)
                for volume in volumes
                if BACKUP_RESTORE_TEST not in volume.labels
            ],
            users + [await self._describe_job(job) for job in jobs],
            str(self.results.paths.exec_root),
            self.describe_server(),
        )

    async def _describe_job(self, job: JobDefinition) -> DataUser:
        """Return the job as a data user that hasn't run, with its mounts' resolved paths."""
        mounts = list_job_mounts(job)
        uses = []
        for mount in mounts:
            location = await self.results.claims.users.resolve_source(
                volume=mount.Name, path=mount.Source
            )
            if location:
                uses.append(ResolvedDataMount(location, mount.Destination, mount.RW))
        user = DataUser(job.Name, read_labels(job.request.Labels), mounts, has_run=False)
        return _add_data_paths(user, uses)

    async def list_advice(self) -> list[Advice]:
        """Return the advice that `status` shows about backups; [] without a repository.

        It covers ignored dump labels, emptied sources, missing Compose files and paths that are no
        longer saved, but not unsaved data.
        """
        if not (await self.results.read_settings()).repository:
            return []
        engine = await self.describe_data()
        advice = list(map(Advice, explain_ignored_dumps(engine)))
        for name, backup in self.results.state.emptied.items():
            text = f"{explain_emptied(name, backup)}. If that is intended, confirm it"
            advice.append(Advice(text, shlex.join(["sampan", "backup", "--include", name])))
        dropped = dict(self.results.state.dropped)
        compose_files = {file for user in engine.users for file in list_compose_files(user.labels)}
        for path in await self._list_returned(engine, dropped):
            del dropped[path]
        for file in sorted(compose_files & dropped.keys()):
            text = (
                f"{file} no longer exists; backup {dropped.pop(file)} contains it and is "
                "retained. If it has moved, run `sampan compose up -d --force-recreate` in the "
                "new directory. If it isn't needed, exclude it"
            )
            advice.append(Advice(text, shlex.join(["sampan", "backup", "--exclude", file])))
        advice += [
            Advice(f"{text}. To keep backing them up", "sampan backup --include PATH")
            for text in explain_dropped(dropped)
        ]
        return advice

    async def _list_returned(self, engine: EngineData, dropped: Collection[str]) -> set[str]:
        """Return the dropped paths that the next backup will save again, as after `down` and `up`.

        If a disk doesn't respond, returns all of them, because none is known to be missing.
        """
        if not dropped:
            return set()
        try:
            sources = await self._scan_sources(engine, key="the backups' returned sources")
        except Unavailable:
            return set(dropped)
        return {
            source.name
            for source in sources
            if source.name in dropped and not (source.skip_reason or source.error)
        }

    async def _scan_sources(self, engine: EngineData, *, key: str) -> list[DataSource]:
        settings = await self.results.read_settings()
        try:
            return await self.results.workers.run_with_timeout(
                _SCAN_TIMEOUT_S, list_sources, engine, settings, key=key
            )
        except TimeoutError:
            raise Unavailable("a mounted directory isn't responding") from None

    async def describe(self) -> BackupStatus:
        """Return the status.

        Inspects each bind mount's source, but walks no tree. `unsaved` has the excluded sources,
        and those that the last backup, if known, doesn't have. Raises Unavailable if a mounted
        directory doesn't respond.
        """
        settings = await self.results.read_settings()
        state = self.results.state
        engine = await self.describe_data()
        sources = await self._scan_sources(engine, key="the backups' sources")
        is_known = state.is_last_backup_known or not settings.repository
        saved = set(state.saved) if is_known else {source.name for source in sources}
        unsaved = [
            UnsavedData(
                source.name,
                bool(source.volume),
                sorted(source.users),
                source.skip_reason
                or source.error
                or state.unsaved.get(source.name, "no backup has it yet"),
                bool(source.skip_reason),
                is_new=not (source.skip_reason or source.error or source.name in state.unsaved),
            )
            for source in sources
            if source.skip_reason == REASON_EXCLUDED
            or not (source.skip_reason or source.name in saved)
        ]
        return BackupStatus(
            bool(settings.repository),
            state.due_ns,
            state.running,
            state.last_good,
            state.runs,
            unsaved,
            is_known,
            redact_credentials(settings.repository),
        )


def _describe_user(container: Container) -> DataUser:
    """Return the container as a data user, without its resolved paths.

    Sets `exited_long_ago` if it exited over a day ago. Runs of jobs count as ephemeral.
    """
    has_dump = read_labels(container.labels).get(BACKUP_DUMP)
    return DataUser(
        container.display_name,
        container.control_labels,
        list(map(describe_mount, container.mounts)),
        has_run=bool(container.state.started_ns),
        is_ephemeral=container.auto_remove or container.kind is JOB_RUN,
        is_running=container.state.running,
        pid=container.state.pid,
        started_ns=container.state.started_ns,
        exited_long_ago=container.state.status == "exited"
        and container.state.finished_ns + _DAY_NS < now_ns(),
        has_ignored_dump=bool(has_dump) and BACKUP_DUMP not in container.control_labels,
    )


def _add_data_paths(user: DataUser, uses: ResolvedDataMounts) -> DataUser:
    """Return a copy of `user` with the paths that it writes and reads."""
    written = [escape_non_utf8(use.location.path) for use in uses if use.is_writable]
    read = [escape_non_utf8(use.location.path) for use in uses if not use.is_writable]
    return replace(user, written=written, read=read)
