"""Restore a whole engine or one project: files, images, networks, containers and jobs.

Existing objects are left unchanged, so a restore can be resumed or repeated. A failure
affects only what depends on it: a container whose data is missing is created, but not started.
"""

import os
import shutil
import time
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from sampan.backup import server
from sampan.backup.model import BackupIndex, select_outermost
from sampan.backup.output import send
from sampan.backup.parents import LinkRefused, make_parents
from sampan.backup.restoring.files import FileRestorer
from sampan.backup.restoring.progress import RestoreProgress, name_item
from sampan.backup.retention import select_backups
from sampan.backup.scanning import scan_tree
from sampan.backup.session import BackupSession, locate_data
from sampan.backup.staging import fetch_trees
from sampan.engine.backups.model import BackupRequest
from sampan.engine.backups.sources import (
    PROJECT,
    find_folder,
    is_of_system,
    is_within,
    list_job_mounts,
)
from sampan.engine.definitions.model import ContainerDefinition, EngineDefinitions, ResolvedMount
from sampan.engine.definitions.order import order_to_create, order_to_start
from sampan.errors import Conflict, InvalidArgument, NotFound
from sampan.lib.labels import COMPOSE
from sampan.rpc.jobs import JobChoice
from sampan.wire.buildkit.common import Empty

_FORMER_IDS = f"{COMPOSE}sampan_former_ids"


def select_project(index: BackupIndex, project: str) -> None:
    """Reduce the index in place to a project's objects and the volumes and networks they use.

    Raises NotFound if the backup has no such project.
    """
    definitions = index.definitions

    def is_own(labels: dict[str, str] | None) -> bool:
        return (labels or {}).get(PROJECT) == project

    containers = [
        container for container in definitions.Containers if is_own(container.Request.Labels)
    ]
    jobs = [
        job for job in definitions.Jobs if is_own(job.Spec.labels) or is_own(job.request.Labels)
    ]
    users = {container.Name for container in containers} | {f"job {job.Name}" for job in jobs}
    requests = [container.Request for container in containers] + [job.request for job in jobs]
    networks = {
        name for request in requests for name in request.NetworkingConfig.EndpointsConfig or ()
    }
    mounts = [*(container.Mounts for container in containers), *map(list_job_mounts, jobs)]
    volumes = {mount.Name for container_mounts in mounts for mount in container_mounts}
    volumes |= {volume.Name for volume in definitions.Volumes if is_own(volume.Labels)}
    if not (users or volumes):
        labels = [container.Request.Labels or {} for container in definitions.Containers]
        others = sorted({own[PROJECT] for own in labels if own.get(PROJECT)})
        hint = f"it has {', '.join(others)}" if others else ""
        raise NotFound(f"the backup has no project {project}", hint=hint)
    index.task_images = []
    index.definitions = replace(
        definitions,
        Containers=containers,
        Jobs=jobs,
        Updates={kind: rows for kind, rows in definitions.Updates.items() if kind != "update-hook"},
        Volumes=[volume for volume in definitions.Volumes if volume.Name in volumes],
        Networks=[
            network
            for network in definitions.Networks
            if network.Name in networks or is_own(network.Labels)
        ],
    )
    for group in index.groups:
        trees = [
            *group.trees,
            *(tree.narrow(inner_tree) for tree in group.trees for inner_tree in tree.inner),
        ]
        kept = [
            tree for tree in trees if users & set(tree.users) or (tree.volume or "/") in volumes
        ]
        group.trees = select_outermost(kept)


