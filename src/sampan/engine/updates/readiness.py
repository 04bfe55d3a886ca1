"""Watch the two containers of a replacement: is the new one ready, is the old one still in use?"""

import asyncio
import time
from collections.abc import Callable, Collection
from pathlib import Path

from sampan.engine.containers.create.ports import list_port_requests
from sampan.engine.containers.features import Features, list_all_requests
from sampan.engine.containers.record import HEALTH_HEALTHY, UNSTARTED, Container
from sampan.engine.containers.registry import ContainerRegistry
from sampan.engine.containers.run.dependencies import find_network_owner
from sampan.engine.containers.run.health import HealthChecks
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.domains.routes import list_routes
from sampan.engine.sites.checks import find_check_failure
from sampan.engine.updates.data import UpdateData
from sampan.engine.updates.drain import ConnectionWatch
from sampan.engine.updates.policy import choose_timeout_s, read_policy
from sampan.errors import Conflict
from sampan.lib.ids import ContainerId
from sampan.lib.labels import TRASH
from sampan.linux.net.listeners import list_tcp_listeners
from sampan.network.model import HOST

LOOK_S = 0.1
WRITING_S = 30.0  # a container that changed its data this recently gets as much more time,
LONGEST_S = 900.0  # up to this in all, unless its timeout is set


class UpdateCalledOff(Conflict):
    """A user ended an update; that is no fault of the new version."""


def list_listening(pid: int) -> frozenset[int]:
    """Return the TCP ports on which others can reach a process's network namespace. Blocks."""
    return frozenset(one.port for one in list_tcp_listeners(pid) if not one.is_loopback)


def _list_fixed_ports(container: Container) -> set[tuple[int, int]]:
    """Return the host's port and the container's, for each TCP port whose user has named both."""
    return {
        (request.host_port, request.container_port)
        for request in list_port_requests(container.config, container.host)
        if request.proto == "tcp" and request.host_port and not request.host_port_end
    }


def check_wanted(new_id: ContainerId, registry: ContainerRegistry) -> None:
    """Raise UpdateCalledOff if a user has stopped, started, removed or renamed the service."""
    new = registry.find(new_id)
    part = new.succession if new else None
    old = registry.find(part.other) if part else None
    if part is None or old is None or old.name != part.name:
        raise UpdateCalledOff("the container was removed or renamed meanwhile")
    if part.called_off or (part.is_beside and old.state.manually_stopped and not old.state.running):
        raise UpdateCalledOff("the container was stopped meanwhile")
    if part.role == UNSTARTED and old.state.running:  # its successor would leave it stopped
        raise UpdateCalledOff("the container was started meanwhile")


