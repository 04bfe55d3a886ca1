"""Read the update policy from labels, and decide whether an update needs downtime. Pure."""

import re
from collections.abc import Iterable, Mapping

from msgspec import Struct

from sampan.engine.containers.create.ports import list_port_requests
from sampan.engine.containers.record import Container, NetworkMembership
from sampan.engine.containers.run.health_rules import make_probe
from sampan.errors import InvalidArgument
from sampan.lib.go.goduration import parse_duration_ns
from sampan.lib.units import NANOS
from sampan.network.model import BRIDGE, HOST, NULL_DRIVER
from sampan.wire.containers import parse_container_mode
from sampan.wire.extensions.labels import UPDATE_SETTING

DEFAULT_READY_TIMEOUT_S = 60.0
# Many programs can use these at once. Others, such as USB sticks and tuners, may serve only one.
_SHARED_DEVICES = re.compile(r"/dev/(dri(/.*)?|nvidia.*|kfd|net/tun|fuse|kvm|kmsg|null|u?random)")


class ReplacePolicy(Struct, frozen=True):
    stop_first: bool
    share_volumes: bool
    drain_s: float  # for the old container's connections
    timeout_s: float | None  # for the new container to become ready; None if it isn't set
    monitor_s: float  # how long it must stay up, if it has no health check
    snapshot: str  # auto, true or false


def read_policy(labels: Mapping[str, str]) -> ReplacePolicy:
    """Read the policy from the labels that a container's creator set.

    Raises InvalidArgument. Defaults: rolling order, no shared volumes, drain 30s, monitor 5s,
    snapshot auto.
    """

    def read_choice(key: str, *choices: str) -> str:
        text = labels.get(UPDATE_SETTING + key, choices[0])
        if text not in choices:
            raise InvalidArgument(
                f'invalid update setting {key} "{text}": use {" or ".join(choices)}'
            )
        return text

    def read_seconds(key: str, default: str) -> float:
        text = labels.get(UPDATE_SETTING + key, default)
        try:
            seconds = parse_duration_ns(text) / NANOS
        except ValueError:
            seconds = -1
        if seconds < 0:
            raise InvalidArgument(
                f'invalid update setting {key} "{text}": use a duration such as 30s'
            )
        return seconds

    return ReplacePolicy(
        stop_first=read_choice("order", "rolling", "stop-first") == "stop-first",
        share_volumes=read_choice("share-volumes", "false", "true") == "true",
        drain_s=read_seconds("drain", "30s"),
        timeout_s=read_seconds("timeout", "") if f"{UPDATE_SETTING}timeout" in labels else None,
        monitor_s=read_seconds("monitor", "5s"),
        snapshot=read_choice("snapshot", "auto", "true", "false"),
    )


def choose_timeout_s(policy: ReplacePolicy, container: Container) -> float:
    """Return a container's time to become ready: at least what its health check allows it.

    An explicit timeout overrides the check's default interval, but not the check's explicit
    timings.
    """
    timeout_s = DEFAULT_READY_TIMEOUT_S if policy.timeout_s is None else policy.timeout_s
    check = container.config.Healthcheck
    if check is None or (probe := make_probe(check, container.config.Shell)) is None:
        return timeout_s
    interval_ns = probe.interval_ns if policy.timeout_s is None else check.Interval
    return max(timeout_s, (probe.start_period_ns + probe.retries * interval_ns) / NANOS)


def explain_stop_first(
    old: Container,
    new: Container,
    policy: ReplacePolicy,
    others: Iterable[Container],
    *,
    has_shared_data: bool,
) -> str:
    """Return the first reason why the two containers can't run side by side; "" if they can.

    Reasons: the policy, an old container that isn't running, shared data, a host, shared or
    non-bridge network, a fixed address, a port that moves to another address, an exclusive device.
    """
    modes = {old.host.NetworkMode, new.host.NetworkMode}
    drivers = {
        membership.endpoint.driver for membership in old.networks.values() if membership.endpoint
    }
    owners = {parse_container_mode(other.host.NetworkMode) for other in others}
    reasons = {
        "its update settings require it": policy.stop_first,
        f"it is {old.state.status}": old.state.status != "running",
        "it has a writable volume": has_shared_data and not policy.share_volumes,
        "it uses the host's network": HOST in modes,
        "it uses another container's network": any(map(parse_container_mode, modes)),
        "other containers use its network": bool(owners & {old.id, old.name}),
        "it is on a non-bridge network": bool(drivers - {BRIDGE, NULL_DRIVER}),
        "it has a fixed address": any(map(_has_fixed_address, new.networks.values())),
        "a published port moves to another address": _has_moved_port(old, new),
        "it has a device": _has_exclusive_device(old) and _has_exclusive_device(new),
    }
    return next((reason for reason, applies in reasons.items() if applies), "")


def _has_exclusive_device(container: Container) -> bool:
    """Return whether the container maps a device that isn't known to be shareable."""
    devices = container.host.Devices or ()
    return any(not _SHARED_DEVICES.fullmatch(device.PathOnHost) for device in devices)


def _has_fixed_address(membership: NetworkMembership) -> bool:
    """Return whether a static IPv4, IPv6 or MAC address was requested."""
    addresses = membership.requested.IPAMConfig
    has_address = addresses and (addresses.IPv4Address or addresses.IPv6Address)
    return bool(membership.requested.MacAddress or has_address)


def _has_moved_port(old: Container, new: Container) -> bool:
    """Return whether a binding that only `new` requests needs a host port that `old` holds."""
    taken = {(port.proto, port.host_port) for port in old.ports}
    added = _list_bindings(new) - _list_bindings(old)
    return any((proto, port) in taken for proto, port, _ in added)


def _list_bindings(container: Container) -> set[tuple[str, int, str]]:
    """Return the requested port bindings as (protocol, host port, host IP)."""
    requests = list_port_requests(container.config, container.host)
    return {(request.proto, request.host_port, request.host_ip) for request in requests}
