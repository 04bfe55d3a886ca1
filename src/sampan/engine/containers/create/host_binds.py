"""Bind mounts of the engine's API socket and data directory.

Portainer and Traefik mount /var/run/docker.sock, and log shippers mount the container log
directory. Without dockerd, `-v` would create a useless empty directory there, which would later
obstruct dockerd. The container gets this engine's socket or directory instead.

If a container sees the engine's mounts, unmounts must propagate to it (rslave). A private copy
would retain the files of removed containers.
"""

from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.containers.create.mounts import NoBindSource
from sampan.engine.containers.record import MountPoint
from sampan.errors import InvalidArgument
from sampan.linux.mountinfo import find_mount

DOCKER_SOCKETS = frozenset({"/var/run/docker.sock", "/run/docker.sock"})
DOCKER_DATA = Path("/var/lib/docker")
_COMPATIBLE_SUBDIRS = ("containers", "volumes")  # subdirectories with the same layout as ours
DEFAULT_PROPAGATION = "rprivate"  # for sources outside the engine's directories


class PropagationRequired(InvalidArgument):
    def __init__(self, root: Path, point: MountPoint) -> None:
        super().__init__(
            'invalid mount config: must use either propagation mode "rslave" or "rshared" when '
            f'mount source is within the daemon root, daemon root: "{root}", '
            f'bind mount source: "{point.source}", propagation: "{point.propagation}"'
        )


class HostBinds(Struct, frozen=True, kw_only=True):
    """Resolves bind mount sources. `socket` is None if the engine listens only on TCP."""

    data_root: Path
    exec_root: Path
    socket: Path | None

    def resolve(self, point: MountPoint) -> tuple[MountPoint, str]:
        """Return the mount with its final source and propagation, and a warning or "".

        Only bind mounts change. A missing dockerd path is replaced by this engine's equivalent,
        with a warning. Blocks. Raises NoBindSource, PropagationRequired.
        """
        if point.type != "bind":
            return point, ""
        warning = ""
        if not Path(point.source).exists() and (equivalent := self._find_equivalent(point.source)):
            warning = (
                f"{point.source} does not exist on this host: the container gets this engine's "
                f"equivalent, {equivalent}"
            )
            requested = point.source if point.source in DOCKER_SOCKETS else ""  # for audits
            point = replace(
                point, source=str(equivalent), requested_source=requested, create_source=False
            )
        return replace(point, propagation=self._choose_propagation(point)), warning

    def _find_equivalent(self, source: str) -> Path | None:
        """Return this engine's equivalent of a dockerd path, or None.

        The Docker socket has one, and so do paths below dockerd's `containers` and `volumes` that
        exist in our data root. Raises NoBindSource for the socket if this engine has none.
        """
        if source in DOCKER_SOCKETS:
            if self.socket is None:
                raise NoBindSource(source)
            return self.socket
        for name in _COMPATIBLE_SUBDIRS:
            if Path(source).is_relative_to(DOCKER_DATA / name):
                equivalent = self.data_root / Path(source).relative_to(DOCKER_DATA)
                return equivalent if equivalent.exists() else None
        return None

    def _choose_propagation(self, point: MountPoint) -> str:
        """Return the requested propagation, or the default.

        The default is rslave if the source overlaps the data or exec root and is on a shared or
        slave mount, and otherwise rprivate. Raises PropagationRequired if private propagation is
        requested for a source that overlaps the data root.
        """
        source = Path(point.source)
        propagates = point.propagation.removeprefix("r") in {"slave", "shared"}
        if point.propagation and not propagates and _paths_overlap(source, self.data_root):
            raise PropagationRequired(self.data_root, point)
        if point.propagation:
            return point.propagation
        if not (_paths_overlap(source, self.data_root) or _paths_overlap(source, self.exec_root)):
            return DEFAULT_PROPAGATION
        mount = find_mount(source)
        return "rslave" if mount.shared or mount.slave else DEFAULT_PROPAGATION


def _paths_overlap(path: Path, other: Path) -> bool:
    """Return whether the paths are equal or one lies below the other."""
    return path.is_relative_to(other) or other.is_relative_to(path)
