"""Apply the edits of CDI devices to a container's OCI specification."""

import os
import stat
from collections.abc import Container, Sequence
from pathlib import PurePosixPath
from typing import Any

import msgspec

from sampan.errors import Internal
from sampan.runtime.cdi.files import CdiEdits, CdiMount, CdiNode

_NODE_TYPES = {stat.S_IFBLK: "b", stat.S_IFCHR: "c", stat.S_IFIFO: "p"}


def apply_edits(
    spec: dict[str, Any],
    edits: Sequence[CdiEdits],
    *,
    mount_destinations: Container[str],
    bind_nodes: bool,
) -> None:
    """Apply CDI edits to `spec` in place. Blocks. Raises Internal for a bad device node.

    Their environment variables override the container's. The container's own mounts, at
    `mount_destinations`, take precedence over those of devices. Set `bind_nodes` if the runtime
    can't create device nodes, as in a user namespace.
    """
    process = spec["process"]
    linux = spec["linux"]
    env = [*process["env"], *(entry for edit in edits for entry in edit.env)]
    process["env"] = list({entry.partition("=")[0]: entry for entry in env}.values())
    mounts: list[CdiMount] = []
    for edit in edits:
        for node in edit.device_nodes:
            mounts += _add_node(spec, node, bind_nodes=bind_nodes)
        for interface in edit.net_devices:
            net_devices = linux.setdefault("netDevices", {})
            net_devices[interface.host_interface_name] = {"name": interface.name}
        mounts += edit.mounts
        for hook in map(msgspec.to_builtins, edit.hooks):
            spec.setdefault("hooks", {}).setdefault(hook.pop("hookName"), []).append(hook)
        if edit.intel_rdt:
            linux["intelRdt"] = msgspec.to_builtins(edit.intel_rdt)
        groups = process["user"]["additionalGids"]
        groups += [gid for gid in edit.additional_gids if gid and gid not in groups]
    _add_mounts(spec, [mount for mount in mounts if mount.container_path not in mount_destinations])


def _add_node(spec: dict[str, Any], node: CdiNode, *, bind_nodes: bool) -> list[CdiMount]:
    """Add a device node and its cgroup rule; return any bind mount that replaces the node.

    An existing device at that path is removed, and the owner defaults to the process's user. FIFOs
    and permissions "none" get no rule. A mount is returned only with `bind_nodes` and a different
    host path.
    """
    linux = spec["linux"]
    user = spec["process"]["user"]
    source = node.host_path or node.path
    device = _describe_node(node, source)
    if device["type"] != "p" and node.permissions != "none":
        rule = {"type": device["type"], "major": device["major"], "minor": device["minor"]}
        linux["resources"]["devices"].append(
            {"allow": True, **rule, "access": node.permissions or "rwm"}
        )
    linux["devices"] = [existing for existing in linux["devices"] if existing["path"] != node.path]
    if bind_nodes and source != node.path:  # the runtime would bind the host's `path`
        return [CdiMount(source, node.path, "bind", ["bind", "nosuid", "noexec"])]
    device["uid"] = user["uid"] if node.uid is None else node.uid
    device["gid"] = user["gid"] if node.gid is None else node.gid
    linux["devices"].append(device)
    return []


def _describe_node(node: CdiNode, source: str) -> dict[str, Any]:
    """Return a device node in OCI form, reading missing fields from `source`.

    Raises Internal if fields are missing and `source` is not a matching device node.
    """
    kind = node.type.replace("u", "c")
    major = node.major
    minor = node.minor
    mode = 0o666
    is_complete = kind == "p" or bool(kind and major)
    try:
        file_stat = os.lstat(source)
    except OSError as error:
        if not is_complete:
            raise Internal(f"CDI device injection failed: {source}: {error.strerror}") from error
    else:
        actual = _NODE_TYPES.get(stat.S_IFMT(file_stat.st_mode), "")
        if not is_complete:
            if not actual or kind not in {"", actual}:
                raise Internal(f"CDI device injection failed: {source}: not such a device node")
            kind = actual
            major = os.major(file_stat.st_rdev)
            minor = os.minor(file_stat.st_rdev)
        mode = file_stat.st_mode if actual else mode
    mode = stat.S_IMODE(mode if node.file_mode is None else node.file_mode)
    return {"path": node.path, "type": kind, "major": major, "minor": minor, "fileMode": mode}


def _add_mounts(spec: dict[str, Any], mounts: Sequence[CdiMount]) -> None:
    """Add mounts to `spec`, replacing those with the same destination; sort by depth."""
    for mount in mounts:
        is_bind = not {"bind", "rbind"}.isdisjoint(mount.options)
        added = {
            "destination": mount.container_path,
            "type": mount.type or ("bind" if is_bind else "none"),
            "source": mount.host_path,
            "options": mount.options,
        }
        others = [
            existing
            for existing in spec["mounts"]
            if existing["destination"] != mount.container_path
        ]
        spec["mounts"] = [*others, added]
    spec["mounts"].sort(key=lambda mount: len(PurePosixPath(mount["destination"]).parts))
