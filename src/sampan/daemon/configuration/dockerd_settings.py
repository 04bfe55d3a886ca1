"""Settings of dockerd (20.10 to 29) that offer no choice here.

A value that describes what this engine does anyway is accepted, so that files and units written for
dockerd work as they are. Any other value is refused with the reason.
"""

import re
from collections.abc import Callable
from typing import Any

from sampan.daemon.configuration.settings import Setting, SettingKind
from sampan.errors import InvalidArgument
from sampan.lib.dataclass import dataclass
from sampan.wire.versions import MAXIMUM, parse_version


@dataclass(frozen=True, slots=True)
class FixedSetting:
    """A setting without a choice. `fits` tells whether a value is accepted."""

    setting: Setting
    fits: Callable[[Any], bool]
    reason: str


def _declare(
    name: str,
    kind: SettingKind,
    reason: str,
    fits: Callable[[Any], bool] | None = None,
    *,
    key: str | None = None,
    short: str = "",
) -> FixedSetting:
    """Declare a setting without a choice. Without `fits`, only off or empty is accepted."""
    setting = Setting(name, name if key is None else key, kind, "", reason, short)
    return FixedSetting(setting, fits or (lambda value: not value), reason)


def _accept_one_of(*values: str) -> Callable[[Any], bool]:
    """Return a predicate that is true only for the given values."""
    return lambda value: value in values


def _accept_any(_: Any) -> bool:
    return True


def _is_on(value: Any) -> bool:
    return bool(value)


def _is_served(version: str) -> bool:
    """Return whether `version` is an API version that isn't newer than ours."""
    return re.fullmatch(r"\d+\.\d+", version) is not None and parse_version(version) <= MAXIMUM


def _are_foreign_options(options: Any) -> bool:
    """Return whether all options belong to other storage drivers, and so have no effect."""
    return all(option.startswith(_OTHERS_OPTIONS) for option in options)


# Layers are kept with overlayfs whatever is said: it works on the file systems of the others, too,
# and what containers see is the same.
_STORAGE_DRIVERS = (
    "overlay2",
    "overlayfs",
    "overlay",
    "fuse-overlayfs",
    "btrfs",
    "zfs",
    "vfs",
    "aufs",
    "devicemapper",
)
_OTHERS_OPTIONS = ("overlay2.override_kernel_check=", "btrfs.", "zfs.", "dm.")
_NO_PLUGINS = "there are no plugins"
_NO_CONTAINERD = "there is no containerd"
_RULES = "published ports and the containers' way out are made of the kernel's rules"

FIXED = (
    _declare(
        "storage-driver",
        SettingKind.TEXT,
        "it is no driver of Docker's",
        _accept_one_of("", *_STORAGE_DRIVERS),
        short="s",
    ),
    _declare(
        "storage-opt",
        SettingKind.LIST,
        "overlayfs gets no options",
        _are_foreign_options,
        key="storage-opts",
    ),
    _declare("containerd", SettingKind.TEXT, _NO_CONTAINERD, _accept_any),
    _declare("containerd-namespace", SettingKind.TEXT, _NO_CONTAINERD, _accept_any),
    _declare(
        "containerd-plugins-namespace",
        SettingKind.TEXT,
        _NO_CONTAINERD,
        _accept_any,
        key="containerd-plugin-namespace",
    ),
    _declare("cri-containerd", SettingKind.BOOLEAN, _NO_CONTAINERD),
    _declare("userland-proxy-path", SettingKind.TEXT, "ports need no process each", _accept_any),
    _declare(
        "firewall-backend", SettingKind.TEXT, _RULES, _accept_one_of("", "iptables", "nftables")
    ),
    _declare(
        "allow-direct-routing", SettingKind.BOOLEAN, "only published ports are reached from outside"
    ),
    _declare(
        "bridge-accept-fwmark", SettingKind.TEXT, "packets are let in by published ports alone"
    ),
    _declare("bip6", SettingKind.TEXT, "say the default bridge's IPv6 subnet by fixed-cidr-v6"),
    _declare("default-gateway-v6", SettingKind.TEXT, "the gateway of IPv6 is the bridge itself"),
    _declare(
        "network-control-plane-mtu",
        SettingKind.INTEGER,
        "there is no gossip among nodes",
        _accept_any,
    ),
    _declare("network-diagnostic-port", SettingKind.INTEGER, "there is no diagnostic server"),
    _declare("", SettingKind.BOOLEAN, "it is the flag --rootless", key="rootless"),
    _declare(
        "authorization-plugin",
        SettingKind.LIST,
        _NO_PLUGINS,
        key="authorization-plugins",
    ),
    _declare(
        "nri-opts", SettingKind.ANY, _NO_PLUGINS, lambda value: "true" not in str(value).lower()
    ),
    _declare("api-cors-header", SettingKind.TEXT, "the API is not for browsers"),
    _declare(
        "allow-nondistributable-artifacts",
        SettingKind.LIST,
        "only images for Windows have them",
        _accept_any,
    ),
    _declare("cpu-rt-period", SettingKind.INTEGER, "real-time limits are set by container"),
    _declare("cpu-rt-runtime", SettingKind.INTEGER, "real-time limits are set by container"),
    _declare("raw-logs", SettingKind.BOOLEAN, "the log has no colours", _accept_any),
    _declare(
        "restart",
        SettingKind.BOOLEAN,
        "containers restart by their own policy",
        _is_on,
        key="",
        short="r",
    ),
    # keys without a flag
    _declare(
        "",
        SettingKind.TEXT,
        "a node's key is made by itself",
        _accept_any,
        key="deprecated-key-path",
    ),
    _declare(
        "", SettingKind.TEXT, f"versions go up to {MAXIMUM}", _is_served, key="min-api-version"
    ),
    _declare(
        "",
        SettingKind.BOOLEAN,
        "there is none any more",
        _accept_any,
        key="disable-legacy-registry",
    ),
    _declare(
        "",
        SettingKind.INTEGER,
        "managers agree by etcd",
        _accept_any,
        key="swarm-raft-heartbeat-tick",
    ),
    _declare(
        "",
        SettingKind.INTEGER,
        "managers agree by etcd",
        _accept_any,
        key="swarm-raft-election-tick",
    ),
    _declare(
        "",
        SettingKind.TEXT,
        "containers get the host's own, or the name servers of `dns`",
        _accept_one_of("", "/etc/resolv.conf"),
        key="resolv-conf",
    ),
    _declare(
        "cluster-store", SettingKind.TEXT, "networks of several machines are those of a swarm"
    ),
    _declare(
        "cluster-advertise", SettingKind.TEXT, "networks of several machines are those of a swarm"
    ),
    _declare(
        "cluster-store-opt",
        SettingKind.MAP,
        "networks of several machines are those of a swarm",
        key="cluster-store-opts",
    ),
)
FIXED_BY_KEY = {each.setting.key: each for each in FIXED if each.setting.key}
FIXED_BY_FLAG = {each.setting.flag: each for each in FIXED if each.setting.flag}

RENAMED = {"graph": "data-root", "default-init": "init-path"}
FEATURES = frozenset(
    {"buildkit", "containerd-snapshotter", "cdi", "time-namespaces", "windows-dns-proxy"}
)


def check_fixed(name: str, fixed: FixedSetting, value: Any) -> None:
    """Raise InvalidArgument unless the value is accepted. `name` is the flag or key as given."""
    if not fixed.fits(value):
        shown = str(value).lower() if isinstance(value, bool) else value
        raise InvalidArgument(f"{name} can't be {shown}: {fixed.reason}")
