"""Rules about what an application depends on: other containers and mounts. Pure.

A working container can meet each of these conditions, and can survive a failed attempt to use a
dependency. A condition is therefore a cause only if the container made the attempt, and exited
with a final log message that reports the matching error. The message alone proves nothing.
"""

import re

from sampan.engine.diagnosis.environment import LOOPBACK_HOSTS
from sampan.engine.diagnosis.evidence import ContainerEvidence, Explanation, ListeningPorts
from sampan.engine.diagnosis.peers import DEFAULT_BRIDGE, get_display_name, list_exposed_ports
from sampan.wire.recorder.commands import join_command

_REFUSED = r"refused|can't connect"
_UNRESOLVED = (
    r"resolve|resolution|not known|\bENOTFOUND|EAI_AGAIN|host not found|no such host|bad address"
)
_REJECTED = r"authentication failed|access denied for user"
_MISSING = r"no such file|ENOENT|cannot find module"
_DENIED = r"permission denied|EACCES"


def _has_exited_with(evidence: ContainerEvidence, error: str) -> bool:
    return bool(re.search(error, evidence.final_message, re.IGNORECASE))


def _is_mentioned(evidence: ContainerEvidence, *names: object) -> bool:
    """Return whether the final message has one of these hosts, ports or directories."""
    patterns = (rf"(?<![\w.-]){re.escape(str(name))}(?![\w-]|\.\w)" for name in names)
    return any(re.search(pattern, evidence.final_message) for pattern in patterns)


def explain_localhost(evidence: ContainerEvidence) -> Explanation | None:
    """Explain a variable that expects a database on localhost; else return None.

    Ports that the container listens on or exposes are skipped. The cause needs a peer with that
    port, because the container may otherwise run the database itself.
    """
    listening = evidence.listening or ListeningPorts()
    local_ports = {*listening.reachable, *listening.loopback_only}
    local_ports.update(list_exposed_ports(evidence.container))
    was_refused = evidence.failed_connections and _has_exited_with(evidence, _REFUSED)
    note = None
    for reference in evidence.local_references:
        if reference.port in local_ports:
            continue
        cause = f"{reference.variable} points to localhost, which is this container itself"
        note = note or Explanation(cause)
        if not (was_refused and _is_mentioned(evidence, *LOOPBACK_HOSTS, "::1")):
            continue
        for peer in evidence.peers:
            ports = [
                port for port in list_exposed_ports(peer.container) if reference.port in {0, port}
            ]
            if _is_mentioned(evidence, *ports):
                return Explanation(cause, f"change the host in {reference.variable} to {peer.name}")
    return note


def explain_separate_networks(evidence: ContainerEvidence) -> Explanation | None:
    """Explain a peer whose name the container cannot resolve; else return None."""
    container = evidence.container
    name = get_display_name(container)
    has_name_server = bool(container.networks.keys() - {DEFAULT_BRIDGE})
    note = None
    for peer in evidence.peers:
        if peer.is_resolvable:
            continue
        cause = f"{name} and {peer.name} share no network"
        if DEFAULT_BRIDGE in container.networks.keys() & peer.container.networks.keys():
            cause = f"{name} cannot resolve {peer.name}: the default bridge network has no DNS"
        note = note or Explanation(cause)
        is_reported = _has_exited_with(evidence, _UNRESOLVED) and _is_mentioned(evidence, peer.name)
        if not is_reported or (has_name_server and not peer.is_looked_up):
            continue
        networks = peer.container.networks.keys() - {DEFAULT_BRIDGE}
        if container.project:
            fix = "list the same network under `networks` in both services"
        elif networks:
            fix = f"run {name} with `{join_command(['--network', min(networks)])}`"
        else:
            fix = "run `sampan network create app`, and run both containers with `--network app`"
        return Explanation(cause, fix)
    return note


def explain_changed_credential(evidence: ContainerEvidence) -> Explanation | None:
    """Explain the first credential that changed after its volume's initialization, or None."""
    if not evidence.changed_credentials:
        return None
    change = evidence.changed_credentials[0]
    cause = (
        f"{change.variable} of {change.service} changed after volume {change.volume} was "
        "initialized, but the database reads that variable only when its volume is empty"
    )
    # With other lookups, another server may have rejected the container.
    is_target = list(evidence.resolved_names) == [change.service.lower()]
    is_login = change.variable.endswith(("PASSWORD", "USER", "USERNAME"))
    if not (is_target and is_login and _has_exited_with(evidence, _REJECTED)):
        return Explanation(cause)
    return Explanation(
        cause, "restore the previous value, or make the same change inside the database"
    )


def explain_empty_mount(evidence: ContainerEvidence) -> Explanation | None:
    """Explain an exit for a missing file that an empty bind mount hides; else return None."""
    for mount in evidence.files.hiding_mounts if _has_exited_with(evidence, _MISSING) else ():
        names = evidence.files.hidden_names.get(mount, ())
        if _is_mentioned(evidence, *(f"{mount.destination}/{name}" for name in names)):
            return Explanation(
                f"the empty directory {mount.source} hides the image's files "
                f"in {mount.destination}",
                "correct the mount's source or remove the mount",
            )
    return None


def explain_mount_owner(evidence: ContainerEvidence) -> Explanation | None:
    """Explain a root-owned mount that the container's user can't write, or return None."""
    note = None
    for unwritable in evidence.files.unwritable_mounts if evidence.has_failed else ():
        mount = unwritable.mount
        cause = (
            f"user {unwritable.uid} cannot write to the mount at {mount.destination}, "
            "which belongs to root"
        )
        note = note or Explanation(cause)
        if _has_exited_with(evidence, _DENIED) and _is_mentioned(evidence, mount.destination):
            owner = f"{unwritable.uid}:{unwritable.gid}"
            chown = join_command(["sudo", "chown", owner, mount.source])
            return Explanation(cause, f"run `{chown}` on the host")
    return note


def explain_start_order(evidence: ContainerEvidence) -> Explanation | None:
    """Explain an exit after a peer that was still starting refused a connection, or return None.

    The message must name the peer and its port, because waiting would not correct a wrong port.
    """
    if not (evidence.failed_connections and _has_exited_with(evidence, _REFUSED)):
        return None
    name = get_display_name(evidence.container)
    for peer in evidence.peers:
        if not (peer.is_starting and peer.is_looked_up) or peer.condition == "service_healthy":
            continue
        endpoints = [network.endpoint for network in peer.container.networks.values()]
        addresses = [endpoint.ipv4 for endpoint in endpoints if endpoint and endpoint.ipv4]
        ports = list_exposed_ports(peer.container)
        if not (_is_mentioned(evidence, peer.name, *addresses) and _is_mentioned(evidence, *ports)):
            continue
        fix = f"start {name} when {peer.name} is ready, or make the application retry"
        if evidence.container.project:
            fix = f"set `depends_on: {{{peer.name}: {{condition: service_healthy}}}}` in {name}"
            if peer.container.state.health is None:
                fix = f"add a `healthcheck` to {peer.name}, and {fix}"
        return Explanation(f"{name} connected to {peer.name} before {peer.name} was ready", fix)
    return None
