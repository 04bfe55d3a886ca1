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

from sampan.backup_worker import server
from sampan.backup_worker.model import BackupIndex, select_outermost
from sampan.backup_worker.output import send
from sampan.backup_worker.parents import UnsafeSymlink, create_parents
from sampan.backup_worker.restoring.files import FileRestorer
from sampan.backup_worker.restoring.progress import RestoreProgress, make_item_name
from sampan.backup_worker.retention import select_backups
from sampan.backup_worker.scanning import scan_tree
from sampan.backup_worker.session import BackupSession, fetch_engine_data
from sampan.backup_worker.staging import fetch_trees
from sampan.engine.backups.model import BackupRequest
from sampan.engine.backups.sources import (
    PROJECT,
    find_bound_directory,
    is_system_path,
    is_within,
    list_job_mounts,
)
from sampan.engine.definitions.model import ContainerDefinition, EngineDefinitions, ResolvedMount
from sampan.engine.definitions.order import sort_for_create, sort_for_start
from sampan.errors import Conflict, InvalidArgument, NotFound
from sampan.rpc.jobs import JobSelector
from sampan.wire.buildkit.common import Empty
from sampan.wire.extensions.labels import COMPOSE_PREFIX

_PREVIOUS_IDS_LABEL = f"{COMPOSE_PREFIX}sampan_former_ids"


def select_project(index: BackupIndex, project: str) -> None:
    """Reduce the index in place to a project's objects and the volumes and networks they use.

    Also drops other projects' trees, the task images and the update hooks. Raises NotFound if the
    backup has no such project.
    """
    definitions = index.definitions

    def is_in_project(labels: dict[str, str] | None) -> bool:
        return (labels or {}).get(PROJECT) == project

    containers = [
        container for container in definitions.Containers if is_in_project(container.Request.Labels)
    ]
    jobs = [
        job
        for job in definitions.Jobs
        if is_in_project(job.Spec.labels) or is_in_project(job.request.Labels)
    ]
    users = {container.Name for container in containers} | {f"job {job.Name}" for job in jobs}
    requests = [container.Request for container in containers] + [job.request for job in jobs]
    networks = {
        name for request in requests for name in request.NetworkingConfig.EndpointsConfig or ()
    }
    mounts = [*(container.Mounts for container in containers), *map(list_job_mounts, jobs)]
    volumes = {mount.Name for container_mounts in mounts for mount in container_mounts}
    volumes |= {volume.Name for volume in definitions.Volumes if is_in_project(volume.Labels)}
    if not (users or volumes):
        labels = [container.Request.Labels or {} for container in definitions.Containers]
        others = sorted(
            {
                container_labels[PROJECT]
                for container_labels in labels
                if container_labels.get(PROJECT)
            }
        )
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
            if network.Name in networks or is_in_project(network.Labels)
        ],
    )
    for group in index.groups:
        trees = [
            *group.trees,
            *(tree.narrow(inner_tree) for tree in group.trees for inner_tree in tree.nested),
        ]
        selected = [
            tree for tree in trees if users & set(tree.users) or (tree.volume or "/") in volumes
        ]
        group.trees = select_outermost(selected)


def restore_swarm(session: BackupSession, index: BackupIndex) -> None:
    """Restore a manager's swarm snapshot and keys into the data root, and print the next steps.

    Removes those trees from `index`. Raises NotFound if the backup has no swarm, and Conflict if
    this engine has swarm state.
    """
    trees = server.pop_engine_trees(index, server.SWARM_COPY)
    if not trees:
        raise NotFound("the backup has no swarm", hint="only a manager's backup has one")
    directory = Path(fetch_engine_data(session.client).data_root, "swarm")
    is_member = session.client.get("/info")["Swarm"]["LocalNodeState"] != "inactive"
    if is_member or (directory / "state.json").exists():
        raise Conflict("this engine is in a swarm, or has the files of one")
    fetched_paths = fetch_trees(session, [(tree, directory) for tree in trees], mounted=())
    names = [tree.engine_file.removeprefix(server.SWARM_COPY) for tree in trees]
    directory.mkdir(0o700, exist_ok=True)
    (directory / "backups").mkdir(0o700, exist_ok=True)
    for name, fetched in sorted(zip(names, fetched_paths, strict=True)):  # state.json comes last
        shutil.move(fetched, directory / name)
    send(
        text="Restored the swarm's last snapshot and keys. If all its managers are lost, restart "
        "the engine and run `sampan swarm init --force-new-cluster --advertise-addr ADDRESS`"
    )


