"""API views of mounts, networks and status, shared by list and inspect. Pure."""

from collections.abc import Iterable

import msgspec

from sampan.engine.containers.record import (
    HEALTH_STARTING,
    Container,
    Health,
    MountPoint,
    NetworkMembership,
    RunState,
)
from sampan.lib.go import gotime
from sampan.lib.units import NANOS, format_human_duration
from sampan.wire.container_views import HealthResultView, HealthView, MountView
from sampan.wire.containers import EndpointSettings


def format_status(state: RunState, now_ns: int) -> str:
    """Return the status column of `ps`: "Up 3 minutes (healthy)", "Exited (0) 2 hours ago".

    The suffix "(Paused)" replaces the health. A restarting container also shows its start error, up
    to the first colon.
    """
    if state.status in {"running", "paused"}:
        suffix = " (Paused)" if state.paused else _format_health_suffix(state.health)
        return f"Up {_format_age(state.started_ns, now_ns)}{suffix}"
    if state.status in {"restarting", "exited"}:
        reason = f" ({state.error.partition(':')[0]})" if state.restarting and state.error else ""
        age = _format_age(state.finished_ns, now_ns)
        return f"{state.status.title()} ({state.exit_code}) {age} ago{reason}"
    return "Removal In Progress" if state.status == "removing" else state.status.title()


def _format_age(since_ns: int, now_ns: int) -> str:
    return format_human_duration((now_ns - since_ns) / NANOS)


def _format_health_suffix(health: Health | None) -> str:
    """Return " (healthy)", " (unhealthy)" or " (health: starting)"; "" without health."""
    if health is None:
        return ""
    status = "health: starting" if health.status == HEALTH_STARTING else health.status
    return f" ({status})"


def make_health_view(health: Health | None) -> HealthView | None:
    """Return the API view of a health state, with its probe log; None for None."""
    if health is None:
        return None
    return HealthView(
        Status=health.status,
        FailingStreak=health.failing_streak,
        Log=[
            HealthResultView(
                Start=gotime.format_ns(result.started_ns),
                End=gotime.format_ns(result.ended_ns),
                ExitCode=result.exit_code,
                Output=result.output,
            )
            for result in health.log
        ],
    )


def make_mount_view(point: MountPoint) -> MountView:
    """Return the API view of a mount; a replaced Docker socket shows the requested path."""
    return MountView(
        Type=point.type,
        Name=point.name,
        Source=point.requested_source or point.source,
        Destination=point.destination,
        Driver=point.driver,
        Mode=point.mode,
        RW=point.rw,
        Propagation=point.propagation,
    )


def make_mount_views(points: Iterable[MountPoint]) -> list[MountView]:
    return [make_mount_view(point) for point in points]


def make_endpoint_view(attachment: NetworkMembership) -> EndpointSettings:
    """Return a network's requested settings, with the endpoint's addresses while it runs."""
    requested = attachment.requested
    endpoint = attachment.endpoint
    changes: dict[str, object] = {"NetworkID": attachment.network_id}
    if endpoint is not None:
        changes.update(
            EndpointID=endpoint.id if endpoint.interface else "",
            Gateway=endpoint.gateway,
            IPAddress=endpoint.ipv4,
            MacAddress=endpoint.mac,
            IPPrefixLen=endpoint.prefix,
            IPv6Gateway=endpoint.gateway6,
            GlobalIPv6Address=endpoint.ipv6,
            GlobalIPv6PrefixLen=endpoint.prefix6,
            DNSNames=list(endpoint.dns_names) or None,
        )
    return msgspec.structs.replace(requested, **changes)


def make_network_views(container: Container) -> dict[str, EndpointSettings]:
    return {name: make_endpoint_view(membership) for name, membership in container.networks.items()}


def format_command(argv: Iterable[str]) -> str:
    """Join a command as `ps` shows it: arguments with spaces are single-quoted."""
    first, *rest = argv
    return " ".join([first, *(f"'{arg}'" if " " in arg else arg for arg in rest)])
