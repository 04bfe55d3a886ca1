"""Adapt a runtime specification to an engine that is root of a user namespace only. Pure.

linux/privileges.py describes what the kernel forbids there.
"""

from collections.abc import Iterable
from typing import Any

from sampan.errors import InvalidArgument
from sampan.linux.privileges import Privileges
from sampan.runtime.spec.devices import Device

# File systems that only a namespace's owner may mount, with OCI's and our name of that namespace.
_NAMESPACED_FILESYSTEMS = {
    "sysfs": ("network", "net"),
    "proc": ("pid", "pid"),
    "mqueue": ("ipc", "ipc"),
}


def confine_to_user_namespace(
    spec: dict[str, Any], privileges: Privileges, devices: Iterable[Device]
) -> None:
    """Modify `spec` in place to request only what the engine's user namespace permits.

    Drops the device rules and, without cgroups, the cgroup path. Turns the sysctl
    `kernel.domainname` into `domainname`. Binds the host's proc and sysfs, and omits mqueue, if the
    container shares a namespace that the engine does not own. Renamed devices become bind mounts.
    Raises InvalidArgument for a user or group that is not mapped there.
    """
    linux = spec["linux"]
    user = spec["process"]["user"]
    for gid in (user["gid"], *user["additionalGids"]):
        if privileges.ids and not privileges.ids.is_mapped(user["uid"], gid):
            raise InvalidArgument(
                f"the user {user['uid']}:{gid} is outside the ID range of the engine's user "
                "namespace"
            )
    if name := linux.get("sysctl", {}).pop("kernel.domainname", ""):  # only host root may set it
        spec["domainname"] = name
    linux["resources"]["devices"] = []  # the nodes' own permissions decide
    if not privileges.has_cgroups:
        del linux["cgroupsPath"]
    new_namespaces = {namespace["type"] for namespace in linux["namespaces"]}
    for fstype, (kind, name) in _NAMESPACED_FILESYSTEMS.items():
        if kind not in new_namespaces and name in privileges.foreign_namespaces:
            spec["mounts"] = _use_host_mount(spec["mounts"], fstype)
    # Runtimes can't create device nodes either: they bind-mount the host's, but look for it under
    # the container path. So bind renamed devices explicitly.
    renamed = {device.path: device.source for device in devices if device.source}
    linux["devices"] = [node for node in linux["devices"] if node["path"] not in renamed]
    spec["mounts"] += [_make_bind_mount(source, path, ["bind"]) for path, source in renamed.items()]


def _use_host_mount(mounts: list[dict[str, Any]], fstype: str) -> list[dict[str, Any]]:
    """Return the mounts with a bind of the host's proc or sysfs in place of a new one.

    An mqueue mount is omitted; message queues work without it.
    """
    adjusted = []
    for mount in mounts:
        destination = mount["destination"]
        if mount["type"] != fstype:
            adjusted.append(mount)
        elif fstype != "mqueue":
            adjusted.append(
                _make_bind_mount(destination, destination, ["rbind", *mount["options"]])
            )
    return adjusted


def _make_bind_mount(source: str, destination: str, options: list[str]) -> dict[str, Any]:
    return {"destination": destination, "type": "bind", "source": source, "options": options}
