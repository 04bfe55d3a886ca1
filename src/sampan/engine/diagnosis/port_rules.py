"""Rules about published ports. Pure."""

from collections.abc import Iterable

from sampan.engine.containers.record import HEALTH_HEALTHY
from sampan.engine.diagnosis.evidence import ContainerEvidence, Explanation
from sampan.wire.recorder.commands import join_command

_MAX_LISTED_PORTS = 12


def _format_mapping(evidence: ContainerEvidence, host_port: int, container_port: int) -> str:
    """Return a port mapping as a Compose `ports` entry in a project, else as a `-p` option."""
    mapping = f"{host_port}:{container_port}"
    return f'"{mapping}" in `ports`' if evidence.container.project else f"`-p {mapping}`"


def format_ports(ports: Iterable[int]) -> str:
    """Return "port 80" or "ports 80, 443", sorted; `ports` must not be empty."""
    numbers = [str(port) for port in sorted(ports)]
    if numbers[_MAX_LISTED_PORTS:]:
        numbers[_MAX_LISTED_PORTS:] = ["…"]
    return f"ports {', '.join(numbers)}" if numbers[1:] else f"port {numbers[0]}"


def explain_port_conflict(evidence: ContainerEvidence) -> Explanation | None:
    """Explain a host port that another container already publishes; else return None."""
    holder = evidence.port_holder
    if holder is None:
        return None
    return Explanation(
        f"container {holder.name} already publishes host port {holder.port}",
        f"publish another host port, or run `{join_command(['sampan', 'stop', holder.name])}`",
    )


def _is_unreachable(evidence: ContainerEvidence) -> bool:
    """Return whether no published port is served, and no health check fails for its own reasons."""
    health = evidence.container.state.health
    return not evidence.is_serving and (health is None or health.status == HEALTH_HEALTHY)


def explain_loopback(evidence: ContainerEvidence) -> Explanation | None:
    """Explain published ports whose listeners are only on loopback; else return None.

    If the container has any other port, the listener may be a debugger, which must not be opened.
    """
    listening = evidence.listening
    ports = listening.loopback_only & evidence.published.keys() if listening else None
    if not (listening and ports):
        return None
    cause = (
        f"the application listens on {format_ports(ports)} only on the container's loopback "
        "interface, which is unreachable from outside"
    )
    if listening.reachable or ports != set(evidence.published) or not _is_unreachable(evidence):
        return Explanation(cause)
    return Explanation(cause, f"make the application listen on 0.0.0.0:{min(ports)}")


def explain_swapped_ports(evidence: ContainerEvidence) -> Explanation | None:
    """Explain a mapping whose host and container port seem to be swapped; else return None.

    Nothing listens on its container port, but its host port has an unpublished listener.
    """
    reachable = evidence.listening.reachable if evidence.listening else frozenset()
    unpublished = reachable - evidence.published.keys()
    for container_port, host_port in evidence.published.items():
        if container_port not in reachable and host_port in unpublished:
            cause = (
                f"nothing listens on container port {container_port}, "
                f"but the application listens on port {host_port}"
            )
            has_clients = evidence.counters and evidence.counters.accepted
            if has_clients or not _is_unreachable(evidence):
                return Explanation(cause)
            mapping = _format_mapping(evidence, container_port, host_port)
            return Explanation(cause, f"put the host port first: {mapping}")
    return None


def explain_wrong_port(evidence: ContainerEvidence) -> Explanation | None:
    """Explain a container that listens only on unpublished ports and has refused all clients."""
    if not (evidence.serves_no_port and evidence.listening and evidence.listening.reachable):
        return None
    counters = evidence.counters
    has_refused_all = counters and counters.resets_sent > counters.failed and not counters.accepted
    is_on_loopback = evidence.listening.loopback_only & evidence.published.keys()
    if is_on_loopback or not (has_refused_all and _is_unreachable(evidence)):
        return None
    reachable = evidence.listening.reachable
    container_port, host_port = min(evidence.published.items())
    fix = f"make the application listen on port {container_port}"
    if host_port and len(reachable) == 1:
        fix = f"use {_format_mapping(evidence, host_port, min(reachable))}, or {fix}"
    return Explanation(
        f"nothing listens on container {format_ports(evidence.published)}, "
        f"but the application listens on {format_ports(reachable)}",
        fix,
    )