def restore_swarm(session: BackupSession, index: BackupIndex) -> None:
    """Restore a manager's swarm snapshot and keys into the data root.

    Raises NotFound if the backup has no swarm, and Conflict if this engine has swarm state.
    """
    trees = server.take_trees(index, server.SWARM_COPY)
    if not trees:
        raise NotFound("the backup has no swarm", hint="only a manager's backup has one")
    folder = Path(locate_data(session.client).data_root, "swarm")
    is_member = session.client.get("/info")["Swarm"]["LocalNodeState"] != "inactive"
    if is_member or (folder / "state.json").exists():
        raise Conflict("this engine is in a swarm, or has the files of one")
    places = fetch_trees(session, [(tree, folder) for tree in trees], reached=())
    names = [tree.engine_file.removeprefix(server.SWARM_COPY) for tree in trees]
    folder.mkdir(0o700, exist_ok=True)
    (folder / "backups").mkdir(0o700, exist_ok=True)
    for name, place in sorted(zip(names, places, strict=True)):  # state.json comes last
        shutil.move(place, folder / name)
    send(
        text="Restored the swarm's last snapshot and keys. If all its managers are lost, restart "
        "the engine and run `sampan swarm init --force-new-cluster --advertise-addr ADDRESS`"
    )


def check_no_unfinished(
    session: BackupSession, index: BackupIndex, chosen: str, project: str
) -> None:
    """Raise InvalidArgument if this engine made the backup after that of an unfinished restore.

    Such a backup may contain only empty volumes. With `project`, other projects are ignored.
    """
    names = {container.Name for container in index.definitions.Containers}
    names |= {f"job {job.Name}" for job in index.definitions.Jobs}
    data = set(map(name_item, index.trees))
    unfinished = set()
    for record in session.read_restores():
        pending = {item.name for item in record.pending}
        if record.backup and (not project or names & record.starts.keys() or data & pending):
            unfinished.add(record.backup)
    if unfinished <= {chosen}:
        return
    earlier = ""
    for backup in select_backups(session.restic.list_snapshots()):
        if earlier and backup.short_id == chosen and backup.hostname == session.restic.host:
            raise InvalidArgument(
                f"the restore of backup {earlier} is unfinished, so {chosen} may be missing its "
                "data",
                hint=f"finish it with --backup {earlier}, or choose --backup {chosen}",
            )
        if backup.short_id in unfinished:
            earlier = backup.short_id


def _is_expected_to_run(container: ContainerDefinition) -> bool:
    """Return whether the container should run; a `--rm` container may have finished unseen."""
    return container.Running and not container.Request.HostConfig.AutoRemove


