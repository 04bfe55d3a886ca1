"""Build a container's OCI runtime specification. Pure.

`SpecInput` is complete: paths exist already, users and devices are looked up, names are resolved.
The defaults (mounts, masked paths, capabilities, device rules, sysctls, open files) are Docker's,
in data/defaults.json. Capabilities fill bounding, permitted and effective, never inheritable.
Invariants: a user's mount replaces the default mount at the same destination, and a mount at /dev
drops all defaults below it. A privileged container gets all of the daemon's privileges, and no
masked or read-only paths.
"""

import json
from collections.abc import Iterable, Mapping
from functools import cache
from importlib import resources as package_files
from typing import Any

from msgspec import Struct, field
from msgspec.structs import asdict, replace

from sampan.linux import scopes
from sampan.linux.idmap import IdMap, IdRange
from sampan.runtime.spec import limits, security_options
from sampan.runtime.spec.confinement import confine_to_user_namespace
from sampan.runtime.spec.devices import BLOCK_IO_FIELDS, Device
from sampan.runtime.spec.host_limits import HostLimits
from sampan.runtime.spec.scope_properties import build_scope_annotations
from sampan.wire.containers import HostSettings, Ulimit

OCI_VERSION = "1.0.2"  # accepted by both crun 1.8 and runc 1.1
HOST_NAMESPACE = "host"
PRIVATE_NAMESPACE = ""
_PING_GROUP_SYSCTL = "net.ipv4.ping_group_range"
_SCOPE_ANNOTATIONS = {
    "run.oci.systemd.subgroup": "",  # crun(1): the container is in the scope itself, as with runc
    "org.systemd.property.CollectMode": "'inactive-or-failed'",  # also unload a failed scope
}


class SpecMount(Struct, frozen=True):
    type: str  # bind, tmpfs, ...
    source: str
    destination: str
    options: tuple[str, ...] = ()


class SpecNamespaces(Struct, frozen=True, kw_only=True):
    """A container's namespaces: each is "" (new), "host" or the path of an existing one.

    `user` is never new.
    """

    network: str = PRIVATE_NAMESPACE
    pid: str = PRIVATE_NAMESPACE
    ipc: str = PRIVATE_NAMESPACE
    uts: str = PRIVATE_NAMESPACE
    cgroup: str = HOST_NAMESPACE
    user: str = HOST_NAMESPACE


class SpecInput(Struct, frozen=True, kw_only=True):
    host: HostSettings
    args: tuple[str, ...]
    env: tuple[str, ...]
    rootfs: str
    host_limits: HostLimits
    cgroup_path: str
    cwd: str = "/"
    uid: int = 0
    gid: int = 0
    additional_gids: tuple[int, ...] = ()
    umask: int = 0o022
    hostname: str = ""
    domainname: str = ""
    mounts: tuple[SpecMount, ...] = ()
    namespaces: SpecNamespaces = field(default_factory=SpecNamespaces)
    terminal: bool = False
    console_size: tuple[int, int] = (0, 0)  # rows, columns
    shm_path: str = ""  # a shared /dev/shm; empty: a private tmpfs; "none": no /dev/shm
    init_path: str = ""  # the host's tini: becomes the first process
    apparmor: str = ""  # the profile; "" where there is none
    seccomp: dict[str, Any] | None = None  # OCI's form
    devices: tuple[Device, ...] = ()
    block_io: Mapping[str, Any] = field(default_factory=dict)
    default_ulimits: tuple[Ulimit, ...] = ()  # of the daemon's configuration
    annotations: Mapping[str, str] = field(default_factory=dict)
    ids: IdMap | None = None  # of the user namespace


@cache
def load_defaults() -> Mapping[str, Any]:
    """Return Docker's default mounts, capabilities and limits; treat them as read-only."""
    text = package_files.files("sampan.runtime").joinpath("data/defaults.json").read_bytes()
    defaults: dict[str, Any] = json.loads(text)
    return defaults


