"""The cutover: move names, addresses and ports to the new container, then commit the records.

The commit of both records is the commit point of a replacement. The kernel is changed first, and
changed back if the commit fails; after a kill the next daemon writes all rules from the records.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial

from msgspec.structs import replace

from sampan.engine.containers import record, transitions
from sampan.engine.containers.features import list_all_port_requests
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container, ReplacementState
from sampan.engine.containers.run.networking import Networking
from sampan.engine.updates.readiness import check_not_cancelled
from sampan.errors import Conflict
from sampan.lib.go import gotime
from sampan.lib.ids import ContainerId
from sampan.lib.units import NANOS
from sampan.network.endpoints import list_container_names
from sampan.network.model import PublishedPort, SandboxEndpoint

EndpointsById = Mapping[str, SandboxEndpoint]  # keyed by endpoint ID


class ContainerCutover(ContainerOperation, kw_only=True):
    networking: Networking

    async def commit(self, old_id: ContainerId, new_id: ContainerId, drain_s: float) -> Container:
        """Switch to the new container, publish its withheld events, and return its record.

        The two swap names, and the old one is retired with `drain_s` to drain. A start-first update
        also moves addresses and ports, and moves them back on failure. Raises UpdateCancelled, or
        Conflict if the new container has exited.
        """
        async with self.registry.lock_with_timeout(new_id):
            old = self.registry.get(old_id)
            new = self.registry.get(new_id)
            check_not_cancelled(new_id, self.registry)
            if new.state.started_ns and not new.state.pid:
                raise Conflict(f"the new container exited with status {new.state.exit_code}")
            until_ns = gotime.now_ns() + int(drain_s * NANOS)
            retired = ReplacementState(record.ROLE_RETIRED, new.id, old.name, until_ns)
            endpoints = {
                **_plan_successor_endpoints(old, new),
                **_plan_retired_endpoints(old, new.name),
            }
            try:
                ports = (
                    await self._switch(old, new, endpoints)
                    if new.replacement_state.is_start_first
                    else None
                )
                _, successor = await self.registry.swap_names(
                    (
                        old.id,
                        partial(_retire, name=new.name, endpoints=endpoints, replacement=retired),
                    ),
                    (new.id, partial(_promote, name=old.name, endpoints=endpoints, ports=ports)),
                )
            except BaseException:
                if new.replacement_state.is_start_first and self.registry.get(old.id).state.pid:
                    await self._switch(new, old, {**_map_endpoints(old), **_map_endpoints(new)})
                raise
        self._publish_withheld_events(successor)
        return successor

    @contextmanager
    def withhold(self, identifier: ContainerId) -> Iterator[None]:
        """Give a container that starts in this block no aliases and no ports until `admit`."""
        self.networking.withheld_ids.add(identifier)
        try:
            yield
        finally:
            self.networking.withheld_ids.discard(identifier)

    async def admit(self, identifier: ContainerId) -> None:
        """Give a withheld container its aliases and ports, and with those its domains."""
        async with self.registry.lock_with_timeout(identifier):
            self.networking.withheld_ids.discard(identifier)
            new = self.registry.get(identifier)
            if not (new.state.pid and new.sandbox):
                return
            endpoints = _plan_successor_endpoints(replace(new, networks={}), new)
            await self.networking.service.transfer("", new.id, endpoints, ())
            ports = await self.networking.publish_ports(new, new.networks)
            await self.registry.update(
                new.id, partial(_promote, name=new.name, endpoints=endpoints, ports=ports)
            )

    async def _switch(
        self, source: Container, target: Container, endpoints: EndpointsById
    ) -> tuple[PublishedPort, ...]:
        """Move addresses and published ports from `source` to `target`; return the ports."""
        requests = list_all_port_requests(self.networking.features, target)
        return await self.networking.service.transfer(source.id, target.id, endpoints, requests)

    def _publish_withheld_events(self, successor: Container) -> None:
        """Publish the events that were withheld, as if the container had just been started."""
        self.events.hidden_ids.discard(successor.id)
        self.publish(successor, "create")
        if successor.state.pid:
            for membership in successor.networks.values():
                self.networking.publish_event("connect", successor, membership)
            self.publish(successor, "start")
        if successor.state.health is not None:
            self.publish(successor, f"health_status: {successor.state.health.status}")


def _map_endpoints(container: Container) -> EndpointsById:
    """Return the container's endpoints by endpoint ID."""
    return {
        membership.endpoint.id: membership.endpoint
        for membership in container.networks.values()
        if membership.endpoint
    }


def _plan_successor_endpoints(old: Container, new: Container) -> EndpointsById:
    """Return the new container's endpoints with all their names, and the old one's addresses.

    In each shared network, the old container's service address becomes the new endpoint's virtual
    address.
    """
    old_by_network = {endpoint.network_id: endpoint for endpoint in _map_endpoints(old).values()}
    planned = {}
    for membership in new.networks.values():
        if (endpoint := membership.endpoint) is None:
            continue
        aliases = tuple(membership.requested.Aliases or ())
        names = list_container_names(new.id, old.name, aliases, new.config.Hostname)
        endpoint = replace(
            endpoint,
            container_name=old.name,
            aliases=aliases,
            dns_names=endpoint.dns_names and names,
        )
        if previous := old_by_network.get(endpoint.network_id):
            endpoint = replace(
                endpoint,
                virtual=endpoint.ipv4 and (previous.virtual or previous.ipv4),
                virtual6=endpoint.ipv6 and (previous.virtual6 or previous.ipv6),
                previous_ipv4=endpoint.ipv4 and previous.virtual and previous.ipv4,
                previous_ipv6=endpoint.ipv6 and previous.virtual6 and previous.ipv6,
            )
        planned[endpoint.id] = endpoint
    return planned


def _plan_retired_endpoints(old: Container, name: str) -> EndpointsById:
    """Return the old container's endpoints, named only by id and `name`, without inherited IPs."""
    names = list_container_names(old.id, name, (), "")
    return {
        endpoint.id: replace(
            endpoint,
            container_name=name,
            aliases=(),
            dns_names=endpoint.dns_names and names,
            virtual="",
            virtual6="",
            previous_ipv4="",
            previous_ipv6="",
        )
        for endpoint in _map_endpoints(old).values()
    }


def _replace_endpoints(container: Container, endpoints: EndpointsById) -> Container:
    """Return the record with the endpoints of matching IDs replaced; the others are retained."""
    networks = {
        name: replace(
            membership,
            endpoint=membership.endpoint
            and endpoints.get(membership.endpoint.id, membership.endpoint),
        )
        for name, membership in container.networks.items()
    }
    return replace(container, networks=networks)


def _retire(
    old: Container, *, name: str, endpoints: EndpointsById, replacement: ReplacementState
) -> Container:
    """Return the old record as retired: renamed, with a stop requested and no published ports."""
    stopping = transitions.mark_stop_requested(_replace_endpoints(old, endpoints))
    return replace(stopping, name=name, ports=(), replacement=replacement)


def _promote(
    new: Container, *, name: str, endpoints: EndpointsById, ports: tuple[PublishedPort, ...] | None
) -> Container:
    """Return the new record renamed and without replacement state; `ports=None` keeps its ports."""
    ports = new.ports if ports is None else ports
    return replace(_replace_endpoints(new, endpoints), name=name, ports=ports, replacement=None)