def check_no_unfinished(
    session: BackupSession, index: BackupIndex, backup_id: str, project: str
) -> None:
    """Raise InvalidArgument if this engine made the backup after that of an unfinished restore.

    Such a backup may contain only empty volumes. With `project`, other projects are ignored.
    """
    names = {container.Name for container in index.definitions.Containers}
    names |= {f"job {job.Name}" for job in index.definitions.Jobs}
    data = set(map(make_item_name, index.trees))
    unfinished = set()
    for record in session.read_restores():
        pending = {item.name for item in record.pending}
        if record.backup and (not project or names & record.starts.keys() or data & pending):
            unfinished.add(record.backup)
    if unfinished <= {backup_id}:
        return
    earlier = ""
    for backup in select_backups(session.restic.list_snapshots()):
        if earlier and backup.short_id == backup_id and backup.hostname == session.restic.host:
            raise InvalidArgument(
                f"the restore of backup {earlier} is unfinished, so {backup_id} may be missing its "
                "data",
                hint=f"finish it with --backup {earlier}, or choose --backup {backup_id}",
            )
        if backup.short_id in unfinished:
            earlier = backup.short_id


def _is_expected_to_run(container: ContainerDefinition) -> bool:
    """Return whether the container should run; a `--rm` container may have finished unseen."""
    return container.Running and not container.Request.HostConfig.AutoRemove


