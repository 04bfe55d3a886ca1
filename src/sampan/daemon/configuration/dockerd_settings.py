"""Settings of dockerd (20.10 to 29) that are not configurable in Sampan.

A value that describes what this engine does anyway is accepted, so that files and units written for
dockerd work unchanged. Any other value is rejected with the reason.
"""

import re
from collections.abc import Callable
from operator import not_
from typing import Any

from msgspec import Struct

from sampan.daemon.configuration.settings import Setting, SettingKind
from sampan.wire.versions import MAX_API_VERSION, parse_version


class FixedSetting(Struct, frozen=True):
    """A setting that is not configurable. `accepts` returns whether a value is accepted."""

    setting: Setting
    accepts: Callable[[Any], bool]

    def explain_refusal(self, name: str, value: Any) -> str:
        """Return why the value is refused, or "". `name` is the flag or key as given."""
        value_text = str(value).lower() if isinstance(value, bool) else value
        return (
            ""
            if self.accepts(value)
            else f"{name} can't be {value_text}: {self.setting.description}"
        )


def _declare_fixed(
    names: str,
    kind: SettingKind,
    reason: str,
    accepts: Callable[[Any], bool] = not_,
    short: str = "",
) -> list[FixedSetting]:
    """Declare space-separated settings; by default only false or empty values are accepted.

    Each entry is a name, or `flag/key` where these differ or one is missing.
    """
    pairs = (name.split("/") if "/" in name else (name, name) for name in names.split())
    return [
        FixedSetting(Setting(flag, key, kind, "", reason, short), accepts) for flag, key in pairs
    ]


def _accept_one_of(values: str) -> Callable[[Any], bool]:
    """Return a predicate that accepts "" and the space-separated values."""
    return lambda value: value in {"", *values.split()}


def _accept_any(_: Any) -> bool:
    return True


def _is_supported_api_version(version: str) -> bool:
    """Return whether `version` is an API version that isn't newer than ours."""
    return (
        re.fullmatch(r"\d+\.\d+", version) is not None and parse_version(version) <= MAX_API_VERSION
    )


def _are_foreign_options(options: Any) -> bool:
    """Return whether all options belong to other storage drivers, and so have no effect."""
    return all(option.startswith(_OTHER_DRIVER_OPTIONS) for option in options)


# Layers always use overlayfs. It also works on the other drivers' file systems, and containers see
# no difference.
_STORAGE_DRIVERS = "overlay2 overlayfs overlay fuse-overlayfs btrfs zfs vfs aufs devicemapper"
_OTHER_DRIVER_OPTIONS = ("overlay2.override_kernel_check=", "btrfs.", "zfs.", "dm.")
_NO_PLUGINS = "plugins are not supported"
_NO_CONTAINERD = "Sampan doesn't use containerd"
_NEEDS_FIREWALL_RULES = "published ports and container egress need kernel firewall rules"
_USES_HOST_DNS = "containers use the host's name servers, or those of `dns`"
_NEEDS_SWARM = "multi-host networks need a swarm"

_TEXT = SettingKind.TEXT
_BOOLEAN = SettingKind.BOOLEAN
_NUMBER = SettingKind.INTEGER
_LIST = SettingKind.LIST

FIXED_SETTINGS = (
    *_declare_fixed(
        "storage-driver",
        _TEXT,
        "it is not a Docker storage driver",
        _accept_one_of(_STORAGE_DRIVERS),
        "s",
    ),
    *_declare_fixed(
        "storage-opt/storage-opts", _LIST, "overlayfs takes no options", _are_foreign_options
    ),
    *_declare_fixed("containerd containerd-namespace", _TEXT, _NO_CONTAINERD, _accept_any),
    *_declare_fixed(
        "containerd-plugins-namespace/containerd-plugin-namespace",
        _TEXT,
        _NO_CONTAINERD,
        _accept_any,
    ),
    *_declare_fixed("cri-containerd", _BOOLEAN, _NO_CONTAINERD),
    *_declare_fixed(
        "userland-proxy-path", _TEXT, "published ports don't use a proxy process", _accept_any
    ),
    *_declare_fixed(
        "firewall-backend", _TEXT, _NEEDS_FIREWALL_RULES, _accept_one_of("iptables nftables")
    ),
    *_declare_fixed(
        "allow-direct-routing", _BOOLEAN, "only published ports are reachable from outside"
    ),
    *_declare_fixed(
        "bridge-accept-fwmark", _TEXT, "incoming packets are accepted only on published ports"
    ),
    *_declare_fixed("bip6", _TEXT, "set the default bridge's IPv6 subnet with fixed-cidr-v6"),
    *_declare_fixed("default-gateway-v6", _TEXT, "the IPv6 gateway is always the bridge"),
    *_declare_fixed(
        "network-control-plane-mtu", _NUMBER, "nodes don't use a gossip protocol", _accept_any
    ),
    *_declare_fixed("network-diagnostic-port", _NUMBER, "there is no diagnostic server"),
    *_declare_fixed("/rootless", _BOOLEAN, "use the flag --rootless"),
    *_declare_fixed("authorization-plugin/authorization-plugins", _LIST, _NO_PLUGINS),
    *_declare_fixed(
        "nri-opts", SettingKind.ANY, _NO_PLUGINS, lambda options: "true" not in str(options).lower()
    ),
    *_declare_fixed("api-cors-header", _TEXT, "the API doesn't support CORS"),
    *_declare_fixed(
        "allow-nondistributable-artifacts",
        _LIST,
        "only Windows images have such layers",
        _accept_any,
    ),
    *_declare_fixed(
        "cpu-rt-period cpu-rt-runtime", _NUMBER, "real-time limits are set per container"
    ),
    *_declare_fixed("raw-logs", _BOOLEAN, "the log has no colours", _accept_any),
    *_declare_fixed("restart/", _BOOLEAN, "each container has its own restart policy", bool, "r"),
    *_declare_fixed(
        "/deprecated-key-path", _TEXT, "node keys are generated automatically", _accept_any
    ),
    *_declare_fixed(
        "/min-api-version",
        _TEXT,
        f"the highest API version is {MAX_API_VERSION}",
        _is_supported_api_version,
    ),
    *_declare_fixed("/disable-legacy-registry", _BOOLEAN, "this setting is obsolete", _accept_any),
    *_declare_fixed(
        "/swarm-raft-heartbeat-tick", _NUMBER, "managers use etcd for consensus", _accept_any
    ),
    *_declare_fixed(
        "/swarm-raft-election-tick", _NUMBER, "managers use etcd for consensus", _accept_any
    ),
    *_declare_fixed("/resolv-conf", _TEXT, _USES_HOST_DNS, _accept_one_of("/etc/resolv.conf")),
    *_declare_fixed("cluster-store cluster-advertise", _TEXT, _NEEDS_SWARM),
    *_declare_fixed("cluster-store-opt/cluster-store-opts", SettingKind.MAP, _NEEDS_SWARM),
)
FIXED_BY_KEY = {fixed.setting.key: fixed for fixed in FIXED_SETTINGS if fixed.setting.key}
FIXED_BY_FLAG = {fixed.setting.flag: fixed for fixed in FIXED_SETTINGS if fixed.setting.flag}

RENAMED_KEYS = {"graph": "data-root", "default-init": "init-path"}
KNOWN_FEATURES = frozenset(
    {"buildkit", "containerd-snapshotter", "cdi", "time-namespaces", "windows-dns-proxy"}
)
