"""Bring back a whole engine or one project: files, images, networks, containers and jobs.

What the engine has already stays as it is, so an interrupted restore is simply run again. A failure
costs only what depends on it: a container whose data is missing is created, but not started.
"""

import os
import time
from contextlib import suppress

from msgspec.structs import replace

from sampan.backup.files import FileRestorer
from sampan.backup.model import BackupIndex, select_outermost
from sampan.backup.output import send
from sampan.backup.parents import LinkRefused, make_parents
from sampan.backup.scanning import scan_tree
from sampan.backup.session import BackupSession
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
from sampan.errors import Conflict, NotFound
from sampan.lib.labels import COMPOSE


def select_project(index: BackupIndex, project: str) -> None:
    """Leave in the index only a project's objects, and the volumes and networks that they use."""
    found = index.definitions

    def is_own(labels: dict[str, str] | None) -> bool:
        return (labels or {}).get(PROJECT) == project

    containers = [one for one in found.Containers if is_own(one.Request.Labels)]
    jobs = [one for one in found.Jobs if is_own(one.Spec.labels) or is_own(one.request.Labels)]
    users = {one.Name for one in containers} | {f"job {one.Name}" for one in jobs}
    requests = [one.Request for one in containers] + [one.request for one in jobs]
    networks = {name for one in requests for name in one.NetworkingConfig.EndpointsConfig or ()}
    mounts = [*(one.Mounts for one in containers), *map(list_job_mounts, jobs)]
    volumes = {mount.Name for each in mounts for mount in each}
    volumes |= {one.Name for one in found.Volumes if is_own(one.Labels)}
    if not (users or volumes):
        raise NotFound(f"the backup has no project {project}")
    index.definitions = replace(
        found,
        Containers=containers,
        Jobs=jobs,
        Updates={kind: rows for kind, rows in found.Updates.items() if kind != "update-hook"},
        Volumes=[one for one in found.Volumes if one.Name in volumes],
        Networks=[one for one in found.Networks if one.Name in networks or is_own(one.Labels)],
    )
    for group in index.groups:
        trees = [*group.trees, *(tree.narrow(one) for tree in group.trees for one in tree.inner)]
        own = [one for one in trees if users & set(one.users) or (one.volume or "/") in volumes]
        group.trees = select_outermost(own)


class EngineRestorer:
    def __init__(self, session: BackupSession, index: BackupIndex, request: BackupRequest) -> None:
        self._session, self._index, self._wanted = session, index, index.definitions
        self._files = FileRestorer(session, index, request)
        if request.replace:
            self._files.check_replaceable()

    def restore(self) -> None:
        """Restore all that the engine lacks, and start the containers that were running."""
        session, wanted = self._session, self._wanted
        groups = [group for group in self._index.groups if group.trees]
        session.steps.total = len(groups) + 2
        for group in groups:
            session.steps.begin(f"Restoring the files of {group.name}")
            self._files.restore_trees(group.trees)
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
                # These are the links by which a mount reaches its files. Where one has changed,
                # `_has_data` keeps the container from starting.
                with session.attempt(name), suppress(LinkRefused):
                    make_parents(self._index.parents, name, any_other=False)
        due = []
        for one in order_to_create(wanted.Containers):
            with session.attempt(f"container {one.Name}"):
                due += [one] if self._create(one) and one.Running else []
        session.steps.begin("Starting containers and jobs")
        for one in order_to_start(due):
            with session.attempt(f"container {one.Name}"):
                self._start(one)
        self._restore_jobs()

    def _create(self, container: ContainerDefinition) -> bool:
        """Create the container unless it exists; return whether it has never run here."""
        session, name = self._session, container.Name
        for found in session.export([name]).Containers:
            send(text=f"Kept container {name}: it exists")
            return found.ImageId == container.ImageId and not found.StartedNs
        for image in [container.ImageId, *(mount.ImageId for mount in container.Mounts)]:
            session.ensure_image(self._index, image, tagged=True)
        session.create(EngineDefinitions(Containers=[container]))
        send(text=f"Restored container {name}")
        return True

    def _start(self, container: ContainerDefinition) -> None:
        """Start the container, and wait for its health if a service depends on that."""
        session, name, labels = self._session, container.Name, container.Request.Labels or {}
        if missing := self._find_missing(container.Mounts):
            raise Conflict(f"not started, since the data of {missing} is missing")
        session.client.post(f"/containers/{name}/start")
        if container.Paused:
            session.client.post(f"/containers/{name}/pause")
        need = f",{labels.get(f'{COMPOSE}service')}:service_healthy"
        others = [one.Request.Labels or {} for one in self._wanted.Containers]
        others = [one for one in others if one.get(PROJECT) == labels.get(PROJECT)]
        while any(need in f",{one.get(f'{COMPOSE}depends_on')}" for one in others):
            state = session.read_state(name)
            if state.Status != "running" or not state.Health or state.Health.Status != "starting":
                break
            time.sleep(0.5)

    def _restore_jobs(self) -> None:
        """Create the jobs; one whose data is missing is paused."""
        session, index = self._session, self._index
        present = {one.Name for one in session.export().Jobs} if self._wanted.Jobs else set()
        for job in (one for one in self._wanted.Jobs if one.Name not in present):
            with session.attempt(f"job {job.Name}"):
                image = index.job_images.get(job.request.Image, "")
                session.ensure_image(index, image, tagged=True)
                missing = self._find_missing(list_job_mounts(job))
                restored = replace(job, Paused=True) if missing else job
                session.create(EngineDefinitions(Jobs=[restored]))
                send(text=f"Restored job {job.Name}")
                if missing:
                    raise Conflict(f"paused, since the data of {missing} is missing")

    def _find_missing(self, mounts: list[ResolvedMount]) -> str:
        """Return the title of the first mount that lacks its data; "" if none does."""
        folders = {one.Name: find_folder(one.DriverOpts) for one in self._wanted.Volumes}
        problems = self._session.problems | self._index.problems
        for mount in mounts:
            if f"volume {mount.Name}" in problems and folders.get(mount.Name, "") == "":
                return f"volume {mount.Name}"
            source = mount.Source if mount.Type == "bind" else folders.get(mount.Name)
            if source and not self._has_data(source):
                return source
        return ""

    def _has_data(self, source: str) -> bool:
        index, verdicts = self._index, self._files.verdicts
        path, here = index.resolve(source), os.path.realpath(source)
        if index.find_tree(path):
            nearest = max((one for one in verdicts if is_within(path, [one])), key=len, default="")
            is_same = here == os.path.realpath(path) and os.path.lexists(here)
            return is_same and verdicts.get(nearest, False)
        if path in index.problems:
            return scan_tree(here, most_bytes=1).has_data
        return os.path.lexists(here) or is_of_system(here) or is_of_system(path)
