"""Information about the engine and its host: the data of /info and /version.

The static properties are gathered once, at startup. Counts are computed on each call.
"""

import os
import platform
import socket
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Struct, field

from sampan.lib.go import gotime
from sampan.lib.structs import Collaborator
from sampan.lib.web.proxies import read_proxies
from sampan.lib.web.url_secrets import hide_in_address
from sampan.linux.privileges import read_privileges
from sampan.wire.services import parse_generic_resource
from sampan.wire.swarm_views import SwarmInfo
from sampan.wire.system import (
    AddressPool,
    Commit,
    Component,
    FirewallInfo,
    IndexInfo,
    Info,
    PlatformName,
    PluginsInfo,
    RegistryServiceConfig,
    RuntimeInfo,
    Version,
)
from sampan.wire.versions import MAXIMUM, MINIMUM, PLATFORM_NAME, REPORTED_VERSION

# Go's architecture names, by the kernel's name.
_GO_ARCH = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm", "i686": "386"}
_LIMITS = {  # fields of Info, and the fields of Resources that they correspond to
    "MemoryLimit": "Memory",
    "SwapLimit": "MemorySwap",
    "CpuCfsPeriod": "CpuPeriod",
    "CpuCfsQuota": "CpuQuota",
    "CPUShares": "CpuShares",
    "CPUSet": "CpusetCpus",
    "PidsLimit": "PidsLimit",
}


class MachineInfo(Struct, frozen=True):
    """The machine, as /proc and os-release describe it."""

    kernel: str
    architecture: str
    os_name: str
    os_version: str
    cpus: int
    memory_bytes: int


class Tally(Struct, frozen=True):
    """The numbers of containers and images."""

    running: int = 0
    paused: int = 0
    stopped: int = 0
    images: int = 0


class EngineFacts(Struct, frozen=True):
    """The effective configuration and capabilities of this engine.

    /version reports `component_versions` (external programs: `crun` -> "1.8.1"), and Sampan's own
    `commit` and build time (`built`, RFC 3339).
    """

    engine_id: str
    data_root: Path
    cgroup_version: str
    cgroup_driver: str = "cgroupfs"
    debug: bool = False
    apparmor: bool = False
    backing_filesystem: str = "extfs"
    logging_driver: str = "json-file"
    log_drivers: Sequence[str] = ("json-file", "local", "none")
    volume_drivers: Sequence[str] = ("local",)
    runtimes: Mapping[str, tuple[str, tuple[str, ...]]] = field(default_factory=dict)
    default_runtime: str = "crun"
    component_versions: Mapping[str, str] = field(default_factory=dict)
    commit: str = ""
    built: str = ""
    init_binary: str = ""
    labels: Sequence[str] = ()
    cdi_folders: Sequence[str] = ()
    generic_resources: Sequence[str] = ()
    insecure_registries: Sequence[str] = ()
    registry_mirrors: Sequence[str] = ()
    address_pools: Sequence[tuple[str, int]] = ()
    warnings: Sequence[str] = ()
    experimental: bool = False
    live_restore: bool = True
    security_options: Sequence[str] = ("name=seccomp,profile=builtin",)
    unsupported_limits: frozenset[str] = frozenset()  # fields of Resources


def read_machine_info() -> MachineInfo:
    uname = platform.uname()
    release = _read_os_release()
    page = os.sysconf("SC_PAGE_SIZE")
    return MachineInfo(
        kernel=uname.release,
        architecture=uname.machine,
        os_name=release.get("PRETTY_NAME", "Linux"),
        os_version=release.get("VERSION_ID", ""),
        cpus=len(os.sched_getaffinity(0)),
        memory_bytes=page * os.sysconf("SC_PHYS_PAGES"),
    )


def _read_os_release() -> dict[str, str]:
    try:
        return platform.freedesktop_os_release()
    except OSError:
        return {}


def backing_filesystem(mountinfo: str, path: Path) -> str:
    """Return the type of the file system that holds `path`, in dockerd's names."""
    best = ""
    filesystem = "unknown"
    text = f"{path}/"
    for line in mountinfo.splitlines():
        left, _, right = line.partition(" - ")
        point = left.split(" ")[4]
        inside = point == "/" or text.startswith(f"{point}/")
        if inside and len(point) >= len(best):
            best = point
            filesystem = right.split(" ")[0]
    return "extfs" if filesystem in {"ext2", "ext3", "ext4"} else filesystem


