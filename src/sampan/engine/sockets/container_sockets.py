"""The API socket in containers: restricted by a label, and working after a daemon restart.

A container's record keeps the mount as requested. With `org.sampan.socket`, each start checks that
no full socket is reachable in another way, opens a socket for this run, and mounts that socket
instead. So the restriction follows the label through updates, undo, a restore and a reboot.
"""

import logging
from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from sampan.engine.containers.create.host_binds import DEFAULT_PROPAGATION, DOCKER_SOCKETS
from sampan.engine.containers.create.mounts import MountPlan
from sampan.engine.containers.features import ContainerFeature, RunEnvironment
from sampan.engine.containers.record import Container, MountPoint
from sampan.engine.containers.spec.user_namespace import Remapping
from sampan.engine.sockets.exemptions import SocketExemptions
from sampan.engine.sockets.listening import SocketAccess, SocketListeners
from sampan.engine.sockets.reachability import check_unreachable, select_sockets
from sampan.errors import SystemFailed
from sampan.lib.log import fields
from sampan.wire.containers import CreateRequest
from sampan.wire.extensions.labels import CONTAINER, SOCKET, check_labels

log = logging.getLogger(__name__)


class ContainerSockets(ContainerFeature, kw_only=True):
    listeners: SocketListeners
    remapping: Remapping
    exemptions: SocketExemptions

    async def admit(
        self,
        container: Container,
        plans: Sequence[MountPlan],
        warnings: Sequence[str],
        *,
        is_restored: bool,
    ) -> tuple[Container, list[str]]:
        """Check a new container, and return its record and warnings.

        With the label, the bind mount `warnings` are replaced. Raises InvalidArgument if the
        restriction could be bypassed.
        """
        if SOCKET in container.control_labels:  # drop the warning about a substituted socket
            warnings = await self._check_new(container, plans)
        container, bypass_warnings = await self.exemptions.admit(
            container, plans, is_restored=is_restored
        )
        return container, [*warnings, *bypass_warnings]

    async def check_template(self, request: CreateRequest) -> None:
        """Raise SocketBypassRejected if the containers of this request would have a bypass."""
        await self.exemptions.check_template(request)

    async def _check_new(self, container: Container, plans: Sequence[MountPlan]) -> list[str]:
        """Check a new container that has the label; return a warning if it mounts no socket.

        Raises FullSocketReachable.
        """
        devices = [(plan.options or {}).get("device", "") for plan in plans]
        points = [plan.point for plan in plans]
        if await self.workers.run(self._check_mounts, container, points, devices):
            return []
        return [f"label {SOCKET} has no effect: the container doesn't mount /var/run/docker.sock"]

    async def acquire(self, container: Container, run: RunEnvironment) -> RunEnvironment:
        """Open a restricted socket, and return `run` with it mounted instead of the full socket.

        Does nothing without the label, and opens no socket if the container mounts none. First
        repeats the checks of the label, the mounts and the bypasses. Raises InvalidArgument and
        SystemFailed.
        """
        if SOCKET not in container.control_labels:
            return run
        check_labels(container.explicit_labels, CONTAINER)  # older versions accepted any level
        mounted_sockets = await self.workers.run(self._check_mounts, container, run.mounts, ())
        await self.exemptions.check_start(container, run.mounts)
        try:
            source = str(self._open_listener(container)) if mounted_sockets else ""
        except OSError as error:
            raise SystemFailed(error) from error
        mounts = tuple(
            replace(point, source=source, propagation=DEFAULT_PROPAGATION)
            if point in mounted_sockets
            else point
            for point in run.mounts
        )
        return replace(run, mounts=mounts)

    def release(self, container: Container) -> None:
        """Close the container's restricted socket, if it has one."""
        if container.mounts and SOCKET in container.control_labels:
            self.listeners.close(container.id)

    def _check_mounts(
        self, container: Container, points: Sequence[MountPoint], devices: Sequence[str]
    ) -> list[MountPoint]:
        """Return the mounts of the API socket. Blocks.

        Raises FullSocketReachable if another mount or setting leads to a full socket.
        """
        full = [*self.listeners.full_sockets, *map(Path, DOCKER_SOCKETS)]
        sockets = select_sockets(points, full)
        others = [
            point.source for point in points if point.type != "image" and point not in sockets
        ]
        sources = [source for source in (*others, *devices) if source.startswith("/")]
        check_unreachable(container.host, sources, full, self.paths.exec_root)
        return sockets

    def _open_listener(self, container: Container) -> Path:
        """Listen on the container's restricted socket, owned by its root user; return the path.

        An earlier socket is replaced. Raises OSError.
        """
        ids = self.remapping.get_id_map(container)
        access = SocketAccess(container.display_name, container.control_labels[SOCKET])
        return self.listeners.open(container.id, access, uid=ids.root[0] if ids else 0)

    def reopen(self) -> None:
        """Reopen the sockets of containers that ran under the previous daemon.

        Logs errors. Call before those containers are restored.
        """
        for container in self.registry.list_all():
            if container.state.pid and container.mounts and SOCKET in container.control_labels:
                try:
                    self._open_listener(container)
                except OSError as error:
                    log.warning(fields("socket.not_opened", id=container.id, reason=error))

    async def remount_all(self) -> None:
        """Replace the dead sockets in the containers that an earlier daemon has started."""
        for listed in self.registry.list_all():
            for point in listed.mounts:
                if self._may_be_socket(listed, point):
                    container = self.registry.find(listed.id)
                    if container and container.state.pid:
                        await self.workers.run(self._remount, container, point)

    def _may_be_socket(self, container: Container, point: MountPoint) -> bool:
        """Return whether a bind mount may be an engine socket, judging by its path alone.

        With the label, any bind may be. Other mounts may be on an unresponsive disk.
        """
        directory, _, name = point.source.rpartition("/")
        return point.type == "bind" and (
            name in {"docker.sock", *(path.name for path in self.listeners.full_sockets)}
            or directory == str(self.listeners.directory)
            or SOCKET in container.control_labels
        )

    def _remount(self, container: Container, point: MountPoint) -> None:
        """Mount the current socket at `point`, if it is a mount of an engine socket.

        A container with the label gets its restricted socket. Logs errors. Blocks.
        """
        source = Path(point.source)
        full = self.listeners.full_sockets
        if SOCKET in container.control_labels:
            if not select_sockets([point], [*full, *map(Path, DOCKER_SOCKETS)]):
                return
            source = self.listeners.directory / container.id
        elif source.parent != self.listeners.directory and not select_sockets([point], full):
            return
        from sampan.engine.sockets.remount import remount_socket

        try:
            remount_socket(container.state.pid, source, point.destination, rw=point.rw)
        except OSError as error:
            log.warning(fields("socket.not_mounted_again", container=container.name, reason=error))
