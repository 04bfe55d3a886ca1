"""Information about the engine and its host: the data of /info and /version.

The static properties are gathered once, at startup. Counts are computed on each call. In /info,
proxy URLs have no credentials, `NGoroutines` counts threads, `DriverStatus` includes the trash, and
the fields of unsupported resource limits are False.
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
from sampan.lib.structs import BaseComponent
from sampan.lib.web.proxies import read_proxies
from sampan.lib.web.url_secrets import redact_address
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
from sampan.wire.versions import MAX_API_VERSION, MIN_API_VERSION, PLATFORM_NAME, REPORTED_VERSION

# Go's architecture names, by the kernel's name.
_GO_ARCH = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm", "i686": "386"}
_LIMIT_FIELDS = {  # fields of Info, and the fields of Resources that they correspond to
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


class ObjectCounts(Struct, frozen=True):
    """The numbers of containers and images."""

    running: int = 0
    paused: int = 0
    stopped: int = 0
    images: int = 0


class EngineProperties(Struct, frozen=True):
    """The effective configuration and capabilities of this engine.

    /version reports `component_versions` (external programs: `crun` -> "1.8.1"), and Sampan's own
    `commit` and build time (`build_time`, RFC 3339).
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
    build_time: str = ""
    init_binary: str = ""
    labels: Sequence[str] = ()
    cdi_spec_dirs: Sequence[str] = ()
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
    """Read the host's kernel, OS and memory; `cpus` counts those that this process may use."""
    uname = platform.uname()
    release = _read_os_release()
    page_bytes = os.sysconf("SC_PAGE_SIZE")
    return MachineInfo(
        kernel=uname.release,
        architecture=uname.machine,
        os_name=release.get("PRETTY_NAME", "Linux"),
        os_version=release.get("VERSION_ID", ""),
        cpus=len(os.sched_getaffinity(0)),
        memory_bytes=page_bytes * os.sysconf("SC_PHYS_PAGES"),
    )


def _read_os_release() -> dict[str, str]:
    """Return the fields of os-release; empty if it can't be read."""
    try:
        return platform.freedesktop_os_release()
    except OSError:
        return {}


def find_backing_filesystem(mountinfo: str, path: Path) -> str:
    """Return the type of the file system that holds `path`, in dockerd's names.

    That is "extfs" for ext2, ext3 and ext4, and "unknown" if no mount matches.
    """
    best_match = ""
    filesystem = "unknown"
    text = f"{path}/"
    for line in mountinfo.splitlines():
        left, _, right = line.partition(" - ")
        mount_point = left.split(" ")[4]
        is_inside = mount_point == "/" or text.startswith(f"{mount_point}/")
        if is_inside and len(mount_point) >= len(best_match):
            best_match = mount_point
            filesystem = right.split(" ")[0]
    return "extfs" if filesystem in {"ext2", "ext3", "ext4"} else filesystem


class SystemInfo(BaseComponent, kw_only=True):
    """Serves /info and /version. `count_objects` and `count_listeners` must be cheap."""

    properties: EngineProperties
    host: MachineInfo
    count_objects: Callable[[], ObjectCounts]
    describe_trash: Callable[[], str] = lambda: "off"
    count_listeners: Callable[[], int] = lambda: 0
    swarm: Callable[[], SwarmInfo] = SwarmInfo

    def reload(self, properties: EngineProperties) -> None:
        """Replace the engine's properties after a configuration reload."""
        self.properties = properties

    def describe_swarm(self) -> SwarmInfo:
        """Return this node's state and role in a swarm."""
        return self.swarm()

    def version(self) -> Version:
        """Return /version: the Engine component, then one for each external program.

        `GoVersion` has the Python version, and `Arch` is Go's name.
        """
        shared: dict[str, Any] = {
            "ApiVersion": str(MAX_API_VERSION),
            "Arch": _GO_ARCH.get(self.host.architecture, self.host.architecture),
            "BuildTime": self.properties.build_time,
            "GitCommit": self.properties.commit,
            "GoVersion": f"python{platform.python_version()}",
            "KernelVersion": self.host.kernel,
            "MinAPIVersion": str(MIN_API_VERSION),
            "Os": "linux",
        }
        details = {**shared, "Experimental": str(self.properties.experimental).lower()}
        components = [Component(Name="Engine", Version=REPORTED_VERSION, Details=details)]
        for name, version in self.properties.component_versions.items():
            components.append(Component(Name=name, Version=version, Details={"GitCommit": ""}))
        platform_name = PlatformName(Name=PLATFORM_NAME)
        return Version(
            Platform=platform_name, Components=components, Version=REPORTED_VERSION, **shared
        )

    def info(self) -> Info:
        properties = self.properties
        host = self.host
        counts = self.count_objects()
        proxies = read_proxies(os.environ)
        info = Info(
            ID=properties.engine_id,
            Name=socket.gethostname(),
            ServerVersion=REPORTED_VERSION,
            Containers=counts.running + counts.paused + counts.stopped,
            ContainersRunning=counts.running,
            ContainersPaused=counts.paused,
            ContainersStopped=counts.stopped,
            Images=counts.images,
            Driver="overlay2",
            DriverStatus=[
                *_list_storage_driver_status(properties),
                ("Trash", self.describe_trash()),
            ],
            Plugins=_list_plugins(properties),
            OomKillDisable=properties.cgroup_version == "1" and properties.cgroup_driver != "none",
            IPv4Forwarding=read_privileges().is_rootless or _is_ipv4_forwarding_on(),
            Debug=properties.debug,
            NFd=len(os.listdir("/proc/self/fd")),  # noqa: PTH208 - names only
            NGoroutines=len(sys._current_frames()),  # noqa: SLF001 - the documented way to count
            NEventsListener=self.count_listeners(),
            SystemTime=gotime.format_ns(gotime.now_ns()),
            LoggingDriver=properties.logging_driver,
            CgroupDriver=properties.cgroup_driver,
            CgroupVersion=properties.cgroup_version,
            KernelVersion=host.kernel,
            OperatingSystem=host.os_name,
            OSVersion=host.os_version,
            Architecture=host.architecture,
            NCPU=host.cpus,
            MemTotal=host.memory_bytes,
            GenericResources=list(map(parse_generic_resource, properties.generic_resources))
            or None,
            CDISpecDirs=list(properties.cdi_spec_dirs),
            DockerRootDir=str(properties.data_root),
            HttpProxy=redact_address(proxies.http),
            HttpsProxy=redact_address(proxies.https),
            NoProxy=proxies.no_proxy,
            Labels=list(properties.labels),
            RegistryConfig=_make_registry_config(properties),
            Runtimes=_list_runtimes(properties),
            DefaultRuntime=properties.default_runtime,
            ExperimentalBuild=properties.experimental,
            LiveRestoreEnabled=properties.live_restore,
            InitBinary=properties.init_binary,
            Swarm=self.swarm(),
            RuncCommit=Commit(ID=_describe_runtime(properties)),
            SecurityOptions=_list_security_options(properties),
            DefaultAddressPools=[
                AddressPool(Base=base, Size=size) for base, size in properties.address_pools
            ],
            FirewallBackend=FirewallInfo(Driver="nftables"),
            Warnings=list(properties.warnings) or None,
        )
        return _clear_unsupported_limits(info, properties)


