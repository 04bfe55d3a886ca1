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
from sampan.runtime.spec.confinement import confine
from sampan.runtime.spec.devices import BLOCK_IO_FIELDS, Device
from sampan.runtime.spec.facts import HostLimits
from sampan.runtime.spec.scope_properties import annotate
from sampan.wire.containers import HostSettings, Ulimit

OCI_VERSION = "1.0.2"  # accepted by both crun 1.8 and runc 1.1
HOST = "host"
PRIVATE = ""
_PING_GROUPS = "net.ipv4.ping_group_range"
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

    network: str = PRIVATE
    pid: str = PRIVATE
    ipc: str = PRIVATE
    uts: str = PRIVATE
    cgroup: str = HOST
    user: str = HOST


class SpecInput(Struct, frozen=True, kw_only=True):
    host: HostSettings
    args: tuple[str, ...]
    env: tuple[str, ...]
    rootfs: str
    facts: HostLimits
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


def build_spec(wanted: SpecInput) -> dict[str, Any]:
    """Return the whole config.json.

    Raises InvalidArgument for an unknown capability, or an ID outside the engine's user namespace.
    """
    if wanted.namespaces.pid != PRIVATE:  # it would not be the first process
        wanted = replace(wanted, init_path="")
    spec: dict[str, Any] = {
        "ociVersion": OCI_VERSION,
        "process": build_process(wanted),
        "root": {"path": wanted.rootfs, "readonly": wanted.host.ReadonlyRootfs},
        "mounts": _build_mounts(wanted),
        "linux": _build_linux(wanted),
    }
    if wanted.hostname and wanted.namespaces.uts == PRIVATE:
        spec["hostname"] = wanted.hostname
    annotations = {**(wanted.host.Annotations or {}), **wanted.annotations}
    if scopes.is_scope(wanted.cgroup_path):
        annotations |= {**_SCOPE_ANNOTATIONS, **annotate(spec["linux"]["resources"])}
    if annotations:
        spec["annotations"] = annotations
    if wanted.facts.privileges.ids:
        confine(spec, wanted.facts.privileges, wanted.devices)
    return spec


def build_process(wanted: SpecInput) -> dict[str, Any]:
    """Return the spec's `process` member; an exec starts from a copy of it."""
    args = list(wanted.args)
    if wanted.init_path:
        args = [*load_defaults()["init_argv_prefix"], *args]
    process: dict[str, Any] = {
        "terminal": wanted.terminal,
        "user": {
            "uid": wanted.uid,
            "gid": wanted.gid,
            "additionalGids": list(wanted.additional_gids),
            "umask": wanted.umask if wanted.host.Umask is None else wanted.host.Umask,
        },
        "args": args,
        "env": list(wanted.env),
        "cwd": wanted.cwd or "/",
        "capabilities": build_capability_sets(list_capabilities(wanted.host, wanted.facts)),
        "noNewPrivileges": security_options.is_on(wanted.host.SecurityOpt, "no-new-privileges"),
        "oomScoreAdj": limits.choose_oom_score_adj(wanted.host, wanted.facts),
    }
    if wanted.apparmor:
        process["apparmorProfile"] = wanted.apparmor
    process["rlimits"] = limits.build_rlimits(_merge_ulimits(wanted), wanted.facts)
    if wanted.terminal and all(wanted.console_size):
        rows, columns = wanted.console_size
        process["consoleSize"] = {"height": rows, "width": columns}
    return process


def _merge_ulimits(wanted: SpecInput) -> Iterable[Ulimit]:
    """Merge built-in, daemon and container ulimits; later ones take precedence.

    Open files are always limited: under the daemon's high limit, programs that close every possible
    descriptor take minutes.
    """
    built_in = limits.list_default_ulimits(load_defaults(), wanted.facts)
    given = (*built_in, *wanted.default_ulimits, *(wanted.host.Ulimits or ()))
    return {limit.Name: limit for limit in given}.values()


def list_capabilities(host: HostSettings, facts: HostLimits) -> list[str]:
    """Return the capabilities that a container with these settings gets."""
    return limits.choose_capabilities(host, facts, load_defaults()["capabilities"])


def build_capability_sets(names: list[str]) -> dict[str, list[str]]:
    return {
        "bounding": names,
        "effective": names,
        "permitted": names,
        "inheritable": [],
        "ambient": [],
    }


def _build_mounts(wanted: SpecInput) -> list[dict[str, Any]]:
    taken = {mount.destination.rstrip("/") or "/" for mount in wanted.mounts}
    mounts = []
    for mount in load_defaults()["mounts"]:
        place = mount["destination"]
        if place in taken or ("/dev" in taken and place.startswith("/dev/")):
            continue
        if place == "/dev/mqueue" and wanted.ids and wanted.namespaces.ipc == HOST:
            continue  # it belongs to the host; message queues work without the mount
        if place == "/dev/shm":  # noqa: S108 - a mount point inside the container
            if wanted.shm_path != "none":
                mounts.append(_build_shm(wanted, mount))
            continue
        mounts.append(_adjust_default(wanted, mount))
    if wanted.init_path:
        options = ("bind", "ro", "rprivate")
        target = load_defaults()["init_path"]
        mounts.append(_render_mount(SpecMount("bind", wanted.init_path, target, options)))
    return [*mounts, *map(_render_mount, wanted.mounts)]


