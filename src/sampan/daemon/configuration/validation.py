"""Validates a configuration without inspecting the host."""

import ipaddress
import re

from sampan.daemon.configuration.config import DaemonConfig
from sampan.daemon.configuration.dockerd_settings import KNOWN_FEATURES
from sampan.engine.domains.settings import parse_settings
from sampan.engine.trash.rules import parse_limits
from sampan.errors import InvalidArgument
from sampan.lib.log import FORMATS, LEVELS
from sampan.logs import drivers as log_drivers
from sampan.network.options import is_interface_name
from sampan.recorder.settings import parse_recorder_settings
from sampan.registry import settings as registries
from sampan.runtime import runtimes
from sampan.wire.services import parse_generic_resource

_POSITIVE_FIELDS = ("max_concurrent_downloads", "max_concurrent_uploads", "max_download_attempts")
_EXEC_OPTIONS = {"native.cgroupdriver=cgroupfs", "native.cgroupdriver=systemd"}
_CHOICES = {
    "log_format": FORMATS,
    "publish_mode": ("open", "firewall"),
    "default_cgroupns_mode": ("", "host", "private"),
    "default_ipc_mode": ("", "private", "shareable"),
}


def validate_config(config: DaemonConfig) -> None:
    """Raise InvalidArgument for the first invalid setting."""
    if config.log_level not in LEVELS:
        raise InvalidArgument(f"unable to parse logging level: {config.log_level}")
    _check_values(config)
    parse_limits(config.trash)
    parse_settings(config.domains)
    parse_recorder_settings(config.recorder)
    if config.default_runtime not in {"", *runtimes.BUILT_IN_RUNTIMES, *config.runtimes}:
        raise InvalidArgument(
            f"specified default runtime '{config.default_runtime}' does not exist"
        )
    try:
        log_drivers.check_defaults(config.log_driver, config.log_opts)
    except InvalidArgument as error:
        raise InvalidArgument(f"failed to set log opts: {error.message}") from error
    for label in config.labels:
        if not re.fullmatch(r"[^=]+=.*", label):
            raise InvalidArgument(
                f"bad attribute format: {label}: "
                'each entry of "labels" in daemon.json, and each --label, must be KEY=VALUE'
            )
    for resource in config.node_generic_resources:
        parse_generic_resource(resource)
    for host in config.hosts:
        check_host(host)
    _check_networks(config)
    if unknown := set(config.exec_opts) - _EXEC_OPTIONS:
        raise InvalidArgument(
            f"exec-opts can't be {', '.join(sorted(unknown))}: "
            "the only option is native.cgroupdriver=cgroupfs or systemd"
        )
    # Reading the property validates the etcd settings.
    _ = config.swarm_etcd
    for registry in config.insecure_registries:
        if re.search(r"[\s]|://", registry):
            raise InvalidArgument(f"insecure registry {registry} is not valid")
    registries.check_registry_settings(
        registries.RegistrySettings(
            mirrors=config.registry_mirrors,
            mirrors_of=config.registries,
            default=config.default_registry,
        )
    )


def _check_values(config: DaemonConfig) -> None:
    """Raise InvalidArgument for an invalid number, choice, feature, address or update schedule."""
    for name in _POSITIVE_FIELDS:
        if (number := getattr(config, name)) < 1:
            raise InvalidArgument(f"invalid {name.replace('_', ' ')}: {number}")
    for name, choices in _CHOICES.items():
        if (text := getattr(config, name)) not in choices:
            allowed = ", ".join(filter(None, choices))
            raise InvalidArgument(
                f"invalid {name.replace('_', '-')} {text}: must be one of {allowed}"
            )
    if not -1000 <= config.oom_score_adjust <= 1000:
        raise InvalidArgument(f"invalid oom-score-adjust: {config.oom_score_adjust}")
    if (
        unknown := {name for name, is_enabled in config.features.items() if is_enabled}
        - KNOWN_FEATURES
    ):
        raise InvalidArgument(f"unknown feature {', '.join(sorted(unknown))}")
    if config.metrics_addr and not re.fullmatch(r".*:[0-9]{1,5}", config.metrics_addr):
        raise InvalidArgument(f"invalid metrics-addr {config.metrics_addr}: must be HOST:PORT")
    if config.update_window or config.update_interval != DaemonConfig().update_interval:
        from sampan.engine.auto_updates import rules  # rarely needed

        # Called only to validate the values.
        rules.is_window_open(config.update_window, 0)
        rules.parse_interval_ns(config.update_interval)


def check_host(host: str) -> None:
    """Raise InvalidArgument unless a `-H` value is a unix://, tcp:// or fd:// address."""
    scheme, separator, rest = host.partition("://")
    if not separator or scheme not in {"unix", "tcp", "fd"} or (scheme == "unix" and not rest):
        raise InvalidArgument(
            f'invalid argument "{host}" for "-H, --host" flag: Invalid bind address format: {host}'
        )


def _check_networks(config: DaemonConfig) -> None:
    """Raise InvalidArgument for invalid or contradictory network and firewall settings."""
    if config.bridge and not is_interface_name(config.bridge):
        raise InvalidArgument(f"invalid bridge name: {config.bridge}")
    if config.bip:
        if config.bridge == "none":
            raise InvalidArgument("bip can't be used without the default bridge (bridge none)")
        _check_bip(config.bip)
    if not config.iptables and not config.icc:
        raise InvalidArgument(
            "you specified --iptables=false with --icc=false. ICC=false uses iptables to function. "
            "Please set --icc or --iptables to true"
        )
    if config.ip6tables and not config.iptables:
        raise InvalidArgument("ip6tables can't be true without iptables: enable both or neither")
    gateways = [config.default_gateway] if config.default_gateway else []
    for text in (*config.dns, config.ip, *config.host_gateway_ips, *gateways):
        _check_address(text)
    if config.fixed_cidr:
        _check_subnet(config.fixed_cidr, 4)
    if config.mtu < 0:
        raise InvalidArgument(f"invalid default MTU: {config.mtu}")
    if config.fixed_cidr_v6:
        _check_subnet(config.fixed_cidr_v6, 6)
    for base, size in config.default_address_pools:
        try:
            network = ipaddress.ip_network(base)
        except ValueError:
            raise InvalidArgument(f"invalid base pool {base!r}") from None
        if not network.prefixlen <= size <= network.max_prefixlen:
            raise InvalidArgument(f"invalid pool size {size} for base {base}")


def _check_subnet(text: str, version: int) -> None:
    """Raise InvalidArgument unless the text is a network of this IP version, without host bits."""
    try:
        is_valid = ipaddress.ip_network(text).version == version
    except ValueError:
        is_valid = False
    if not is_valid:
        raise InvalidArgument(f"invalid CIDR address: {text}")


def _check_bip(text: str) -> None:
    """Raise InvalidArgument unless `text` is an IPv4 host address with a prefix length."""
    try:
        bridge = ipaddress.IPv4Interface(text if "/" in text else "")
    except ValueError:
        raise InvalidArgument(f"invalid CIDR address: {text}") from None
    if bridge.ip == bridge.network.network_address:
        raise InvalidArgument(f"bip {text} is a network address, not a host address")


def _check_address(text: str) -> None:
    """Raise InvalidArgument unless the text is an IPv4 or IPv6 address."""
    try:
        ipaddress.ip_address(text)
    except ValueError:
        raise InvalidArgument(f"{text} is not an ip address") from None