def _clear_unsupported_limits(info: Info, properties: EngineProperties) -> Info:
    """Return `info` with False in the field of each resource limit that is unsupported."""
    unsupported = {
        name: False for name, key in _LIMIT_FIELDS.items() if key in properties.unsupported_limits
    }
    return msgspec.structs.replace(info, **unsupported)


def _list_plugins(properties: EngineProperties) -> PluginsInfo:
    """Return the engine's volume and log drivers, and a fixed list of network drivers."""
    return PluginsInfo(
        Volume=list(properties.volume_drivers),
        Network=["bridge", "host", "ipvlan", "macvlan", "null", "overlay"],
        Log=list(properties.log_drivers),
    )


def _list_runtimes(properties: EngineProperties) -> dict[str, RuntimeInfo]:
    return {
        name: RuntimeInfo(path=path, runtimeArgs=list(arguments))
        for name, (path, arguments) in properties.runtimes.items()
    }


def _describe_runtime(properties: EngineProperties) -> str:
    """Return the default runtime's version; clients label it "runc", so prefix other names."""
    name = properties.default_runtime
    version = properties.component_versions.get(name, "")
    return f"{name} {version}" if version and name != "runc" else version


def _list_storage_driver_status(properties: EngineProperties) -> list[tuple[str, str]]:
    """Return overlay2's status rows; only the backing file system and `userxattr` vary."""
    return [
        ("Backing Filesystem", properties.backing_filesystem),
        ("Supports d_type", "true"),
        ("Native Overlay Diff", "true"),
        ("userxattr", "true" if read_privileges().ids else "false"),
    ]


def _list_security_options(properties: EngineProperties) -> list[str]:
    """Return the configured options with `apparmor` and `rootless` if active, and `cgroupns`."""
    apparmor = ["name=apparmor"] if properties.apparmor else []
    rootless = ["name=rootless"] if read_privileges().is_rootless else []
    return [*apparmor, *properties.security_options, *rootless, "name=cgroupns"]


def _is_ipv4_forwarding_on() -> bool:
    """Return whether the host forwards IPv4; False if the sysctl can't be read."""
    try:
        return Path("/proc/sys/net/ipv4/ip_forward").read_text().strip() == "1"
    except OSError:
        return False


def _make_registry_config(properties: EngineProperties) -> RegistryServiceConfig:
    """Return `RegistryConfig`: docker.io with its mirrors, and the insecure registries.

    Insecure entries with a slash are CIDRs, listed after the loopback ranges. Mirrors end in `/`.
    """
    networks = [entry for entry in properties.insecure_registries if "/" in entry]
    hosts = [entry for entry in properties.insecure_registries if "/" not in entry]
    mirrors = [f"{mirror.rstrip('/')}/" for mirror in properties.registry_mirrors]
    official = IndexInfo(Name="docker.io", Mirrors=mirrors, Secure=True, Official=True)
    return RegistryServiceConfig(
        InsecureRegistryCIDRs=["::1/128", "127.0.0.0/8", *networks],
        IndexConfigs={"docker.io": official}
        | {host: IndexInfo(Name=host, Secure=False) for host in hosts},
        Mirrors=mirrors,
    )