def build_spec(inputs: SpecInput) -> dict[str, Any]:
    """Return the whole config.json.

    The init process and the hostname are omitted if the PID or UTS namespace is shared. Raises
    InvalidArgument for an unknown capability, or an ID outside the engine's user namespace.
    """
    if inputs.namespaces.pid != PRIVATE_NAMESPACE:  # it would not be the first process
        inputs = replace(inputs, init_path="")
    spec: dict[str, Any] = {
        "ociVersion": OCI_VERSION,
        "process": build_process(inputs),
        "root": {"path": inputs.rootfs, "readonly": inputs.host.ReadonlyRootfs},
        "mounts": _build_mounts(inputs),
        "linux": _build_linux(inputs),
    }
    if inputs.hostname and inputs.namespaces.uts == PRIVATE_NAMESPACE:
        spec["hostname"] = inputs.hostname
    annotations = {**(inputs.host.Annotations or {}), **inputs.annotations}
    if scopes.is_scope(inputs.cgroup_path):
        annotations |= {**_SCOPE_ANNOTATIONS, **build_scope_annotations(spec["linux"]["resources"])}
    if annotations:
        spec["annotations"] = annotations
    if inputs.host_limits.privileges.ids:
        confine_to_user_namespace(spec, inputs.host_limits.privileges, inputs.devices)
    return spec


def build_process(inputs: SpecInput) -> dict[str, Any]:
    """Return the spec's `process` member; an exec starts from a copy of it.

    With `init_path`, the command runs under the init process. `host.Umask` overrides `umask`.
    """
    args = list(inputs.args)
    if inputs.init_path:
        args = [*load_defaults()["init_argv_prefix"], *args]
    process: dict[str, Any] = {
        "terminal": inputs.terminal,
        "user": {
            "uid": inputs.uid,
            "gid": inputs.gid,
            "additionalGids": list(inputs.additional_gids),
            "umask": inputs.umask if inputs.host.Umask is None else inputs.host.Umask,
        },
        "args": args,
        "env": list(inputs.env),
        "cwd": inputs.cwd or "/",
        "capabilities": build_capability_sets(list_capabilities(inputs.host, inputs.host_limits)),
        "noNewPrivileges": security_options.is_enabled(
            inputs.host.SecurityOpt, "no-new-privileges"
        ),
        "oomScoreAdj": limits.choose_oom_score_adj(inputs.host, inputs.host_limits),
    }
    if inputs.apparmor:
        process["apparmorProfile"] = inputs.apparmor
    process["rlimits"] = limits.build_rlimits(_merge_ulimits(inputs), inputs.host_limits)
    if inputs.terminal and all(inputs.console_size):
        rows, columns = inputs.console_size
        process["consoleSize"] = {"height": rows, "width": columns}
    return process


def _merge_ulimits(inputs: SpecInput) -> Iterable[Ulimit]:
    """Merge built-in, daemon and container ulimits; later ones take precedence.

    Open files are always limited: under the daemon's high limit, programs that close every possible
    descriptor take minutes.
    """
    built_in = limits.list_default_ulimits(load_defaults(), inputs.host_limits)
    ulimits = (*built_in, *inputs.default_ulimits, *(inputs.host.Ulimits or ()))
    return {limit.Name: limit for limit in ulimits}.values()


def list_capabilities(host: HostSettings, host_limits: HostLimits) -> list[str]:
    """Return the capabilities that a container with these settings gets."""
    return limits.choose_capabilities(host, host_limits, load_defaults()["capabilities"])


def build_capability_sets(names: list[str]) -> dict[str, list[str]]:
    """Return OCI capability sets with `names` in all but the inheritable and ambient sets."""
    return {
        "bounding": names,
        "effective": names,
        "permitted": names,
        "inheritable": [],
        "ambient": [],
    }