def _adjust_default(wanted: SpecInput, mount: Mapping[str, Any]) -> dict[str, Any]:
    """Return a default mount, writable if it is below /sys and the container may write there."""
    host = wanted.host
    options = list(mount["options"])
    writable = host.Privileged
    if mount["type"] == "cgroup":
        writable = security_options.is_on(
            host.SecurityOpt, "writable-cgroups", default=host.Privileged
        )
    if writable and mount["destination"].startswith("/sys"):
        options = [option for option in options if option != "ro"]
    return {**mount, "options": options}


def _build_shm(wanted: SpecInput, mount: Mapping[str, Any]) -> dict[str, Any]:
    place = mount["destination"]
    if wanted.shm_path:
        return _render_mount(SpecMount("bind", wanted.shm_path, place, ("rbind", "rprivate")))
    size = wanted.host.ShmSize or load_defaults()["shm_size_bytes"]
    options = [option for option in mount["options"] if not option.startswith("size=")]
    return {**mount, "options": [*options, f"size={size}"]}


def _render_mount(mount: SpecMount) -> dict[str, Any]:
    return asdict(mount) | {"options": list(mount.options)}


def _build_linux(wanted: SpecInput) -> dict[str, Any]:
    host = wanted.host
    masked = [*load_defaults()["masked_paths"], *wanted.facts.thermal_paths]
    linux: dict[str, Any] = {
        "cgroupsPath": scopes.format_cgroups_path(wanted.cgroup_path),
        "namespaces": _build_namespaces(wanted.namespaces),
        "resources": _build_resources(wanted),
        "devices": [_render_device(device) for device in wanted.devices],
        "maskedPaths": _choose_paths(host, host.MaskedPaths, masked),
        "readonlyPaths": _choose_paths(host, host.ReadonlyPaths, load_defaults()["readonly_paths"]),
    }
    if wanted.ids:
        linux["uidMappings"] = _render_id_ranges(wanted.ids.uids)
        linux["gidMappings"] = _render_id_ranges(wanted.ids.gids)
    if sysctls := _build_sysctls(wanted):
        linux["sysctl"] = sysctls
    if wanted.seccomp is not None:
        linux["seccomp"] = wanted.seccomp
    if propagation := _choose_propagation(wanted.mounts):
        linux["rootfsPropagation"] = propagation
    return linux


def _render_id_ranges(ranges: Iterable[IdRange]) -> list[dict[str, int]]:
    return [
        {"containerID": span.inside, "hostID": span.outside, "size": span.count} for span in ranges
    ]


def _build_namespaces(namespaces: SpecNamespaces) -> list[dict[str, str]]:
    entries = [{"type": "mount"}]
    for kind in ("user", "network", "uts", "pid", "ipc", "cgroup"):
        place = getattr(namespaces, kind)
        if place == HOST:
            continue
        entries.append({"type": kind, "path": place} if place else {"type": kind})
    return entries


def _build_resources(wanted: SpecInput) -> dict[str, Any]:
    resources = limits.build_resources(wanted.host, wanted.facts)
    devices = {
        name: limits
        for name, limits in wanted.block_io.items()
        if BLOCK_IO_FIELDS[name] not in wanted.facts.unsupported
    }
    if devices:
        resources["blockIO"] = {**resources.get("blockIO", {}), **devices}
    resources["devices"] = _build_device_rules(wanted)
    return resources


def _build_device_rules(wanted: SpecInput) -> list[dict[str, Any]]:
    if wanted.host.Privileged:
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
        for device in wanted.devices
    ]
    return [*rules, *map(_parse_device_rule, wanted.host.DeviceCgroupRules or ())]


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


def _choose_paths(host: HostSettings, own: list[str] | None, default: list[str]) -> list[str]:
    """Return the masked or read-only paths: none if privileged, else `explicit` or default."""
    return [] if host.Privileged else list(default if own is None else own)


def build_default_sysctls(ids: IdMap | None) -> dict[str, str]:
    """Return the sysctls of a new network namespace, with ping limited to mapped groups."""
    sysctls = dict(load_defaults()["sysctls"])
    if ids:
        sysctls[_PING_GROUPS] = f"0 {ids.last_gid}"  # higher GIDs are unmapped
    return sysctls


def _build_sysctls(wanted: SpecInput) -> dict[str, str]:
    # in a user namespace the engine writes the defaults itself: see NetworkSettings.sysctls
    has_defaults = wanted.namespaces.network != HOST and not wanted.facts.privileges.ids
    sysctls = build_default_sysctls(wanted.ids) if has_defaults else {}
    if wanted.domainname and wanted.namespaces.uts == PRIVATE:
        sysctls["kernel.domainname"] = wanted.domainname
    sysctls.update(wanted.host.Sysctls or {})
    return sysctls


def _choose_propagation(mounts: tuple[SpecMount, ...]) -> str:
    """Return the propagation that the root needs so that mounts can be shared or slave."""
    options = {option for mount in mounts for option in mount.options}
    if options & {"shared", "rshared"}:
        return "shared"
    return "rslave" if options & {"slave", "rslave"} else ""