class SystemInfo(Collaborator, kw_only=True):
    """Serves /info and /version. `count_objects` and `count_listeners` must be cheap."""

    facts: EngineFacts
    host: MachineInfo
    tally: Callable[[], Tally]
    describe_trash: Callable[[], str] = lambda: "off"
    listeners: Callable[[], int] = lambda: 0
    swarm: Callable[[], SwarmInfo] = SwarmInfo

    def reload(self, facts: EngineFacts) -> None:
        """Replace the engine's properties after a configuration reload."""
        self.facts = facts

    def standing(self) -> SwarmInfo:
        """Return this node's state and role in a swarm."""
        return self.swarm()

    def version(self) -> Version:
        shared: dict[str, Any] = {
            "ApiVersion": str(MAXIMUM),
            "Arch": _GO_ARCH.get(self.host.architecture, self.host.architecture),
            "BuildTime": self.facts.built,
            "GitCommit": self.facts.commit,
            "GoVersion": f"python{platform.python_version()}",
            "KernelVersion": self.host.kernel,
            "MinAPIVersion": str(MINIMUM),
            "Os": "linux",
        }
        details = {**shared, "Experimental": str(self.facts.experimental).lower()}
        components = [Component(Name="Engine", Version=REPORTED_VERSION, Details=details)]
        for name, version in self.facts.component_versions.items():
            components.append(Component(Name=name, Version=version, Details={"GitCommit": ""}))
        named = PlatformName(Name=PLATFORM_NAME)
        return Version(Platform=named, Components=components, Version=REPORTED_VERSION, **shared)

    def info(self) -> Info:
        facts, host, tally = self.facts, self.host, self.tally()
        proxies = read_proxies(os.environ)
        info = Info(
            ID=facts.engine_id,
            Name=socket.gethostname(),
            ServerVersion=REPORTED_VERSION,
            Containers=tally.running + tally.paused + tally.stopped,
            ContainersRunning=tally.running,
            ContainersPaused=tally.paused,
            ContainersStopped=tally.stopped,
            Images=tally.images,
            Driver="overlay2",
            DriverStatus=[*_list_storage_driver_status(facts), ("Trash", self.describe_trash())],
            Plugins=PluginsInfo(
                Volume=list(facts.volume_drivers),
                Network=["bridge", "host", "ipvlan", "macvlan", "null", "overlay"],
                Log=list(facts.log_drivers),
            ),
            OomKillDisable=facts.cgroup_version == "1" and facts.cgroup_driver != "none",
            IPv4Forwarding=read_privileges().is_rootless or _is_ipv4_forwarding_on(),
            Debug=facts.debug,
            NFd=len(os.listdir("/proc/self/fd")),  # noqa: PTH208 - names only
            NGoroutines=len(sys._current_frames()),  # noqa: SLF001 - the documented way to count
            NEventsListener=self.listeners(),
            SystemTime=gotime.format_ns(gotime.now_ns()),
            LoggingDriver=facts.logging_driver,
            CgroupDriver=facts.cgroup_driver,
            CgroupVersion=facts.cgroup_version,
            KernelVersion=host.kernel,
            OperatingSystem=host.os_name,
            OSVersion=host.os_version,
            Architecture=host.architecture,
            NCPU=host.cpus,
            MemTotal=host.memory_bytes,
            GenericResources=list(map(parse_generic_resource, facts.generic_resources)) or None,
            CDISpecDirs=list(facts.cdi_folders),
            DockerRootDir=str(facts.data_root),
            HttpProxy=hide_in_address(proxies.http),
            HttpsProxy=hide_in_address(proxies.https),
            NoProxy=proxies.no_proxy,
            Labels=list(facts.labels),
            RegistryConfig=_make_registry_config(facts),
            Runtimes=_list_runtimes(facts),
            DefaultRuntime=facts.default_runtime,
            ExperimentalBuild=facts.experimental,
            LiveRestoreEnabled=facts.live_restore,
            InitBinary=facts.init_binary,
            Swarm=self.swarm(),
            RuncCommit=Commit(ID=_describe_runtime(facts)),
            SecurityOptions=_list_security_options(facts),
            DefaultAddressPools=[
                AddressPool(Base=base, Size=size) for base, size in facts.address_pools
            ],
            FirewallBackend=FirewallInfo(Driver="nftables"),
            Warnings=list(facts.warnings) or None,
        )
        lacking = {name: False for name, key in _LIMITS.items() if key in facts.unsupported_limits}
        return msgspec.structs.replace(info, **lacking)


def _list_runtimes(facts: EngineFacts) -> dict[str, RuntimeInfo]:
    return {
        name: RuntimeInfo(path=path, runtimeArgs=list(arguments))
        for name, (path, arguments) in facts.runtimes.items()
    }


def _describe_runtime(facts: EngineFacts) -> str:
    """Return the default runtime's version; clients label it "runc", so prefix other names."""
    name = facts.default_runtime
    version = facts.component_versions.get(name, "")
    return f"{name} {version}" if version and name != "runc" else version


def _list_storage_driver_status(facts: EngineFacts) -> list[tuple[str, str]]:
    return [
        ("Backing Filesystem", facts.backing_filesystem),
        ("Supports d_type", "true"),
        ("Native Overlay Diff", "true"),
        ("userxattr", "true" if read_privileges().ids else "false"),
    ]


def _list_security_options(facts: EngineFacts) -> list[str]:
    apparmor = ["name=apparmor"] if facts.apparmor else []
    rootless = ["name=rootless"] if read_privileges().is_rootless else []
    return [*apparmor, *facts.security_options, *rootless, "name=cgroupns"]


def _is_ipv4_forwarding_on() -> bool:
    try:
        return Path("/proc/sys/net/ipv4/ip_forward").read_text().strip() == "1"
    except OSError:
        return False


def _make_registry_config(facts: EngineFacts) -> RegistryServiceConfig:
    networks = [entry for entry in facts.insecure_registries if "/" in entry]
    hosts = [entry for entry in facts.insecure_registries if "/" not in entry]
    mirrors = [f"{mirror.rstrip('/')}/" for mirror in facts.registry_mirrors]
    official = IndexInfo(Name="docker.io", Mirrors=mirrors, Secure=True, Official=True)
    return RegistryServiceConfig(
        InsecureRegistryCIDRs=["::1/128", "127.0.0.0/8", *networks],
        IndexConfigs={"docker.io": official}
        | {host: IndexInfo(Name=host, Secure=False) for host in hosts},
        Mirrors=mirrors,
    )