def _build_mounts(inputs: SpecInput) -> list[dict[str, Any]]:
    """Return the OCI mounts: defaults that aren't replaced, the init binary, then the user's.

    /dev/mqueue is omitted if a container with a user namespace shares the host's IPC namespace.
    """
    destinations = {mount.destination.rstrip("/") or "/" for mount in inputs.mounts}
    mounts = []
    for mount in load_defaults()["mounts"]:
        destination = mount["destination"]
        if destination in destinations or (
            "/dev" in destinations and destination.startswith("/dev/")
        ):
            continue
        if destination == "/dev/mqueue" and inputs.ids and inputs.namespaces.ipc == HOST_NAMESPACE:
            continue  # it belongs to the host; message queues work without the mount
        if destination == "/dev/shm":  # noqa: S108 - a mount point inside the container
            if inputs.shm_path != "none":
                mounts.append(_build_shm(inputs, mount))
            continue
        mounts.append(_adjust_default_mount(inputs, mount))
    if inputs.init_path:
        options = ("bind", "ro", "rprivate")
        target = load_defaults()["init_path"]
        mounts.append(_render_mount(SpecMount("bind", inputs.init_path, target, options)))
    return [*mounts, *map(_render_mount, inputs.mounts)]


def _adjust_default_mount(inputs: SpecInput, mount: Mapping[str, Any]) -> dict[str, Any]:
    """Return a default mount, writable if it is below /sys and the container may write there."""
    host = inputs.host
    options = list(mount["options"])
    writable = host.Privileged
    if mount["type"] == "cgroup":
        writable = security_options.is_enabled(
            host.SecurityOpt, "writable-cgroups", default=host.Privileged
        )
    if writable and mount["destination"].startswith("/sys"):
        options = [option for option in options if option != "ro"]
    return {**mount, "options": options}


def _build_shm(inputs: SpecInput, mount: Mapping[str, Any]) -> dict[str, Any]:
    """Return the /dev/shm mount: a bind mount of `shm_path`, or else a tmpfs of `ShmSize`."""
    destination = mount["destination"]
    if inputs.shm_path:
        return _render_mount(SpecMount("bind", inputs.shm_path, destination, ("rbind", "rprivate")))
    size = inputs.host.ShmSize or load_defaults()["shm_size_bytes"]
    options = [option for option in mount["options"] if not option.startswith("size=")]
    return {**mount, "options": [*options, f"size={size}"]}


def _render_mount(mount: SpecMount) -> dict[str, Any]:
    return asdict(mount) | {"options": list(mount.options)}


def _build_linux(inputs: SpecInput) -> dict[str, Any]:
    """Return the spec's `linux` member; the default masked paths include the thermal paths.

    ID mappings, sysctls, the seccomp profile and root propagation are included only if there are
    any.
    """
    host = inputs.host
    masked = [*load_defaults()["masked_paths"], *inputs.host_limits.thermal_paths]
    linux: dict[str, Any] = {
        "cgroupsPath": scopes.format_cgroups_path(inputs.cgroup_path),
        "namespaces": _build_namespaces(inputs.namespaces),
        "resources": _build_resources(inputs),
        "devices": [_render_device(device) for device in inputs.devices],
        "maskedPaths": _choose_paths(host, host.MaskedPaths, masked),
        "readonlyPaths": _choose_paths(host, host.ReadonlyPaths, load_defaults()["readonly_paths"]),
    }
    if inputs.ids:
        linux["uidMappings"] = _render_id_ranges(inputs.ids.uids)
        linux["gidMappings"] = _render_id_ranges(inputs.ids.gids)
    if sysctls := _build_sysctls(inputs):
        linux["sysctl"] = sysctls
    if inputs.seccomp is not None:
        linux["seccomp"] = inputs.seccomp
    if propagation := _choose_propagation(inputs.mounts):
        linux["rootfsPropagation"] = propagation
    return linux


def _render_id_ranges(ranges: Iterable[IdRange]) -> list[dict[str, int]]:
    return [
        {"containerID": span.inside, "hostID": span.outside, "size": span.count} for span in ranges
    ]


