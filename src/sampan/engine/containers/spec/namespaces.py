"""Chooses a run's namespaces: new ones, the host's, or those of another container.

--pid   host | container:<x>            --uts  host
--ipc   private | shareable | host | none | container:<x>    --cgroupns  host | private

With `userns-remap` all containers but those with `--userns=host` share one user namespace, so that
they can share the other namespaces, which belong to it.
"""

from msgspec import Struct

from sampan.engine.containers.paths import ContainerPaths
from sampan.engine.containers.record import Container
from sampan.engine.containers.registry import ContainerRegistry
from sampan.engine.containers.run.shm import SHAREABLE
from sampan.engine.containers.spec.user_namespace import NO_REMAPPING, Remapping
from sampan.errors import Conflict, Internal
from sampan.lib.structs import BaseComponent
from sampan.linux.idmap import IdMap
from sampan.linux.userns import UserNamespace
from sampan.runtime.spec.spec_builder import HOST_NAMESPACE, PRIVATE_NAMESPACE, SpecNamespaces
from sampan.wire.containers import HostSettings, parse_container_mode

HOST_SHM = "/dev/shm"  # noqa: S108 - the host's, on purpose
NO_SHM = "none"


class NamespaceJoinError(Internal):
    """Another container's namespace can't be joined; a 500 with dockerd's message."""

    def __init__(self, kind: str, reason: str) -> None:
        super().__init__(f"failed to join {kind} namespace: {reason}")


class UserNamespaceMismatch(Conflict):
    def __init__(self, target: Container) -> None:
        super().__init__(
            f"cannot share namespaces of container {target.name}: it is in a different user "
            "namespace",
            hint="use --userns=host for both containers or for neither; if userns-remap was "
            f"changed since {target.name} was started, restart that container",
        )


class RunNamespaces(Struct, frozen=True):
    """A run's namespaces, its /dev/shm and, with a user namespace, its id map."""

    spec: SpecNamespaces
    shm_path: str = ""
    ids: IdMap | None = None


class NamespaceResolver(BaseComponent, kw_only=True):
    registry: ContainerRegistry
    paths: ContainerPaths
    remapping: Remapping = NO_REMAPPING

    def resolve(self, container: Container, netns: str) -> RunNamespaces:
        """Choose the namespaces of a run; `netns` is the network's path, "" for the host's.

        Raises NamespaceJoinError and UserNamespaceMismatch.
        """
        host = container.host
        ipc, shm_path = self._resolve_ipc(container)
        userns = self.remapping.get_userns(host)
        return RunNamespaces(
            SpecNamespaces(
                network=netns or HOST_NAMESPACE,
                pid=self._resolve_pid(host.PidMode),
                ipc=ipc,
                uts=HOST_NAMESPACE if host.UTSMode == "host" else PRIVATE_NAMESPACE,
                cgroup=PRIVATE_NAMESPACE if host.CgroupnsMode == "private" else HOST_NAMESPACE,
                user=self._resolve_user(host, userns) if userns else HOST_NAMESPACE,
            ),
            shm_path,
            userns.ids if userns else None,
        )

    def _resolve_user(self, host: HostSettings, userns: UserNamespace) -> str:
        """Return the user namespace to join: that of a running `container:` target, or `userns`.

        The two may differ if the target has run since an earlier daemon. Raises
        UserNamespaceMismatch if its ID map differs.
        """
        path = userns.path
        for mode in (host.NetworkMode, host.IpcMode, host.PidMode):
            name = parse_container_mode(mode)
            target = self.registry.find(name) if name else None
            if target is not None and target.state.pid:
                if self.remapping.get_id_map(target) != userns.ids:
                    raise UserNamespaceMismatch(target)
                path = f"/proc/{target.state.pid}/ns/user"
        return path

    def _resolve_pid(self, mode: str) -> str:
        """Resolve a PID mode to the host's, a private one, or a container's namespace path.

        Raises NamespaceJoinError if that container is missing or not running.
        """
        if mode == "host":
            return HOST_NAMESPACE
        name = parse_container_mode(mode)
        if name is None:
            return PRIVATE_NAMESPACE
        return f"/proc/{self._get_running(name, 'PID').state.pid}/ns/pid"

    def _get_running(self, name: str, kind: str) -> Container:
        """Return the running container whose `kind` namespace is joined.

        Raises NamespaceJoinError.
        """
        target = self.registry.find(name)
        if target is None:
            raise NamespaceJoinError(kind, f"No such container: {name}")
        if not target.state.pid:
            raise NamespaceJoinError(kind, f"container {target.id} is not running")
        return target

    def _resolve_ipc(self, container: Container) -> tuple[str, str]:
        """Return the container's IPC namespace and the host path of its /dev/shm.

        The path is "" for a private tmpfs, and `NO_SHM` in mode `none`. Raises NamespaceJoinError.
        """
        mode = container.host.IpcMode
        name = parse_container_mode(mode)
        if name is not None:
            return self._join_ipc(self._get_running(name, "IPC"))
        if mode == SHAREABLE:
            return PRIVATE_NAMESPACE, str(self.paths.shm(container.id))
        return {"host": (HOST_NAMESPACE, HOST_SHM), "none": (PRIVATE_NAMESPACE, NO_SHM)}.get(
            mode, (PRIVATE_NAMESPACE, "")
        )

    def _join_ipc(self, target: Container) -> tuple[str, str]:
        """Return the IPC namespace and the /dev/shm path for sharing with `target`.

        A target in `host` or `container:` mode passes on what it uses. Raises NamespaceJoinError if
        any other target is not shareable.
        """
        if target.host.IpcMode == "host" or parse_container_mode(target.host.IpcMode):
            return self._resolve_ipc(target)
        if target.host.IpcMode != SHAREABLE:
            raise NamespaceJoinError(
                "IPC",
                f"container {target.id}: non-shareable IPC "
                "(hint: use IpcMode:shareable for the donor container)",
            )
        return f"/proc/{target.state.pid}/ns/ipc", str(self.paths.shm(target.id))
