"""The daemon's configuration: one frozen record, and with it the one list of its settings.

Names are dockerd's, so that its daemon.json and command lines work unchanged. Empty texts mean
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
from sampan.lib.structs import NoteCollector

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


class DaemonConfig(Struct, metaclass=NoteCollector, frozen=True):
    # the process and its places
    config_file: Path = setting(DEFAULT_CONFIG_FILE, "Daemon configuration file", key="")
    data_root: Path = setting(DEFAULT_DATA_ROOT, "Root of persistent state")
    exec_root: Path = setting(DEFAULT_EXEC_ROOT, "Root of execution state")
    pidfile: Path = setting(DEFAULT_PIDFILE, "Path of the PID file", short="p")
    debug: bool = setting(False, "Enable debug mode", short="D", live=True)
    log_level: str = setting("info", "debug, info, warn, error or fatal", short="l", live=True)
    log_format: str = setting("text", "Format of the daemon's own log: text or json")
    oom_score_adjust: int = setting(
        0, "Set the oom_score_adj of the daemon (-1000 to 1000); 0 leaves it"
    )
    labels: tuple[str, ...] = setting(
        (), "Label of the daemon (key=value)", flag="label", live=True
    )
    metrics_addr: str = setting("", "Address (HOST:PORT) that serves Prometheus' metrics")
    experimental: bool = setting(False, "Tell clients that experimental features are on")
    features: Mapping[str, bool] = setting(
        dict, "Switch a feature on or off (buildkit=false)", SettingKind.SWITCHES, flag="feature"
    )
    validate: bool = setting(False, "Check the configuration and exit", key="")
    detach: bool = setting(
        False, "Run in the background; return when the engine answers", key="", short="d"
    )
    rootless: bool = setting(False, "Run as an ordinary account, in a user namespace", key="")
    trash: Mapping[str, str] = setting(
        dict, "Limit of the trash: keep=72h (0 turns it off), max=10% (or 20g)", SettingKind.MAP
    )
    recorder: Mapping[str, str] = setting(
        dict, "Limit of the recorder: keep=30d, max=50m; calm=5m ends a problem", SettingKind.MAP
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
        "Use TLS and let in only clients with a certificate",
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
    fixed_cidr: str = setting("", "Part of the default bridge's subnet that containers get")
    default_gateway: str = setting("", "Gateway of containers on the default bridge")
    ipv6: bool = setting(False, "IPv6 on the default bridge")
    fixed_cidr_v6: str = setting("", "IPv6 subnet of the default bridge")
    mtu: int = setting(0, "MTU of the default bridge")
    icc: bool = setting(True, "Containers of the default bridge reach each other")
    ip_masq: bool = setting(True, "Masquerade the default bridge")
    iptables: bool = setting(
        True, "Write firewall rules; false: they are the administrator's alone"
    )
    ip6tables: bool | None = setting(
        None, "Write those for IPv6, too; unless said otherwise as iptables", SettingKind.BOOLEAN
    )
    userland_proxy: bool = setting(
        True, "Carry published ports through the daemon where iptables is false"
    )
    publish_mode: str = setting("open", "firewall: published ports obey ufw or firewalld")
    domains: Mapping[str, str] = setting(
        dict,
        "Domains' email, acme, acme-root, folder or trusted-proxies",
        SettingKind.MAP,
        live=True,
    )
    ip: str = setting("0.0.0.0", "Default address of published ports")
    ip_forward: bool = setting(True, "Switch forwarding on")
    ip_forward_no_drop: bool = setting(
        False, "Leave the host open to forward for others when switching forwarding on"
    )
    default_address_pools: tuple[tuple[str, int], ...] = setting(
        (),
        "Address pools for networks (base=10.10.0.0/16,size=24)",
        SettingKind.POOLS,
        flag="default-address-pool",
    )
    default_network_opts: Mapping[str, Mapping[str, str]] = setting(
        dict,
        "Default option of new networks of a driver (bridge=OPTION=VALUE)",
        SettingKind.OPTIONS,
        flag="default-network-opt",
    )
    host_gateway_ips: tuple[str, ...] = setting(
        (), "Address that host-gateway stands for (one of each family)", flag="host-gateway-ip"
    )
    dns: tuple[str, ...] = setting((), "DNS server to use")
    dns_opts: tuple[str, ...] = setting((), "DNS option to use", flag="dns-opt")
    dns_search: tuple[str, ...] = setting((), "DNS search domain to use")

    # what containers get unless they say otherwise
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
        "Who makes containers' control groups: native.cgroupdriver=systemd or cgroupfs",
        flag="exec-opt",
    )
    cgroup_parent: str = setting("", "Parent of containers' control groups: a path or a slice")
    default_cgroupns_mode: str = setting(
        "", "Cgroup namespace of containers: host or private", live=True
    )
    default_ipc_mode: str = setting("", "IPC mode of containers: private or shareable", live=True)
    default_shm_size: int = setting(
        0, "Size of containers' /dev/shm (64m)", SettingKind.SIZE, live=True
    )
    default_ulimits: Mapping[str, tuple[int, int]] = setting(
        dict, "Ulimit of containers (nofile=1024:2048)", SettingKind.ULIMITS, flag="default-ulimit"
    )
    init: bool = setting(False, "Run an init in containers that forwards signals, reaps processes")
    init_path: str = setting("", "Path to that init")
    userns_remap: str = setting(
        "", "Users that those of containers are: default, USER[:GROUP], UID[:GID] or FIRST-LAST"
    )
    no_new_privileges: bool = setting(False, "Set no-new-privileges for containers")
    selinux_enabled: bool = setting(
        False, "Without effect where SELinux is off; refused elsewhere: labels aren't set"
    )
    seccomp_profile: str = setting("", "Path to containers' seccomp profile, or unconfined")
    cdi_spec_dirs: tuple[str, ...] = setting(
        ("/etc/cdi", "/var/run/cdi"), "Folder of CDI files, weakest first", flag="cdi-spec-dir"
    )
    log_driver: str = setting("json-file", "Default driver of logs")
    log_opts: Mapping[str, str] = setting(
        dict, "Default option of the log driver", SettingKind.MAP, flag="log-opt"
    )
    default_stop_timeout: int = setting(
        10, "Seconds from a container's stop signal to its end by force", live=True
    )
    live_restore: bool = setting(
        True, "Containers run on while the daemon is down (but not the machine)", live=True
    )
    shutdown_timeout: int = setting(
        15, "Seconds that containers without a limit get to stop with the daemon", live=True
    )

    # registries and builds
    insecure_registries: tuple[str, ...] = setting(
        (),
        "Registry to speak plain HTTP or unverified TLS with",
        flag="insecure-registry",
        live=True,
    )
    registry_mirrors: tuple[str, ...] = setting(
        (), "Preferred mirror of Docker Hub", flag="registry-mirror", live=True
    )
    registries: Mapping[str, tuple[str, ...]] = setting(
        dict, "Mirrors of single registries", SettingKind.REGISTRIES, flag="", live=True
    )
    default_registry: str = setting("", "Registry (HOST[:PORT]) in Docker Hub's place", live=True)
    max_concurrent_downloads: int = setting(3, "Layers downloaded at once by each pull", live=True)
    max_concurrent_uploads: int = setting(5, "Layers uploaded at once by each push", live=True)
    max_download_attempts: int = setting(5, "How often a layer's download is tried", live=True)
    update_interval: str = setting("1h", "Time between two checks for image updates", live=True)
    update_window: str = setting("", "Local time of automatic updates (02:00-05:00)", live=True)
    http_proxy: str = setting("", "Proxy for HTTP, in place of HTTP_PROXY")
    https_proxy: str = setting("", "Proxy for HTTPS, in place of HTTPS_PROXY")
    no_proxy: str = setting("", "Hosts and networks that need no proxy, in place of NO_PROXY")
    builder: BuilderConfig = setting(
        BuilderConfig,
        "Bounds of the builder and of its cache, rights of builds",
        SettingKind.BUILDER,
        flag="",
    )

    # swarms
    swarm_default_advertise_addr: str = setting(
        "", "Address or interface that a swarm's other nodes find this one at"
    )
    node_generic_resources: tuple[str, ...] = setting(
        (), "Resource that tasks can reserve (gpu=NAME, ssd=2)", flag="node-generic-resource"
    )
    swarm_etcd_endpoints: tuple[str, ...] = setting(
        (),
        "URL of an etcd for this node's swarm, in place of one of the daemon's own",
        flag="swarm-etcd-endpoint",
    )
    swarm_etcd_prefix: str = setting("", "Where the swarm's keys are in that etcd (/sampan/v1/)")
    swarm_etcd_ca: str = setting("", "Trust that etcd's cert only if signed by this CA")
    swarm_etcd_cert: str = setting("", "Path to certificate file to show that etcd")
    swarm_etcd_key: str = setting("", "Path to key file of that certificate")
    swarm_etcd_user: str = setting("", "User of that etcd, where it asks for one")
    swarm_etcd_password_file: str = setting("", "Path to a file with that user's password")

    @property
    def tls_on(self) -> bool:
        """True with `tls`, or if `tlsverify` is given with either value."""
        return bool(self.tls) or self.tls_verify is not None

    @property
    def cdi_folders(self) -> tuple[str, ...]:
        """The folders of CDI files; none if the feature is off."""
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
        from sampan.swarm.etcd.external import external_etcd  # few have one

        return external_etcd(self.swarm_etcd_endpoints, **settings)


SETTINGS = list_settings(DaemonConfig)