def _build_namespaces(namespaces: SpecNamespaces) -> list[dict[str, str]]:
    """Return the OCI entries for a new mount namespace and each namespace that isn't the host's."""
    entries = [{"type": "mount"}]
    for kind in ("user", "network", "uts", "pid", "ipc", "cgroup"):
        path = getattr(namespaces, kind)
        if path == HOST_NAMESPACE:
            continue
        entries.append({"type": kind, "path": path} if path else {"type": kind})
    return entries


def _build_resources(inputs: SpecInput) -> dict[str, Any]:
    """Return `linux.resources` with the device rules and the supported per-device I/O limits."""
    resources = limits.build_resources(inputs.host, inputs.host_limits)
    devices = {
        name: limits
        for name, limits in inputs.block_io.items()
        if BLOCK_IO_FIELDS[name] not in inputs.host_limits.unsupported
    }
    if devices:
        resources["blockIO"] = {**resources.get("blockIO", {}), **devices}
    resources["devices"] = _build_device_rules(inputs)
    return resources


def _build_device_rules(inputs: SpecInput) -> list[dict[str, Any]]:
    """Return the device cgroup rules: defaults, added devices, then `DeviceCgroupRules`.

    A privileged container gets a single rule that allows everything.
    """
    if inputs.host.Privileged:
        return [{"allow": True, "access": "rwm"}]
    rules = [dict(rule) for rule in load_defaults()["device_cgroup"]]
    rules += [
        {
            "allow": True,
            "type": device.kind,
            "major": device.major,
            "minor": device.minor,
            "access": device.access,
        }
        for device in inputs.devices
    ]
    return [*rules, *map(_parse_device_rule, inputs.host.DeviceCgroupRules or ())]


def _parse_device_rule(text: str) -> dict[str, Any]:
    """Convert a rule like "c 10:* rwm", already checked, to OCI's form."""
    kind, numbers, access = text.split(" ")
    major, _, minor = numbers.partition(":")
    rule: dict[str, Any] = {"allow": True, "type": kind, "access": access}
    for name, number in (("major", major), ("minor", minor)):
        if number != "*":  # an omitted number is a wildcard; crun would write -1 literally
            rule[name] = int(number)
    return rule


def _render_device(device: Device) -> dict[str, Any]:
    return {
        "path": device.path,
        "type": device.kind,
        "major": device.major,
        "minor": device.minor,
        "fileMode": device.mode,
        "uid": device.uid,
        "gid": device.gid,
    }


def _choose_paths(host: HostSettings, explicit: list[str] | None, default: list[str]) -> list[str]:
    """Return the masked or read-only paths: none if privileged, else `explicit` or default."""
    return [] if host.Privileged else list(default if explicit is None else explicit)


def build_default_sysctls(ids: IdMap | None) -> dict[str, str]:
    """Return the sysctls of a new network namespace, with ping limited to mapped groups."""
    sysctls = dict(load_defaults()["sysctls"])
    if ids:
        sysctls[_PING_GROUP_SYSCTL] = f"0 {ids.last_gid}"  # higher GIDs are unmapped
    return sysctls


def _build_sysctls(inputs: SpecInput) -> dict[str, str]:
    """Return the default sysctls and `kernel.domainname`, overridden by the container's own.

    The defaults are omitted on the host network and in a rootless engine. The domain name needs a
    private UTS namespace.
    """
    # in a user namespace the engine writes the defaults itself: see NetworkSettings.sysctls
    has_defaults = (
        inputs.namespaces.network != HOST_NAMESPACE and not inputs.host_limits.privileges.ids
    )
    sysctls = build_default_sysctls(inputs.ids) if has_defaults else {}
    if inputs.domainname and inputs.namespaces.uts == PRIVATE_NAMESPACE:
        sysctls["kernel.domainname"] = inputs.domainname
    sysctls.update(inputs.host.Sysctls or {})
    return sysctls


def _choose_propagation(mounts: tuple[SpecMount, ...]) -> str:
    """Return the root propagation that shared or slave mounts need: "shared", "rslave" or ""."""
    options = {option for mount in mounts for option in mount.options}
    if options & {"shared", "rshared"}:
        return "shared"
    return "rslave" if options & {"slave", "rslave"} else ""