class EngineRestorer:
    def __init__(
        self,
        session: BackupSession,
        index: BackupIndex,
        request: BackupRequest,
        progress: RestoreProgress,
    ) -> None:
        self._session = session
        self._index = index
        self._request = request
        self._wanted = index.definitions
        self._engine = locate_data(session.client)
        self._progress = progress
        self._files = FileRestorer(session, index, request, progress)

    def restore(self) -> None:
        """Restore everything that is missing from the engine, and start the containers that were
        running.

        Raises Conflict if security settings are weaker here, or if data to replace is in use.
        Failures of single objects are recorded as session problems.
        """
        self._restore_config()
        if not self._request.unguarded:
            server.check_guards(self._index, self._engine)
        if server.take_trees(self._index, server.SWARM_COPY):
            send(text="The backup also has a swarm, which `sampan restore --swarm` restores")
        groups = [group for group in self._index.groups if group.trees]
        steps = self._session.steps
        steps.total = len(groups) + 2
        places = self._files.list_places() if self._request.replace else []
        with self._session.keeping(volume.Name for volume in self._wanted.Volumes):
            with self._files.be_alone(places):  # all at once: no project is replaced in part
                self._progress.plan(self._files.plan_trees(self._index.trees), self._list_starts())
                for group in groups:
                    steps.begin(f"Restoring the files of {group.name}")
                    self._files.restore_trees(group.trees)
            self._restore_objects()

    def _list_starts(self) -> list[str]:
        """Return the containers that should run, and the scheduled jobs that need restoring."""
        containers = filter(_is_expected_to_run, self._wanted.Containers)
        starts = [container.Name for container in containers]
        present = self._list_present_jobs()
        unstarted = self._list_unstarted()
        for job in self._wanted.Jobs:
            title = f"job {job.Name}"
            is_scheduled = job.Spec.trigger and job.Spec.trigger.schedule and not job.Paused
            if is_scheduled and (job.Name not in present or title in unstarted):
                starts.append(title)
        return starts

    def _list_unstarted(self) -> set[str]:
        """Return the containers and jobs that recorded restores have yet to start."""
        return {name for record in self._session.read_restores() for name in record.starts}

    def _restore_config(self) -> None:
        """Restore daemon.json as a copy in the backups' directory."""
        if trees := server.take_trees(self._index, server.CONFIG_COPY):
            Path(self._engine.data_root, server.CONFIG_COPY).unlink(missing_ok=True)
            self._files.restore_trees(trees)

    def _restore_objects(self) -> None:
        """Create the missing engine objects, then start containers and jobs.

        Failures are recorded as session problems.
        """
        session = self._session
        wanted = self._wanted
        session.steps.begin("Creating networks and containers")
        with session.attempt("the registry logins and the state of automatic updates"):
            session.create(EngineDefinitions(Logins=wanted.Logins, Updates=wanted.Updates))
        for volume in wanted.Volumes:
            with session.attempt(f"volume {volume.Name}"):
                session.create(EngineDefinitions(Volumes=[volume]))
        for network in wanted.Networks:
            with session.attempt(f"network {network.Name}"):
                session.create(EngineDefinitions(Networks=[network]))
        for name, path in self._index.aliases.items():
            if name != path and self._index.find_tree(path) and os.path.lexists(path):
                # These are the symlinks by which a mount reaches its files. Where one has changed,
                # `_has_data` keeps the container from starting.
                with session.attempt(name), suppress(LinkRefused):
                    make_parents(self._index.parents, name, any_other=False)
        with session.attempt("the domain files"):
            server.adopt_site_files(self._index, self._engine.server.domains_folder)
        for image in self._index.task_images:
            with session.attempt(f"image {image}"):
                session.ensure_image(self._index, image, tagged=True)
        is_new = {}
        for container in order_to_create(wanted.Containers):
            with session.attempt(f"container {container.Name}"):
                is_new[container.Name] = self._create(container)
        session.steps.begin("Starting containers and jobs")
        created = [container for container in wanted.Containers if container.Name in is_new]
        for container in order_to_start([saved for saved in created if saved.Running]):
            with session.attempt(f"container {container.Name}"):
                if is_new[container.Name]:
                    self._start(container)
                self._await_health(container)  # an interrupted attempt may have started it
        self._restore_jobs()

    def _create(self, container: ContainerDefinition) -> bool:
        """Create the container unless it exists; return whether it waits for its first start.

        Loads missing images. A container that Compose has created is left for Compose to start,
        because it has no secrets and configs until then.
        """
        session = self._session
        name = container.Name
        for exported in session.export([name]).Containers:
            send(text=f"Kept container {name}: it exists")
            present = {file.Path for file in exported.Files}
            has_files = all(file.Path in present for file in container.Files)
            return exported.ImageId == container.ImageId and has_files and not exported.StartedNs
        for image in [container.ImageId, *(mount.ImageId for mount in container.Mounts)]:
            session.ensure_image(self._index, image, tagged=True)
        session.create(EngineDefinitions(Containers=[self._note_former_ids(container)]))
        send(text=f"Restored container {name}")
        return True

    def _note_former_ids(self, container: ContainerDefinition) -> ContainerDefinition:
        """Return the definition with a label for the old IDs of the containers it shares with.

        Compose's config hash includes those IDs, so `up` would otherwise see a changed service.
        """
        labels = container.Request.Labels or {}
        host = container.Request.HostConfig
        modes = (host.NetworkMode, host.IpcMode, host.PidMode)
        shared = {mode.partition(":")[2] for mode in modes if mode.startswith("container:")}
        shared |= {source.partition(":")[0] for source in host.VolumesFrom or ()}
        saved = {old.Name: old.Id for old in self._wanted.Containers if old.Name in shared}
        if not saved or f"{COMPOSE}config-hash" not in labels:
            return container
        earlier: dict[str, str] = {}
        with suppress(msgspec.DecodeError):
            earlier = msgspec.json.decode(labels.get(_FORMER_IDS, "{}"), type=dict[str, str])
        former = {
            new.Id: earlier.get(saved[new.Name], saved[new.Name])
            for new in self._session.export(saved).Containers
        }
        labels = {**labels, _FORMER_IDS: msgspec.json.encode(former).decode()}
        return replace(container, Request=replace(container.Request, Labels=labels))

    def _start(self, container: ContainerDefinition) -> None:
        """Start the container, and pause it if it was paused.

        Raises Conflict if its data or its site's file is missing.
        """
        session = self._session
        name = container.Name
        if missing := self._find_missing(container.Mounts):
            problem = f"not started, since the data of {missing} is missing"
            is_absent = missing.startswith("/") and not os.path.lexists(missing)
            if is_absent and missing not in session.problems:  # otherwise its restore failed
                problem += f" (if it may be empty: mkdir -p {missing}; sampan start {name})"
            raise Conflict(problem)
        folder = self._engine.server.domains_folder
        if missing := server.find_missing_site_file(self._index, container, folder):
            raise Conflict(f"not started, since its site would be served without {missing}")
        session.client.post(f"/containers/{name}/start")
        if container.Paused:
            session.client.post(f"/containers/{name}/pause")

    def _await_health(self, container: ContainerDefinition) -> None:
        """Wait for the container's first health result, if another service depends on that."""
        labels = container.Request.Labels or {}
        need = f",{labels.get(f'{COMPOSE}service')}:service_healthy"
        others = [other.Request.Labels or {} for other in self._wanted.Containers]
        others = [other for other in others if other.get(PROJECT) == labels.get(PROJECT)]
        while any(need in f",{other.get(f'{COMPOSE}depends_on')}" for other in others):
            state = self._session.read_state(container.Name)
            if state.Status != "running" or not state.Health or state.Health.Status != "starting":
                break
            time.sleep(0.5)

    def _restore_jobs(self) -> None:
        """Create the jobs. A job whose data is missing is paused until a restore finds the data."""
        session = self._session
        index = self._index
        present = self._list_present_jobs()
        unstarted = self._list_unstarted()
        for job in self._wanted.Jobs:
            title = f"job {job.Name}"
            if job.Name in present and title not in unstarted:
                continue
            with session.attempt(title):
                missing = self._find_missing(list_job_mounts(job))
                if job.Name not in present:
                    image = index.job_images.get(job.request.Image, "")
                    session.ensure_image(index, image, tagged=True)
                    restored = replace(job, Paused=True) if missing else job
                    session.create(EngineDefinitions(Jobs=[restored]))
                    send(text=f"Restored {title}")
                elif not (missing or job.Paused):
                    from sampan.client.jobs import call_jobs  # HTTP/2 would slow each job's start

                    call_jobs(session.client, "Resume", JobChoice(job.Name), Empty)
                    send(text=f"Unpaused {title}")
                if missing:
                    raise Conflict(f"paused, since the data of {missing} is missing")

    def _list_present_jobs(self) -> set[str]:
        return {job.Name for job in self._session.export().Jobs} if self._wanted.Jobs else set()

    def _find_missing(self, mounts: list[ResolvedMount]) -> str:
        """Return the title of the first mount whose data is missing, or ""."""
        folders = {volume.Name: find_folder(volume.DriverOpts) for volume in self._wanted.Volumes}
        problems = self._session.problems | self._index.problems
        for mount in mounts:
            if f"volume {mount.Name}" in problems and folders.get(mount.Name, "") == "":
                return f"volume {mount.Name}"
            source = mount.Source if mount.Type == "bind" else folders.get(mount.Name)
            if source and not self._has_data(source):
                return source
        return ""

    def _has_data(self, source: str) -> bool:
        """Return whether a bind mount source has the data that its container needs to start."""
        index = self._index
        verdicts = self._files.verdicts
        path = index.resolve(source)
        here = os.path.realpath(source)
        if index.find_tree(path):
            nearest = max(
                (judged_path for judged_path in verdicts if is_within(path, [judged_path])),
                key=len,
                default="",
            )
            is_same = here == os.path.realpath(path) and os.path.lexists(here)
            return is_same and verdicts.get(nearest, False)
        if path in index.problems:
            return scan_tree(here, most_bytes=1).has_data
        return os.path.lexists(here) or is_of_system(here) or is_of_system(path)
