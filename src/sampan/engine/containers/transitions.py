"""The changes of a container's record, as pure functions for `ContainerRegistry.update`.

Each change of the state is one edge of the diagram in `runtime.state`.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from sampan.engine.containers.record import (
    HEALTH_UNHEALTHY,
    Container,
    Health,
    NetworkMembership,
    RunState,
)
from sampan.network.endpoints import rename
from sampan.network.model import PublishedPort
from sampan.wire.containers import ContainerConfig


def mark_started(
    container: Container,
    *,
    pid: int,
    now_ns: int,
    config: ContainerConfig,
    networks: Mapping[str, NetworkMembership],
    ports: tuple[PublishedPort, ...],
    sandbox: str,
    health: Health | None,
    restart_count: int,
    by_user: bool,
    mounted_files: tuple[str, ...] = (),
) -> Container:
    """Return the record of a container that has just started; only `finished_ns` carries over.

    Unless `by_user`, a stop that was requested while a policy restarted it also stays requested.
    """
    previous = container.state
    state = RunState(
        pid=pid,
        started_ns=now_ns,
        finished_ns=previous.finished_ns,
        health=health,
        manually_stopped=previous.manually_stopped and not by_user,
    )
    return replace(
        container,
        state=state,
        config=config,
        networks=networks,
        ports=ports,
        sandbox=sandbox,
        restart_count=restart_count,
        mounted_files=mounted_files,
    )


def mark_start_failed(container: Container, *, error: str, exit_code: int) -> Container:
    """Record a failed start's error and code; clear PID, pause, restart, health and endpoints."""
    state = replace(
        container.state,
        pid=0,
        paused=False,
        restarting=False,
        error=error,
        exit_code=exit_code,
        health=None,
    )
    return _clear_endpoints(replace(container, state=state))


def mark_exited(
    container: Container, *, exit_code: int, now_ns: int, oom_killed: bool, restarting: bool
) -> Container:
    """Record the end of a run: no endpoints, ports or sandbox; health, if any, is unhealthy.

    `restarting` increments the restart count, but is ignored if a user has requested a stop. Clears
    the PID and the paused flag.
    """
    previous = container.state
    restarting = restarting and not previous.manually_stopped
    state = replace(
        previous,
        pid=0,
        paused=False,
        restarting=restarting,
        exit_code=exit_code,
        oom_killed=oom_killed,
        finished_ns=now_ns,
        # Even if it exited before its first probe: clients wait while the status is `starting`.
        health=previous.health and replace(previous.health, status=HEALTH_UNHEALTHY),
    )
    count = container.restart_count + 1 if restarting else container.restart_count
    return _clear_endpoints(replace(container, state=state, restart_count=count))


def mark_restarting(container: Container, *, at_boot: bool = False, attempts: int = 0) -> Container:
    """Mark the container as restarting, unless a user stopped it; `at_boot` overrides that.

    Failed `attempts` count as restarts.
    """
    stopped = container.state.manually_stopped and not at_boot
    state = replace(container.state, restarting=not stopped, manually_stopped=stopped)
    count = container.restart_count + attempts
    return replace(container, state=state, restart_count=count)


def cancel_restart(container: Container) -> Container:
    """Return a copy of the record that is no longer marked as restarting."""
    return replace(container, state=replace(container.state, restarting=False))


def mark_stop_requested(container: Container) -> Container:
    """Mark the container as stopped by a user, so that no policy restarts it."""
    return replace(container, state=replace(container.state, manually_stopped=True))


def mark_start_requested(container: Container) -> Container:
    """Clear the stop request, the restarting flag and the restart count, for a user's start."""
    state = replace(container.state, manually_stopped=False, restarting=False)
    return replace(container, state=state, restart_count=0)


def set_paused(container: Container, *, value: bool) -> Container:
    return replace(container, state=replace(container.state, paused=value))


def set_frozen(container: Container, *, value: bool) -> Container:
    return replace(container, state=replace(container.state, frozen=value))


def mark_removing(container: Container) -> Container:
    return replace(container, state=replace(container.state, removing=True))


def mark_dead(container: Container) -> Container:
    """Return a copy of the record that is dead, and no longer marked as removing."""
    return replace(container, state=replace(container.state, removing=False, dead=True))


def set_name(container: Container, name: str) -> Container:
    """Give the container a new name, also in its endpoints."""
    networks = {
        network: replace(
            membership, endpoint=membership.endpoint and rename(membership.endpoint, name)
        )
        for network, membership in container.networks.items()
    }
    return replace(container, name=name, networks=networks)


def with_network(container: Container, name: str, attachment: NetworkMembership) -> Container:
    """Return a copy of the record with the membership in network `name` added or replaced."""
    return replace(container, networks={**container.networks, name: attachment})


def without_network(container: Container, name: str) -> Container:
    """Return a copy of the record without the network `name`, which may be absent."""
    remaining = {key: value for key, value in container.networks.items() if key != name}
    return replace(container, networks=remaining)


def with_health(container: Container, health: Health | None) -> Container:
    return replace(container, state=replace(container.state, health=health))


def _clear_endpoints(container: Container) -> Container:
    """Return a copy of the record without endpoints, published ports and sandbox."""
    networks = {
        name: replace(attachment, endpoint=None) for name, attachment in container.networks.items()
    }
    return replace(container, networks=networks, ports=(), sandbox="")
