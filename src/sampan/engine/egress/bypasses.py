"""Find what would let a container change its firewall rules, or send traffic past them.

Each function blocks, and returns the option with its fix, or "".
"""

from collections.abc import Sequence
from pathlib import Path

from sampan.engine.containers.create.host_binds import DOCKER_SOCKETS
from sampan.engine.containers.create.mounts import MountPlan
from sampan.engine.sockets.bypasses import find_kernel_access, find_proc_mount
from sampan.engine.sockets.reachability import (
    FullSocketReachable,
    check_unreachable,
    select_sockets,
)
from sampan.network.model import HOST
from sampan.runtime.runtimes import Runtimes, uses_host_kernel
from sampan.wire.containers import HostSettings
from sampan.wire.extensions.labels import SOCKET

_FIX = "remove that option or the label"


def find_in_settings(host: HostSettings, runtimes: Runtimes) -> str:
    added = {name.upper().removeprefix("CAP_") for name in host.CapAdd or ()}
    if capabilities := sorted(added & {"NET_ADMIN", "NET_RAW"}):
        return f"{capabilities[0]}: remove the capability or the label"
    if host.NetworkMode == HOST:
        return f"--network host: {_FIX}"
    if not uses_host_kernel(runtimes.get(host.Runtime).path):
        return (
            f"the runtime {host.Runtime or runtimes.default}: use crun or runc, or remove the label"
        )
    if "run.oci.handler" in (host.Annotations or ()):  # crun then starts a virtual machine
        return f"the annotation run.oci.handler: {_FIX}"
    setting = "--privileged" if host.Privileged else find_kernel_access(host)
    return setting and f"{setting}: {_FIX}"


def find_in_mounts(
    host: HostSettings,
    plans: Sequence[MountPlan],
    full_sockets: Sequence[Path],
    exec_root: Path,
    *,
    has_restricted_socket: bool,
) -> str:
    """Find a way to the engine's socket, through which it could start any other container."""
    sockets = [*full_sockets, *map(Path, DOCKER_SOCKETS)]
    points = [plan.point for plan in plans if plan.point.type != "image"]
    mounted_sockets = select_sockets(points, sockets)
    if mounted_sockets and not has_restricted_socket:
        return f"the engine's socket: restrict that with {SOCKET}, or remove the mount or the label"
    sources = [point.source for point in points if point not in mounted_sockets]
    sources += [plan.options.get("device", "") for plan in plans]
    try:
        check_unreachable(
            host, [path for path in sources if path.startswith("/")], sockets, exec_root
        )
    except FullSocketReachable as error:
        return f"{error.route}: {_FIX}"
    source = find_proc_mount(plans)
    return source and f"its mount of {source}: {_FIX}"