class EngineRestorer:
    """Restores the objects and files of a backup index that are missing from this engine."""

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
        self._definitions = index.definitions
        self._engine = fetch_engine_data(session.client)
        self._progress = progress
        self._files = FileRestorer(session, index, request, progress)

    def restore(self) -> None:
        """Restore what is missing from the engine, and start the containers that were running.

        With `replace`, existing data is replaced too; a saved swarm is only mentioned. Raises
        Conflict if security settings are weaker here, unless `allow_weaker_security`, or if data to
        replace is in use. Failures of single objects are recorded as session problems.
        """
        self._restore_config()
        if not self._request.allow_weaker_security:
            server.check_security_settings(self._index, self._engine)
        if server.pop_engine_trees(self._index, server.SWARM_COPY):
            send(text="The backup also has a swarm, which `sampan restore --swarm` restores")
        groups = [group for group in self._index.groups if group.trees]
        steps = self._session.steps
        steps.total = len(groups) + 2
        targets = self._files.list_pending_targets() if self._request.replace else []
        with self._session.protect_from_prune(volume.Name for volume in self._definitions.Volumes):
            with self._files.claim_paths(targets):  # all at once: no project is replaced in part
                self._progress.plan(self._files.plan_trees(self._index.trees), self._list_starts())
                for group in groups:
                    steps.begin(f"Restoring the files of {group.name}")
                    self._files.restore_trees(group.trees)
            self._restore_objects()

    def _list_starts(self) -> list[str]:
        """Return the containers that should run, and the scheduled jobs that need restoring."""
        containers = filter(_is_expected_to_run, self._definitions.Containers)
        starts = [container.Name for container in containers]
        existing = self._list_existing_jobs()
        unstarted = self._list_unstarted()
        for job in self._definitions.Jobs:
            title = f"job {job.Name}"
            is_scheduled = job.Spec.trigger and job.Spec.trigger.schedule and not job.Paused
            if is_scheduled and (job.Name not in existing or title in unstarted):
                starts.append(title)
        return starts

    def _list_unstarted(self) -> set[str]:
        """Return the containers and jobs that recorded restores have yet to start."""
        return {name for record in self._session.read_restores() for name in record.starts}

    def _restore_config(self) -> None:
        """Restore a saved daemon.json as a copy in the backups' directory.

        Replaces an earlier copy, and removes the tree from the index.
        """
        if trees := server.pop_engine_trees(self._index, server.CONFIG_COPY):
            Path(self._engine.data_root, server.CONFIG_COPY).unlink(missing_ok=True)
            self._files.restore_trees(trees)

    def _restore_objects(self) -> None:
        """Create the missing engine objects, then start containers and jobs.

        Also restores registry logins, the state of automatic updates, symlinks to mount sources,
        domain files and task images. Failures are recorded as session problems.
        """
        session = self._session
        definitions = self._definitions
        session.steps.begin("Creating networks and containers")
        with session.record_errors("the registry logins and the state of automatic updates"):
            session.create_objects(
                EngineDefinitions(Logins=definitions.Logins, Updates=definitions.Updates)
            )
        for volume in definitions.Volumes:
            with session.record_errors(f"volume {volume.Name}"):
                session.create_objects(EngineDefinitions(Volumes=[volume]))
        for network in definitions.Networks:
            with session.record_errors(f"network {network.Name}"):
                session.create_objects(EngineDefinitions(Networks=[network]))
        for name, path in self._index.aliases.items():
            if name != path and self._index.find_tree(path) and os.path.lexists(path):
                # These are the symlinks by which a mount reaches its files. Where one has changed,
                # `_has_data` keeps the container from starting.
                with session.record_errors(name), suppress(UnsafeSymlink):
                    create_parents(self._index.parents, name, create_unrecorded=False)
        with session.record_errors("the domain files"):
            server.copy_site_files(self._index, self._engine.server.domains_dir)
        for image in self._index.task_images:
            with session.record_errors(f"image {image}"):
                session.ensure_image(self._index, image, tagged=True)
        needs_start = {}
        for container in sort_for_create(definitions.Containers):
            with session.record_errors(f"container {container.Name}"):
                needs_start[container.Name] = self._ensure_container(container)
        session.steps.begin("Starting containers and jobs")
        created = [
            container for container in definitions.Containers if container.Name in needs_start
        ]
        for container in sort_for_start([saved for saved in created if saved.Running]):
            with session.record_errors(f"container {container.Name}"):
                if needs_start[container.Name]:
                    self._start(container)
                self._await_health(container)  # an interrupted attempt may have started it
        self._restore_jobs()

    def _ensure_container(self, container: ContainerDefinition) -> bool:
        """Create the container unless it exists; return whether it waits for its first start.

        Loads missing images, and prints the result. An existing container waits only if it never
        started and has the saved image and files: one that Compose has created is left for Compose
        to start, because it has no secrets and configs until then.
        """
        session = self._session
        name = container.Name
        for exported in session.export_definitions([name]).Containers:
            send(text=f"Kept container {name}: it exists")
            existing = {file.Path for file in exported.Files}
            has_files = all(file.Path in existing for file in container.Files)
            return exported.ImageId == container.ImageId and has_files and not exported.StartedNs
        for image in [container.ImageId, *(mount.ImageId for mount in container.Mounts)]:
            session.ensure_image(self._index, image, tagged=True)
        session.create_objects(
            EngineDefinitions(Containers=[self._add_previous_ids_label(container)])
        )
        send(text=f"Restored container {name}")
        return True

    def _add_previous_ids_label(self, container: ContainerDefinition) -> ContainerDefinition:
        """Return the definition with a label for the old IDs of the containers it shares with.

        Compose's config hash includes those IDs, so `up` would otherwise see a changed service.
        Without a config hash, or shared namespaces or volumes, the definition is returned
        unchanged.
        """
        labels = container.Request.Labels or {}
        host = container.Request.HostConfig
        modes = (host.NetworkMode, host.IpcMode, host.PidMode)
        shared = {mode.partition(":")[2] for mode in modes if mode.startswith("container:")}
        shared |= {source.partition(":")[0] for source in host.VolumesFrom or ()}
        saved = {old.Name: old.Id for old in self._definitions.Containers if old.Name in shared}
        if not saved or f"{COMPOSE_PREFIX}config-hash" not in labels:
            return container
        original_ids: dict[str, str] = {}
        with suppress(msgspec.DecodeError):
            original_ids = msgspec.json.decode(
                labels.get(_PREVIOUS_IDS_LABEL, "{}"), type=dict[str, str]
            )
        previous_ids = {
            new.Id: original_ids.get(saved[new.Name], saved[new.Name])
            for new in self._session.export_definitions(saved).Containers
        }
        labels = {**labels, _PREVIOUS_IDS_LABEL: msgspec.json.encode(previous_ids).decode()}
        return replace(container, Request=replace(container.Request, Labels=labels))

    def _start(self, container: ContainerDefinition) -> None:
        """Start the container, and pause it if it was paused.

        Raises Conflict if its data or its site's file is missing.
        """
        session = self._session
        name = container.Name
        if missing := self._find_missing_data(container.Mounts):
            problem = f"not started, since the data of {missing} is missing"
            is_absent = missing.startswith("/") and not os.path.lexists(missing)
            if is_absent and missing not in session.problems:  # otherwise its restore failed
                problem += f" (if it may be empty: mkdir -p {missing}; sampan start {name})"
            raise Conflict(problem)
        directory = self._engine.server.domains_dir
        if missing := server.find_missing_site_file(self._index, container, directory):
            raise Conflict(f"not started, since its site would be served without {missing}")
        session.client.post(f"/containers/{name}/start")
        if container.Paused:
            session.client.post(f"/containers/{name}/pause")

    def _await_health(self, container: ContainerDefinition) -> None:
        """Wait for the container's first health result, if another service depends on that.

        Has no timeout, and also returns if the container is unhealthy, not running or has no check.
        """
        labels = container.Request.Labels or {}
        condition = f",{labels.get(f'{COMPOSE_PREFIX}service')}:service_healthy"
        others = [other.Request.Labels or {} for other in self._definitions.Containers]
        others = [other for other in others if other.get(PROJECT) == labels.get(PROJECT)]
        while any(condition in f",{other.get(f'{COMPOSE_PREFIX}depends_on')}" for other in others):
            state = self._session.read_state(container.Name)
            if state.Status != "running" or not state.Health or state.Health.Status != "starting":
                break
            time.sleep(0.5)

    def _restore_jobs(self) -> None:
        """Create the missing jobs, and load their images.

        A job whose data is missing is recorded as a session problem and paused, until a later
        restore finds the data and resumes it.
        """
        session = self._session
        index = self._index
        existing = self._list_existing_jobs()
        unstarted = self._list_unstarted()
        for job in self._definitions.Jobs:
            title = f"job {job.Name}"
            if job.Name in existing and title not in unstarted:
                continue
            with session.record_errors(title):
                missing = self._find_missing_data(list_job_mounts(job))
                if job.Name not in existing:
                    image = index.job_images.get(job.request.Image, "")
                    session.ensure_image(index, image, tagged=True)
                    restored = replace(job, Paused=True) if missing else job
                    session.create_objects(EngineDefinitions(Jobs=[restored]))
                    send(text=f"Restored {title}")
                elif not (missing or job.Paused):
                    from sampan.client.jobs import call_jobs  # HTTP/2 would slow each job's start

                    call_jobs(session.client, "Resume", JobSelector(job.Name), Empty)
                    send(text=f"Unpaused {title}")
                if missing:
                    raise Conflict(f"paused, since the data of {missing} is missing")

    def _list_existing_jobs(self) -> set[str]:
        """Return the names of this engine's jobs; an empty set if the backup has no jobs."""
        return (
            {job.Name for job in self._session.export_definitions().Jobs}
            if self._definitions.Jobs
            else set()
        )

    def _find_missing_data(self, mounts: list[ResolvedMount]) -> str:
        """Return `volume NAME` or the host path of the first mount whose data is missing, or "".

        A volume's data is missing if its backup or restore had a problem; for paths see
        `_has_data`.
        """
        directories = {
            volume.Name: find_bound_directory(volume.DriverOpts)
            for volume in self._definitions.Volumes
        }
        problems = self._session.problems | self._index.problems
        for mount in mounts:
            if f"volume {mount.Name}" in problems and directories.get(mount.Name, "") == "":
                return f"volume {mount.Name}"
            source = mount.Source if mount.Type == "bind" else directories.get(mount.Name)
            if source and not self._has_data(source):
                return source
        return ""

    def _has_data(self, source: str) -> bool:
        """Return whether a bind mount source has the data that its container needs to start.

        A saved source must be completely restored or kept, and resolve as it did at backup time. A
        source that failed to be saved must have data. Any other source must exist or be a system
        path.
        """
        index = self._index
        has_data_by_path = self._files.has_data_by_path
        path = index.resolve(source)
        real_path = os.path.realpath(source)
        if index.find_tree(path):
            nearest = max(
                (tree_path for tree_path in has_data_by_path if is_within(path, [tree_path])),
                key=len,
                default="",
            )
            is_same = real_path == os.path.realpath(path) and os.path.lexists(real_path)
            return is_same and has_data_by_path.get(nearest, False)
        if path in index.problems:
            return scan_tree(real_path, max_bytes=1).has_data
        return os.path.lexists(real_path) or is_system_path(real_path) or is_system_path(path)
