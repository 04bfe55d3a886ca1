"""The cutover: move names, addresses and ports to the new container, then commit the records.

The commit of both records is the commit point of a replacement. The kernel is changed first, and
changed back if the commit fails; after a kill the next daemon writes all rules from the records.
"""

from collections.abc import Mapping
from functools import partial

from msgspec.structs import replace

from sampan.engine.containers import record
from sampan.engine.containers.features import list_all_requests
from sampan.engine.containers.record import Container, ReplacementState
from sampan.engine.containers.run.networking import Networking
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.updates.readiness import check_wanted
from sampan.errors import Conflict
from sampan.lib.go import gotime
from sampan.lib.ids import ContainerId
from sampan.lib.units import NANOS
from sampan.network.endpoints import list_container_names
from sampan.network.model import PublishedPort, SandboxEndpoint

Endpoints = Mapping[str, SandboxEndpoint]  # keyed by endpoint ID


class ContainerHandover(ContainerVerb, kw_only=True):
    networking: Networking

    async def commit(self, old_id: ContainerId, new_id: ContainerId, drain_s: float) -> Container:
        """Switch to the new container, publish its withheld events, and return its record.

        Raises UpdateCalledOff, or Conflict if the new container has exited.
        """
        async with self.registry.lock_in_time(new_id):
            old = self.registry.get(old_id)
            new = self.registry.get(new_id)
            check_wanted(new_id, self.registry)
            if new.state.started_ns and not new.state.pid:
                raise Conflict(f"the new container exited with status {new.state.exit_code}")
            until_ns = gotime.now_ns() + int(drain_s * NANOS)
            retired = ReplacementState(record.RETIRED, new.id, old.name, until_ns)
            ends = {**_plan_heir(old, new), **_plan_retirement(old, new.name)}
            try:
                ports = await self._switch(old, new, ends) if new.part.is_beside else None
                _, heir = await self.registry.exchange(
                    (old.id, partial(_retire, name=new.name, ends=ends, succession=retired)),
                    (new.id, partial(_promote, name=old.name, ends=ends, ports=ports)),
                )
            except BaseException:
                if new.part.is_beside and self.registry.get(old.id).state.pid:
                    await self._switch(new, old, {**_list_endpoints(old), **_list_endpoints(new)})
                raise
        self._announce(heir)
        return heir

    async def _switch(
        self, source: Container, heir: Container, ends: Endpoints
    ) -> tuple[PublishedPort, ...]:
        """Move addresses and published ports from `source` to `target`; return the ports."""
        requests = list_all_requests(self.networking.features, heir)
        return await self.networking.service.hand_over(source.id, heir.id, ends, requests)

    def _announce(self, heir: Container) -> None:
        """Publish the events that were withheld, as if the container had just been started."""
        self.events.hidden.discard(heir.id)
        self.publish(heir, "create")
        if heir.state.pid:
            for membership in heir.networks.values():
                self.networking.tell("connect", heir, membership)
            self.publish(heir, "start")
        if heir.state.health is not None:
            self.publish(heir, f"health_status: {heir.state.health.status}")


def _list_endpoints(container: Container) -> Endpoints:
    return {
        joined.endpoint.id: joined.endpoint
        for joined in container.networks.values()
        if joined.endpoint
    }


def _plan_heir(old: Container, new: Container) -> Endpoints:
    """Return the new container's endpoints with all their names, and the old one's addresses."""
    before = {end.network_id: end for end in _list_endpoints(old).values()}
    planned_networks = {}
    for membership in new.networks.values():
        if (end := membership.endpoint) is None:
            continue
        aliases = tuple(membership.asked.Aliases or ())
        names = list_container_names(new.id, old.name, aliases, new.config.Hostname)
        end = replace(
            end, container_name=old.name, aliases=aliases, dns_names=end.dns_names and names
        )
        if former := before.get(end.network_id):
            end = replace(
                end,
                virtual=end.ipv4 and (former.virtual or former.ipv4),
                virtual6=end.ipv6 and (former.virtual6 or former.ipv6),
                former=end.ipv4 and former.virtual and former.ipv4,
                former6=end.ipv6 and former.virtual6 and former.ipv6,
            )
        planned_networks[end.id] = end
    return planned_networks


def _plan_retirement(old: Container, name: str) -> Endpoints:
    """Return the old container's endpoints with no names but its id and `name`."""
    names = list_container_names(old.id, name, (), "")
    return {
        end.id: replace(
            end,
            container_name=name,
            aliases=(),
            dns_names=end.dns_names and names,
            virtual="",
            virtual6="",
            former="",
            former6="",
        )
        for end in _list_endpoints(old).values()
    }


def _set_endpoints(container: Container, ends: Endpoints) -> Container:
    networks = {
        name: replace(
            joined, endpoint=joined.endpoint and ends.get(joined.endpoint.id, joined.endpoint)
        )
        for name, joined in container.networks.items()
    }
    return replace(container, networks=networks)


def _retire(
    old: Container, *, name: str, ends: Endpoints, succession: ReplacementState
) -> Container:
    stopping = record.mark_stop_requested(_set_endpoints(old, ends))
    return replace(stopping, name=name, ports=(), succession=succession)


def _promote(
    new: Container, *, name: str, ends: Endpoints, ports: tuple[PublishedPort, ...] | None
) -> Container:
    ports = new.ports if ports is None else ports
    return replace(_set_endpoints(new, ends), name=name, ports=ports, succession=None)
