"""Decides which containers have a user namespace (`userns-remap`), and who owns their files.

Files on disk have the owners that containers see, with or without the setting, so the decision is
made again at each start. An existing container that cannot have a user namespace (privileged, or in
the host's network or PID namespace) runs without one. New containers of that kind need
`--userns=host`.
"""

from collections.abc import Iterable

from msgspec import Struct

from sampan.engine.containers.record import Container
from sampan.errors import InvalidArgument
from sampan.linux import idmap
from sampan.linux.idmap import IdMap
from sampan.linux.privileges import read_privileges
from sampan.linux.userns import UserNamespace
from sampan.runtime.spec import security_options
from sampan.wire.containers import HostSettings

HOST = "host"


class UserNamespaceConflict(InvalidArgument):
    """The container's settings exclude a user namespace."""


class Remapping(Struct, frozen=True):
    """The `userns-remap` setting.

    All containers share `userns`, which is None if remapping is off. `flat_bind_runtimes` names the
    runtimes that need flat_binds.py.
    """

    userns: UserNamespace | None = None
    flat_bind_runtimes: frozenset[str] = frozenset()

    def get_userns(self, host: HostSettings) -> UserNamespace | None:
        """Return the user namespace that a container with these settings gets at its next start.

        That is None if remapping is off, with `--userns=host`, or if `find_conflict` has a reason.
        """
        if self.userns is None or host.UsernsMode == HOST or find_conflict(host):
            return None
        return self.userns

    def get_id_map(self, container: Container) -> IdMap | None:
        """Return the ID map of the container's current run, or else of its next run."""
        if container.state.pid and not read_privileges().ids:  # else it has the engine's ID map
            try:
                return idmap.read(container.state.pid)
            except OSError:  # the process has just exited
                pass
        userns = self.get_userns(container.host)
        return userns.ids if userns else None

    def list_incompatible(self, containers: Iterable[Container]) -> list[Container]:
        """Return the containers without `--userns=host` that cannot be remapped.

        The list is empty if remapping is off.
        """
        if self.userns is None:
            return []
        return [
            container
            for container in containers
            if container.host.UsernsMode != HOST and find_conflict(container.host)
        ]

    def check(self, host: HostSettings) -> None:
        """Raise UserNamespaceConflict if a new container's settings conflict with remapping.

        Conflicts are those of `find_conflict`, and `writable-cgroups`; `--userns=host` has none.
        """
        if self.userns is None or host.UsernsMode == HOST:
            return
        if reason := find_conflict(host):
            raise UserNamespaceConflict(reason, hint="run it with --userns=host")
        if security_options.is_enabled(host.SecurityOpt, "writable-cgroups"):
            raise UserNamespaceConflict("option WritableCgroups conflicts with user namespaces")


NO_REMAPPING = Remapping()


def find_conflict(host: HostSettings) -> str:
    """Return why a container with these settings can't have a user namespace, or ""."""
    if host.Privileged:
        return (
            "privileged mode is incompatible with user namespaces.  You must run the container in"
            " the host namespace when running privileged mode"
        )
    if host.NetworkMode == HOST:
        return "cannot share the host's network namespace when user namespaces are enabled"
    if host.PidMode == HOST:
        return "cannot share the host PID namespace when user namespaces are enabled"
    return ""
