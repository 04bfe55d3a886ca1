"""Rules about what an application depends on: other containers and mounts. Pure."""

from sampan.engine.diagnosis.evidence import ContainerEvidence, Explanation, ListeningPorts
from sampan.engine.diagnosis.peers import DEFAULT_BRIDGE, get_display_name, list_exposed_ports
from sampan.wire.recorder.commands import join_command


def explain_localhost(evidence: ContainerEvidence) -> Explanation | None:
    """Explain a variable that expects a database on localhost; else return None.

    Ports that the container listens on or exposes are skipped. The fix names a peer if exactly one
    fits.
    """
    listening = evidence.listening or ListeningPorts()
    local_ports = listening.reachable | listening.loopback_only
    for reference in evidence.local_references:
        if reference.port in local_ports or reference.port in list_exposed_ports(
            evidence.container
        ):
            continue  # the database is in this container
        names = {
            peer.name
            for peer in evidence.peers
            if not reference.port or reference.port in list_exposed_ports(peer.container)
        }
        host = names.pop() if len(names) == 1 else "the name of the database's service or container"
        return Explanation(
            f"{reference.variable} points to localhost, which is this container itself",
            f"change the host in {reference.variable} to {host}",
        )
    return None


def explain_separate_networks(evidence: ContainerEvidence) -> Explanation | None:
    """Explain the first peer whose name the container cannot resolve; else return None."""
    container = evidence.container
    name = get_display_name(container)
    for peer in evidence.peers:
        if peer.is_resolvable:
            continue
        cause = f"{name} and {peer.name} share no network"
        if DEFAULT_BRIDGE in container.networks.keys() & peer.container.networks.keys():
            cause = f"{name} cannot resolve {peer.name}: the default bridge network has no DNS"
        networks = peer.container.networks.keys() - {DEFAULT_BRIDGE}
        if container.project:
            fix = "list the same network under `networks` in both services"
        elif networks:
            fix = f"run {name} with `{join_command(['--network', min(networks)])}`"
        else:
            fix = "run `sampan network create app`, and run both containers with `--network app`"
        return Explanation(cause, fix)
    return None


def explain_changed_credential(evidence: ContainerEvidence) -> Explanation | None:
    """Explain the first credential that changed after its volume's initialization, or None."""
    if not evidence.changed_credentials:
        return None
    change = evidence.changed_credentials[0]
    return Explanation(
        f"{change.variable} of {change.service} changed after volume {change.volume} was "
        "initialized, but the database reads that variable only when its volume is empty",
        "restore the previous value, or make the same change inside the database",
    )


def explain_empty_mount(evidence: ContainerEvidence) -> Explanation | None:
    """Explain the first empty bind mount that hides files of the image; else return None."""
    if not evidence.files.hiding_mounts:
        return None
    mount = evidence.files.hiding_mounts[0]
    fix = "correct the mount's source or remove the mount"
    for unwritable in evidence.files.unwritable_mounts:
        if unwritable.mount == mount:
            fix += f"; if it is meant to start empty, make user {unwritable.uid} its owner"
    return Explanation(
        f"the empty directory {mount.source} hides the image's files in {mount.destination}", fix
    )


def explain_mount_owner(evidence: ContainerEvidence) -> Explanation | None:
    """Explain the first root-owned mount that the container's user can't write, or return None."""
    if not evidence.files.unwritable_mounts:
        return None
    unwritable = evidence.files.unwritable_mounts[0]
    mount = unwritable.mount
    chown = join_command(["sudo", "chown", f"{unwritable.uid}:{unwritable.gid}", mount.source])
    return Explanation(
        f"user {unwritable.uid} cannot write to the mount at {mount.destination}, "
        "which belongs to root",
        f"run `{chown}` on the host",
    )


def explain_start_order(evidence: ContainerEvidence) -> Explanation | None:
    """Explain an exit while a peer was still starting; else return None.

    Peers that are awaited with `service_healthy` are skipped.
    """
    name = get_display_name(evidence.container)
    for peer in evidence.peers:
        if not peer.is_starting or peer.condition == "service_healthy":
            continue
        fix = f"start {name} when {peer.name} is ready, or make the application retry"
        if evidence.container.project:
            fix = f"set `depends_on: {{{peer.name}: {{condition: service_healthy}}}}` in {name}"
            if peer.container.state.health is None:
                fix = f"add a `healthcheck` to {peer.name}, and {fix}"
        return Explanation(f"{name} exited before {peer.name} was ready", fix)
    return None
