"""Find bypasses of a container's restricted socket that earlier versions accepted.

A new container with a bypass is rejected. An existing container is exempt (`exemptions.py`),
because its owner depends on it. The bypasses that were always rejected are in `reachability.py`.
"""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec import Struct

from sampan.engine.containers.create.mounts import MountPlan
from sampan.engine.containers.record import Container
from sampan.engine.sockets.reachability import find_exposing_mount, select_sockets
from sampan.errors import InvalidArgument
from sampan.linux.mountinfo import find_mount
from sampan.linux.mounts import list_mounts_below
from sampan.wire.containers import HostSettings
from sampan.wire.extensions.labels import (
    MISPLACED,
    SOCKET,
    list_misspelled_socket_keys,
    read_labels,
)

KIND_SPELLING = "spelling"
KIND_MISPLACED = "place"
KIND_STRAY = "stray"
KIND_PROC = "proc"
KIND_KERNEL = "kernel"
KIND_VOLUMES_FROM = "volumes-from"
KIND_PID = "pid"


class SocketBypass(Struct, frozen=True):
    """One bypass of the label. `kind` is stable when the container is recreated."""

    kind: str
    text: str
    fix: str


class SocketBypassRejected(InvalidArgument):
    def __init__(self, bypass: SocketBypass) -> None:
        super().__init__(bypass.text, hint=bypass.fix)


class BypassCheckInput(Struct, frozen=True, kw_only=True):
    """A container's own labels and mounts, and the containers with which it shares something."""

    labels: Mapping[str, str]
    stray_location: str  # the setting that contains the label by mistake, or ""
    host: HostSettings
    plans: Sequence[MountPlan]
    own_destinations: frozenset[str]  # destinations of the mounts that it didn't inherit
    volumes_from: Sequence[Container] = ()
    pid_owner: Container | None = None


def make_misplaced_bypass(location: str) -> SocketBypass:
    return SocketBypass(
        KIND_MISPLACED,
        f"label {SOCKET} restricts nothing under {location}",
        "move it to the service's own labels",
    )


def make_proc_bypass(source: str) -> SocketBypass:
    return SocketBypass(
        KIND_PROC,
        f"label {SOCKET} can't restrict a container that could reach the full socket through its "
        f"mount of {source}, which shows the host's processes",
        "mount single files such as /proc/meminfo, or remove the label",
    )


def list_bypasses(
    inputs: BypassCheckInput, sockets: Sequence[Path], exec_root: Path
) -> list[SocketBypass]:
    """Return a container's bypasses; `sockets` are the unrestricted sockets. Blocks.

    Misspelled labels always count. With the label, so do /proc mounts and kernel access. Without
    it, so do a misplaced label, and a restricted container's volumes or PID namespace.
    """
    bypasses = [
        SocketBypass(KIND_SPELLING, f'label "{key}" restricts nothing', f"write {SOCKET}=LEVEL")
        for key in list_misspelled_socket_keys(inputs.labels)
    ]
    labels = read_labels(inputs.labels)
    if SOCKET in labels:
        if source := find_proc_mount(inputs.plans):
            bypasses.append(make_proc_bypass(source))
        if setting := find_kernel_access(inputs.host):
            text = (
                f"label {SOCKET} can't restrict a container "
                f"that could become root through {setting}"
            )
            bypasses.append(SocketBypass(KIND_KERNEL, text, "remove that option or the label"))
        return bypasses
    if MISPLACED in labels:
        bypasses.append(make_misplaced_bypass(labels[MISPLACED]))
    if inputs.stray_location and select_sockets([plan.point for plan in inputs.plans], sockets):
        text = f"label {SOCKET} restricts nothing inside {inputs.stray_location}"
        bypasses.append(SocketBypass(KIND_STRAY, text, "make it a label of its own"))
    return [
        *bypasses,
        *_find_inherited_socket(inputs, sockets),
        *_find_shared_processes(inputs, sockets, exec_root),
    ]


def find_proc_mount(plans: Sequence[MountPlan]) -> str:
    """Return a mount's source that is or contains a procfs directory, or "". Blocks.

    /proc/PID/root leads into every container that has no more capabilities than this one.
    """
    for plan in plans:
        if plan.options.get("type") == "proc":
            return "a volume of type proc"
        for source in _list_sources([plan]):
            for path in map(Path, (source, *list_mounts_below(Path(source)))):
                if os.path.isdir(path) and find_mount(path).fstype == "proc":  # noqa: PTH112
                    return source
    return ""


def find_kernel_access(host: HostSettings) -> str:
    """Return the option that exposes kernel parameters or a host disk, or "". Blocks."""
    if host.ReadonlyPaths is not None and "/proc/sys" not in host.ReadonlyPaths:
        return "systempaths=unconfined"  # core_pattern names a program that runs on the host
    for rule in host.DeviceCgroupRules or ():
        if not rule.startswith("c"):
            return f"the device rule '{rule}'"
    for device in host.Devices or ():
        path = Path(device.PathOnHost)
        below = path.glob("**/*") if path.is_relative_to("/dev") else ()
        if any(entry.is_block_device() for entry in (path, *below)):
            return f"--device {path}"
    return ""


def _list_sources(plans: Sequence[MountPlan]) -> list[str]:
    """Return the absolute sources and `device` options of all mounts but image mounts.

    The options cover volumes that don't exist yet.
    """
    sources = []
    for plan in plans:
        if plan.point.type != "image":
            sources += [plan.point.source, plan.options.get("device", "")]
    return [source for source in sources if source.startswith("/")]


def _find_inherited_socket(inputs: BypassCheckInput, sockets: Sequence[Path]) -> list[SocketBypass]:
    """Return a bypass if the only socket of the container is the mount of a restricted one."""
    restricted = [other for other in inputs.volumes_from if SOCKET in other.control_labels]
    if not restricted:
        return []
    mounted = select_sockets([plan.point for plan in inputs.plans], sockets)
    destinations = {point.destination for point in mounted}
    if destinations & inputs.own_destinations:  # the full socket was requested explicitly
        return []
    for other in restricted:
        if destinations & {point.destination for point in other.mounts}:
            level = other.control_labels[SOCKET]
            text = (
                f"the volumes of {other.display_name} include the full socket, not one "
                f"restricted to its level {level}"
            )
            return [SocketBypass(KIND_VOLUMES_FROM, text, f"add the label {SOCKET}={level}")]
    return []


def _find_shared_processes(
    inputs: BypassCheckInput, sockets: Sequence[Path], exec_root: Path
) -> list[SocketBypass]:
    """Return a bypass if a restricted container could reach the full socket through this one."""
    owner = inputs.pid_owner
    if owner is None or SOCKET not in owner.control_labels:
        return []
    sources = _list_sources(inputs.plans)
    source = find_exposing_mount(sources, sockets, exec_root) or find_proc_mount(inputs.plans)
    if not source:
        return []
    text = (
        f"through --pid, the restricted container {owner.display_name} can reach the mount of "
        f"{source}"
    )
    return [SocketBypass(KIND_PID, text, "remove that mount, or --pid")]
