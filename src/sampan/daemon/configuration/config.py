"""The daemon's configuration: a frozen record, which is also the only list of its settings.

Names are dockerd's, so that its daemon.json and command lines work unchanged. Empty strings mean
'derive it' (bridge, bip, group) or 'none'. Settings of dockerd that offer no choice here are in
dockerd_settings.py. loader.py makes the record from defaults, file and flags; validation.py
validates it.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import Struct

from sampan.daemon.configuration.builder_config import BuilderConfig
from sampan.daemon.configuration.settings import SettingKind, list_settings, setting
from sampan.lib.structs import FieldMetadataMeta

if TYPE_CHECKING:
    from sampan.swarm.etcd.external import ExternalEtcd

DEFAULT_CONFIG_FILE = Path("/etc/sampan/daemon.json")
DEFAULT_DATA_ROOT = Path("/var/lib/sampan")
DEFAULT_EXEC_ROOT = Path("/run/sampan")
DEFAULT_HOST = "unix:///run/sampan.sock"
DEFAULT_PIDFILE = Path("/run/sampan.pid")


class RuntimeChoice(Struct, frozen=True):
    """One configured OCI runtime."""

    path: str
    arguments: tuple[str, ...] = ()


class DaemonConfig(Struct, metaclass=FieldMetadataMeta, frozen=True):
    # the process and its paths
    config_file: Path = setting(DEFAULT_CONFIG_FILE, "Daemon configuration file", key="")
    data_root: Path = setting(DEFAULT_DATA_ROOT, "Root of persistent state")
    exec_root: Path = setting(DEFAULT_EXEC_ROOT, "Root of execution state")
    pidfile: Path = setting(DEFAULT_PIDFILE, "Path of the PID file", short="p")
    debug: bool = setting(False, "Enable debug mode", short="D", live=True)
    log_level: str = setting("info", "debug, info, warn, error or fatal", short="l", live=True)
    log_format: str = setting("text", "Format of the daemon's own log: text or json")
    oom_score_adjust: int = setting(
        0, "Set the oom_score_adj of the daemon (-1000 to 1000); 0 leaves it unchanged"
    )
    labels: tuple[str, ...] = setting(
        (), "Label of the daemon (key=value)", flag="label", live=True
    )
    metrics_addr: str = setting("", "Address (HOST:PORT) on which to serve Prometheus metrics")
    experimental: bool = setting(False, "Tell clients that experimental features are on")
    features: Mapping[str, bool] = setting(
        dict, "Enable or disable a feature (buildkit=false)", SettingKind.SWITCHES, flag="feature"
    )
    validate: bool = setting(False, "Check the configuration and exit", key="")
    detach: bool = setting(
        False, "Run in the background; return when the engine is ready", key="", short="d"
    )
    rootless: bool = setting(False, "Run as a non-root user, in a user namespace", key="")
    trash: Mapping[str, str] = setting(
        dict, "Trash retention: keep=72h (0 disables the trash), max=10% (or 20g)", SettingKind.MAP
    )
    recorder: Mapping[str, str] = setting(
        dict,
        "Recorder retention: keep=30d, max=50m; calm=5m without failures resolves a problem",
        SettingKind.MAP,
    )

    # the API
    hosts: tuple[str, ...] = setting(
        (DEFAULT_HOST,), "Daemon socket to listen on", flag="host", short="H"
    )
    group: str = setting("", "Group of the unix socket", short="G")
    tls: bool | None = setting(
        None, "Use TLS on tcp sockets; implied by --tlsverify", SettingKind.BOOLEAN
    )
    tls_verify: bool | None = setting(
        None,
        "Use TLS and require client certificates",
        SettingKind.BOOLEAN,
        flag="tlsverify",
        key="tlsverify",
    )
    tls_ca: str = setting(
        "", "Trust certs signed only by this CA", flag="tlscacert", key="tlscacert", live=True
    )
    tls_cert: str = setting(
        "", "Path to TLS certificate file", flag="tlscert", key="tlscert", live=True
    )
    tls_key: str = setting("", "Path to TLS key file", flag="tlskey", key="tlskey", live=True)

    # the default bridge, and networks in general
    bridge: str = setting("", "Name of the default bridge, or none", short="b")
    bip: str = setting("", "Address and prefix of the default bridge")
    fixed_cidr: str = setting("", "Range of the default bridge's subnet for container addresses")
    default_gateway: str = setting("", "Default gateway for containers on the default bridge")
    ipv6: bool = setting(False, "Enable IPv6 on the default bridge")
    fixed_cidr_v6: str = setting("", "IPv6 subnet of the default bridge")
    mtu: int = setting(0, "MTU of the default bridge")
    icc: bool = setting(True, "Enable inter-container communication on the default bridge")
    ip_masq: bool = setting(True, "Enable IP masquerading on the default bridge")
    iptables: bool = setting(True, "Add firewall rules; if false, the administrator manages them")
    ip6tables: bool | None = setting(
        None, "Add IPv6 firewall rules; defaults to the value of iptables", SettingKind.BOOLEAN
    )
    userland_proxy: bool = setting(
        True, "Proxy published ports through the daemon if iptables is false"
    )
    publish_mode: str = setting("open", "firewall: published ports obey ufw or firewalld")
    domains: Mapping[str, str] = setting(
        dict,
        "Domain setting: email, acme, acme-root, folder or trusted-proxies",
        SettingKind.MAP,
        live=True,
    )
    ip: str = setting("0.0.0.0", "Default host address for published ports")
    ip_forward: bool = setting(True, "Enable IP forwarding")
    ip_forward_no_drop: bool = setting(
        False, "Don't block other forwarded traffic when enabling IP forwarding"
    )
    default_address_pools: tuple[tuple[str, int], ...] = setting(
        (),
        "Address pools for networks (base=10.10.0.0/16,size=24)",
        SettingKind.POOLS,
        flag="default-address-pool",
    )
    default_network_opts: Mapping[str, Mapping[str, str]] = setting(
        dict,
        "Default driver option for new networks (bridge=OPTION=VALUE)",
        SettingKind.OPTIONS,
        flag="default-network-opt",
    )
    host_gateway_ips: tuple[str, ...] = setting(
        (), "IP address that host-gateway resolves to (one IPv4, one IPv6)", flag="host-gateway-ip"
    )
    dns: tuple[str, ...] = setting((), "DNS server to use")
    dns_opts: tuple[str, ...] = setting((), "DNS option to use", flag="dns-opt")
    dns_search: tuple[str, ...] = setting((), "DNS search domain to use")

    # container defaults
    default_runtime: str = setting("", "Default OCI runtime for containers", live=True)
    runtimes: Mapping[str, RuntimeChoice] = setting(
        dict,
        "Register an OCI runtime (name=path)",
        SettingKind.RUNTIMES,
        flag="add-runtime",
        live=True,
    )
    exec_opts: tuple[str, ...] = setting(
        (),
        "Cgroup driver: native.cgroupdriver=systemd or cgroupfs",
        flag="exec-opt",
    )
    cgroup_parent: str = setting("", "Parent cgroup for containers: a path or a systemd slice")
    default_cgroupns_mode: str = setting(
        "", "Default cgroup namespace mode: host or private", live=True
    )
    default_ipc_mode: str = setting("", "Default IPC mode: private or shareable", live=True)
    default_shm_size: int = setting(
        0, "Default size of /dev/shm in containers (64m)", SettingKind.SIZE, live=True
    )
    default_ulimits: Mapping[str, tuple[int, int]] = setting(
        dict,
        "Default ulimit for containers (nofile=1024:2048)",
        SettingKind.ULIMITS,
        flag="default-ulimit",
    )
    init: bool = setting(False, "Run an init in containers to forward signals and reap processes")
    init_path: str = setting("", "Path to the init binary")
    userns_remap: str = setting(
        "", "User namespace remapping: default, USER[:GROUP], UID[:GID] or FIRST-LAST"
    )
    no_new_privileges: bool = setting(False, "Set no-new-privileges for containers")
    selinux_enabled: bool = setting(
        False, "No effect if SELinux is disabled; otherwise refused, because labels aren't set"
    )
    seccomp_profile: str = setting("", "Path to the default seccomp profile, or unconfined")
    cdi_spec_dirs: tuple[str, ...] = setting(
        ("/etc/cdi", "/var/run/cdi"),
        "Directory of CDI spec files, lowest priority first",
        flag="cdi-spec-dir",
    )
    log_driver: str = setting("json-file", "Default log driver")
    log_opts: Mapping[str, str] = setting(
        dict, "Default log driver option", SettingKind.MAP, flag="log-opt"
    )
    default_stop_timeout: int = setting(
        10, "Default seconds between a container's stop signal and SIGKILL", live=True
    )
    live_restore: bool = setting(
        True, "Keep containers running while the daemon is down", live=True
    )
    shutdown_timeout: int = setting(
        15, "Seconds that containers without a stop timeout get at daemon shutdown", live=True
    )

    # registries and builds
    insecure_registries: tuple[str, ...] = setting(
        (),
        "Registry that may use plain HTTP or unverified TLS",
        flag="insecure-registry",
        live=True,
    )
    registry_mirrors: tuple[str, ...] = setting(
        (), "Preferred mirror of Docker Hub", flag="registry-mirror", live=True
    )
    registries: Mapping[str, tuple[str, ...]] = setting(
        dict, "Mirrors for individual registries", SettingKind.REGISTRIES, flag="", live=True
    )
    default_registry: str = setting(
        "", "Registry (HOST[:PORT]) to use instead of Docker Hub", live=True
    )
    max_concurrent_downloads: int = setting(
        3, "Maximum concurrent layer downloads per pull", live=True
    )
    max_concurrent_uploads: int = setting(5, "Maximum concurrent layer uploads per push", live=True)
    max_download_attempts: int = setting(5, "Maximum download attempts per layer", live=True)
    update_interval: str = setting("1h", "Interval between checks for image updates", live=True)
    update_window: str = setting(
        "", "Time window for automatic updates, in local time (02:00-05:00)", live=True
    )
    http_proxy: str = setting("", "HTTP proxy; overrides HTTP_PROXY")
    https_proxy: str = setting("", "HTTPS proxy; overrides HTTPS_PROXY")
    no_proxy: str = setting("", "Hosts and networks that bypass the proxy; overrides NO_PROXY")
    builder: BuilderConfig = setting(
        BuilderConfig,
        "Builder limits, build cache limits and entitlements",
        SettingKind.BUILDER,
        flag="",
    )

    # swarms
    swarm_default_advertise_addr: str = setting(
        "", "Default address or interface to advertise to other swarm nodes"
    )
    node_generic_resources: tuple[str, ...] = setting(
        (), "Resource that tasks can reserve (gpu=NAME, ssd=2)", flag="node-generic-resource"
    )
    swarm_etcd_endpoints: tuple[str, ...] = setting(
        (),
        "URL of an external etcd for the swarm, instead of the one that the daemon runs",
        flag="swarm-etcd-endpoint",
    )
    swarm_etcd_prefix: str = setting(
        "", "Key prefix of the swarm in the external etcd (/sampan/v1/)"
    )
    swarm_etcd_ca: str = setting("", "CA certificate for verifying the external etcd")
    swarm_etcd_cert: str = setting("", "Path to the client certificate for the external etcd")
    swarm_etcd_key: str = setting("", "Path to the client key for the external etcd")
    swarm_etcd_user: str = setting("", "Username for the external etcd")
    swarm_etcd_password_file: str = setting("", "Path to the password file for the external etcd")

    @property
    def is_tls_enabled(self) -> bool:
        """True with `tls`, or if `tlsverify` is given with either value."""
        return bool(self.tls) or self.tls_verify is not None

    @property
    def cdi_directories(self) -> tuple[str, ...]:
        """The CDI spec directories, or () if the feature is disabled."""
        return tuple(filter(None, self.cdi_spec_dirs)) if self.features.get("cdi", True) else ()

    @property
    def cgroup_driver(self) -> str:
        """`systemd` or `cgroupfs`. The first exec option counts, as in dockerd."""
        return self.exec_opts[0].rpartition("=")[2] if self.exec_opts else "cgroupfs"

    @property
    def swarm_etcd(self) -> "ExternalEtcd | None":
        """The external etcd for swarms, if one is configured. Raises InvalidArgument."""
        settings = {
            "prefix": self.swarm_etcd_prefix,
            "ca": self.swarm_etcd_ca,
            "certificate": self.swarm_etcd_cert,
            "key": self.swarm_etcd_key,
            "user": self.swarm_etcd_user,
            "password_file": self.swarm_etcd_password_file,
        }
        if not self.swarm_etcd_endpoints and not any(settings.values()):
            return None
        from sampan.swarm.etcd.external import parse_external_etcd  # rarely needed

        return parse_external_etcd(self.swarm_etcd_endpoints, **settings)


SETTINGS = list_settings(DaemonConfig)