class ReadinessWatch(ContainerVerb, kw_only=True):
    probes: HealthChecks
    data: UpdateData
    features: Features

    async def await_unpaused(self, new: Container) -> None:
        """Wait while a half of this successor's update is paused. Raises UpdateCalledOff."""
        check_wanted(new.id, self.registry)
        while any(
            self.registry.get(identifier).state.paused for identifier in (new.id, new.part.other)
        ):
            await asyncio.sleep(LOOK_S)
            check_wanted(new.id, self.registry)

    async def list_shared_ports(self, stopped: Container) -> frozenset[int]:
        """Return the ports on which other containers still listen in a stopped one's network."""
        ports: frozenset[int] = frozenset()
        owner = self._get_network_owner(stopped)
        for other in self.registry.list_all():
            if other.id != stopped.id and self._get_network_owner(other).id == owner.id:
                ports |= await self.workers.run(list_listening, other.state.pid)
        return ports

    def _get_network_owner(self, container: Container) -> Container:
        """Return the container that has this one's published ports and domains: usually itself."""
        return find_network_owner(container, self.registry.find) or container

    async def await_ready(self, container: Container, successor: Container | None = None) -> None:
        """Wait until a container is healthy, or else listens and has stayed up.

        `successor` is the hidden half of its update: it has the settings, and the ports that the
        old container listened on. Pauses don't count. Raises Conflict with the reason.
        """
        policy = read_policy((successor or container).own_labels)
        part = successor.succession if successor else None
        listened = (part.listened if part else None) or ()
        limit_s = choose_timeout_s(policy, container)
        waited_s = 0.0
        up_s = 0.0
        with self.probes.awaiting(container):
            while True:
                if successor:
                    await self.await_unpaused(successor)
                begun = time.monotonic()
                present = self.registry.get(container.id)
                lack = await self._find_lack(present, listened)
                if not lack and (present.state.health is not None or up_s >= policy.monitor_s):
                    if present.succession:  # only the new version is judged by its site
                        lack = await self._find_deaf_domain(present)
                        lack = lack or await self._find_check_failure(present)
                    if not lack:
                        return
                if lack and waited_s > limit_s:
                    may_last = policy.timeout_s is None and waited_s < LONGEST_S
                    if not (may_last and await self.data.has_written(present, WRITING_S)):
                        raise Conflict(f"{lack} after {limit_s:g} s")
                    limit_s += WRITING_S
                await asyncio.sleep(LOOK_S)
                is_same_run = self.registry.get(container.id).state.pid == present.state.pid != 0
                step_s = time.monotonic() - begun
                waited_s += step_s
                up_s = up_s + step_s if is_same_run else 0.0

    async def _find_lack(self, container: Container, listened: Collection[int]) -> str:
        """Return why a container isn't ready; raise Conflict if it has ended for good."""
        if not container.state.pid:
            exited = f"exited with status {container.state.exit_code}"
            if container.succession or not container.state.restarting:
                raise Conflict(exited)
            return f"{exited} and is restarting"
        owner = self._get_network_owner(container)
        requests = list_all_requests(self.features, owner)
        published = {request.container_port for request in requests if request.proto == "tcp"}
        listeners = await self.workers.run(list_tcp_listeners, container.state.pid)
        listening = {one.port for one in listeners if not one.is_loopback}
        wanted = published.intersection(listened) | self._list_moved_ports(container, listened)
        missing = wanted - listening
        hidden = missing.intersection(one.port for one in listeners)
        if hidden and owner.host.NetworkMode != HOST:  # a health check would reach them
            return f"listens on port {min(hidden)} only on loopback"
        if (health := container.state.health) is not None:
            may_be_kept = container.own_labels.get(TRASH) != "false"
            said = health.log[-1].output.strip()[-200:] if health.log and may_be_kept else ""
            lack = f"isn't healthy ({said})" if said else "isn't healthy"
            return "" if health.status == HEALTH_HEALTHY else lack
        if missing:
            return f"doesn't listen on port {min(missing)}"
        return "doesn't listen on any port" if listened and not listening else ""

    def _list_moved_ports(self, new: Container, listened: Collection[int]) -> set[int]:
        """Return a successor's ports behind those of the host that the old container served."""
        old = self.registry.find(new.succession.other) if new.succession else None
        if old is None:
            return set()
        before = _list_fixed_ports(old)
        served = {outer for outer, inner in before if inner in listened}
        moved = {inner for outer, inner in _list_fixed_ports(new) - before if outer in served}
        return moved.difference(new.part.shared_ports)

    async def _find_deaf_domain(self, new: Container) -> str:
        """Return which domain would lead to a port without a listener, unless it did so before."""
        old = self.registry.find(new.part.other)
        listened = new.part.listened or ()
        owner = self._get_network_owner(new)
        former = old if owner.id == new.id else owner
        formers = list_routes(former) if former else []
        excused = {route.port for route in formers if route.port not in listened}
        excused.update(new.part.shared_ports)
        routes = [route for route in list_routes(owner) if route.port not in excused]
        # Under gVisor or Kata no listener can be seen. On the host, Caddy also reaches loopback.
        if routes and listened and owner.host.NetworkMode != HOST:
            listening = await self.workers.run(list_listening, new.state.pid)
            for route in routes:
                if route.port not in listening:
                    return f"doesn't listen on port {route.port}, where {route.name} leads,"
        return ""

    async def _find_check_failure(self, new: Container) -> str:
        """Return how the site's check fails, unless another container serves its port."""
        owner = self._get_network_owner(new)
        excused = set(new.part.shared_ports)
        if owner.id != new.id:
            ports = {route.port for route in list_routes(owner)}
            excused = ports.difference(new.part.listened or ())
        return await find_check_failure(owner, excused, self.workers)

    async def watch_connections(self, old: Container) -> ConnectionWatch:
        """Begin to watch a retired container's connections. Raises OSError."""
        ports = await self.workers.run(list_listening, old.state.pid)
        has_followers = bool(self.events.listeners)
        return await self.workers.run(
            lambda: ConnectionWatch(Path(old.sandbox), ports, has_followers=has_followers)
        )

    async def await_drained(
        self, old: Container, watch: ConnectionWatch, until: float, is_drained: Callable[[], bool]
    ) -> None:
        """Wait until a retired container is drained, either half has ended, or time is up."""
        while time.monotonic() < until:
            await asyncio.sleep(LOOK_S * 2)  # first: a handshake may be on its way
            halves = map(self.registry.find, (old.id, old.part.other))
            if not all(half and half.state.running for half in halves):
                return
            await self.workers.run(watch.look)
            if is_drained():
                return
