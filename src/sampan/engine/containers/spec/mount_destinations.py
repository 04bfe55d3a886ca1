"""Resolve and check the destinations of mounts, which an image's symlinks can redirect.

The symlinks of the image and of earlier mounts are followed in the runtime's order, without
mounting anything. The runtime then gets the resolved paths, so it mounts where we have checked. It
also needs them for its own safety: crun recognizes a bind mount at /dev only by that name, and
otherwise creates files in the mounted directory, following its symlinks to the host.

Other users of a volume can still change its symlinks before the runtime mounts below it. The
runtime keeps such a mount inside the container.
"""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from sampan.errors import InvalidArgument
from sampan.linux.beneath import follow_links

PathParts = tuple[str, ...]

# The files that lxcfs and similar programs replace. Nothing else in /proc may be covered.
_REPLACEABLE_IN_PROC = frozenset(
    f"/proc/{name}"
    for name in (
        *("cpuinfo", "diskstats", "meminfo", "stat", "swaps", "uptime", "loadavg", "slabinfo"),
        *("sys/kernel/ns_last_pid", "sys/crypto/fips_enabled"),
    )
)


def resolve_destinations(spec: dict[str, Any]) -> None:
    """Replace each mount's destination in a complete OCI spec with its real path. Blocks.

    Raises InvalidArgument for a mount that would cover the root directory or a part of /proc.
    """
    destinations = MountDestinations(Path(spec["root"]["path"]))
    for mount in spec["mounts"]:
        is_bind = mount.get("type") == "bind" or {"bind", "rbind"} & set(mount.get("options", ()))
        source = mount["source"] if is_bind else None
        path = destinations.add(mount["destination"], source)
        if path == "/":
            raise InvalidArgument(
                f'"{mount["destination"]}" cannot be mounted because it is the root directory'
            )
        if (mount.get("type"), path) != ("proc", "/proc"):
            _check_not_in_proc(path, source)
        mount["destination"] = path


def _check_not_in_proc(path: str, source: str | None) -> None:
    """Raise InvalidArgument for a mount that would hide the runtime's masks in /proc.

    As in runc, a procfs at /proc and the files of `_REPLACEABLE_IN_PROC` are allowed.
    """
    if path == "/proc":
        if not (source and Path(source).is_mount() and Path(source, "self/stat").exists()):
            raise InvalidArgument('"/proc" cannot be mounted because it is not of type proc')
    elif path.startswith("/proc/") and path not in _REPLACEABLE_IN_PROC:
        raise InvalidArgument(f'"{path}" cannot be mounted because it is inside /proc')


class MountDestinations:
    """A model of `rootfs` with the mounts added so far."""

    def __init__(self, rootfs: Path) -> None:
        self._sources: dict[PathParts, str | None] = {(): str(rootfs)}

    def add(self, destination: str, source: str | None) -> str:
        """Add a mount, and return its resolved path in the container.

        A `source` of None means an empty file system. Earlier mounts at or below the path are
        covered.
        """
        parts = tuple(
            follow_links(destination, lambda path: _read_link(self._sources, tuple(path)))
        )
        covered = [earlier for earlier in self._sources if earlier[: len(parts)] == parts]
        for earlier in covered:
            del self._sources[earlier]
        self._sources[parts] = source
        return "/" + "/".join(parts)


def _read_link(sources: Mapping[PathParts, str | None], parts: PathParts) -> str | None:
    """Return the target of the symlink at `parts`; None for other files and mount points."""
    if parts in sources:
        return None
    prefix_length = next(
        length for length in range(len(parts), -1, -1) if parts[:length] in sources
    )
    source = sources[parts[:prefix_length]]
    if source is None:
        return None
    try:
        return os.readlink("/".join([source, *parts[prefix_length:]]))  # noqa: PTH115 - no Path needed
    except OSError:  # not a symlink, or missing
        return None
