"""Rules about published ports. Pure."""

from collections.abc import Iterable

from sampan.engine.diagnosis.evidence import ContainerEvidence, Explanation
from sampan.wire.recorder.commands import join_command
from sampan.wire.recorder.formatting import format_rough_duration


def _format_mapping(evidence: ContainerEvidence, host_port: int, container_port: int) -> str:
    """Return a port mapping as a Compose `ports` entry in a project, else as a `-p` option."""
    mapping = f"{host_port}:{container_port}"
    return f'"{mapping}" in `ports`' if evidence.container.project else f"`-p {mapping}`"


def _format_ports(ports: Iterable[int]) -> str:
    """Return "port 80" or "ports 80, 443", sorted; `ports` must not be empty."""
    numbers = [str(port) for port in sorted(ports)]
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


def explain_loopback(evidence: ContainerEvidence) -> Explanation | None:
    """Explain published ports whose listeners are only on loopback; else return None."""
    listening = evidence.listening
    ports = listening.loopback_only & evidence.published.keys() if listening else None
    if not ports:
        return None
    return Explanation(
        f"the application listens on {_format_ports(ports)} only on the container's loopback "
        "interface, which is unreachable from outside",
        f"make the application listen on 0.0.0.0:{min(ports)}",
    )


def explain_swapped_ports(evidence: ContainerEvidence) -> Explanation | None:
    """Explain a mapping whose host and container port seem to be swapped; else return None.

    Nothing listens on its container port, but its host port has an unpublished listener.
    """
    reachable = evidence.listening.reachable if evidence.listening else frozenset()
    unpublished = reachable - evidence.published.keys()
    for container_port, host_port in evidence.published.items():
        if container_port not in reachable and host_port in unpublished:
            return Explanation(
                f"nothing listens on container port {container_port}, "
                f"but the application listens on port {host_port}",
                f"put the host port first: {_format_mapping(evidence, container_port, host_port)}",
            )
    return None


def explain_wrong_port(evidence: ContainerEvidence) -> Explanation | None:
    """Explain a container that serves no published port but listens on others; else return None."""
    if not (evidence.serves_no_port and evidence.listening and evidence.listening.reachable):
        return None
    reachable = evidence.listening.reachable
    container_port, host_port = min(evidence.published.items())
    fix = f"make the application listen on port {container_port}"
    if host_port and len(reachable) == 1:
        fix = f"use {_format_mapping(evidence, host_port, min(reachable))}, or {fix}"
    return Explanation(
        f"nothing listens on container {_format_ports(evidence.published)}, "
        f"but the application listens on {_format_ports(reachable)}",
        fix,
    )


def explain_no_listener(evidence: ContainerEvidence) -> Explanation | None:
    """Explain a container that has had time to start but serves no published port, or None."""
    if not evidence.serves_no_port:
        return None
    logs = join_command(["sampan", "logs", evidence.container.display_name])
    return Explanation(
        f"nothing listens on container {_format_ports(evidence.published)}, "
        f"{format_rough_duration(evidence.uptime_s)} after the start",
        f"check with `{logs}` whether the application is still starting",
    )
