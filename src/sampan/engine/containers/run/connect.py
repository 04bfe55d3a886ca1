"""Connecting containers to networks and disconnecting them, running or not.

A running container gets the interface first. The record is then committed, and /etc/hosts is
updated. If the commit fails, the interface is removed. A disconnect commits the record first. After
a crash, the next daemon undoes or completes a partial change (network/pending_endpoints.py). For a
stopped container, changes take effect at the next start.
"""

import logging

from msgspec.structs import replace

from sampan.engine.containers import record
from sampan.engine.containers.create.network_plan import (
    drop_reported_mac,
    find_network,
    make_endpoint_request,
)
from sampan.engine.containers.create.validate import parse_container_mode
from sampan.engine.containers.record import Container, NetworkMembership, with_network
from sampan.engine.containers.registry import NoSuchContainer
from sampan.engine.containers.run.networking import Networking
from sampan.engine.containers.spec.etc_files import EtcFiles
from sampan.engine.containers.verb import ContainerVerb
from sampan.errors import Denied, InvalidArgument, NotFound, SampanError
from sampan.lib.log import fields
from sampan.network.model import (
    HOST,
    NONE,
    EndpointRequest,
    LocalNetwork,
    NoSuchNetwork,
    PublishedPort,
)
from sampan.network.service import NodeNetworking
from sampan.wire.containers import EndpointSettings

log = logging.getLogger(__name__)


class ContainerNotConnected(SampanError):
    """The container is not connected to the network; dockerd responds with HTTP 500.

    The message says "the network" for a stopped container. Terraform's provider depends on that.
    """

    def __init__(self, container: Container, network: str) -> None:
        where = "network" if container.state.pid else "the network"
        super().__init__(f"container {container.id} is not connected to {where} {network}")


class Connections(ContainerVerb, kw_only=True):
    service: NodeNetworking
    networking: Networking
    files: EtcFiles

    async def connect(
        self, network_text: str, container_text: str, settings: EndpointSettings | None
    ) -> None:
        """Connect a container to a network; a stopped container joins at its next start.

        For a running container, publishes the `connect` event. For a stopped container, the network
        need not exist yet. Raises NotFound, Denied (running and already connected) and
        InvalidArgument.
        """
        container = self.registry.get(container_text)
        asked = drop_reported_mac(settings or EndpointSettings())
        try:
            network = await self.service.summon(
                network_text, container.id, container.name, asked.Aliases or ()
            )
        except NoSuchNetwork:
            if container.state.pid:
                raise
            await self._note(container, network_text, asked)
            return
        async with self.registry.lock_in_time(container.id):
            container = self.registry.get(container.id)
            if network.name in container.networks:
                if container.state.pid:
                    exists = f"already exists in network {network.name}"
                    raise Denied(f"endpoint with name {container.name} {exists}")
                if _asks_nothing(asked):  # other settings replace the earlier ones, as in dockerd
                    return
            _check_modes(container, network)
            request = make_endpoint_request(network.id, asked, container.config, container.host)
            await self.service.check(request)
            attachment = NetworkMembership(network.id, asked)
            if container.state.pid:
                attachment, after = await self._join(container, network, attachment, request)
                await self._refresh_files(container, after)
            else:
                await self.registry.update(
                    container.id, lambda current: with_network(current, network.name, attachment)
                )
        if attachment.endpoint is not None:
            self.networking.tell("connect", container, attachment)

    async def _note(self, container: Container, network: str, asked: EndpointSettings) -> None:
        """Record a network that doesn't exist yet; the next start looks it up.

        Raises NoSuchNetwork if the container has started in the meantime.
        """
        async with self.registry.lock_in_time(container.id):
            if self.registry.get(container.id).state.pid:
                raise NoSuchNetwork(network)
            attachment = NetworkMembership("", asked)
            await self.registry.update(
                container.id, lambda current: with_network(current, network, attachment)
            )

    async def _join(
        self,
        container: Container,
        network: LocalNetwork,
        attachment: NetworkMembership,
        request: EndpointRequest,
    ) -> tuple[NetworkMembership, Container]:
        """Join a running container to a network, publish its ports if none are, and commit.

        Returns the membership and the updated record. A failure undoes the join.
        """
        endpoint = await self.service.join(container.id, container.name, request, is_running=True)
        joined = replace(attachment, endpoint=endpoint)
        fresh: tuple[PublishedPort, ...] = ()
        try:
            if not container.ports:
                networks = {**container.networks, network.name: joined}
                fresh = await self.networking.publish_ports(container, networks)
            after = await self.registry.update(
                container.id,
                lambda current: replace(
                    with_network(current, network.name, joined), ports=fresh or current.ports
                ),
            )
        except BaseException:
            if fresh:
                await self.service.unpublish(container.id)
            await self.service.leave(container.id, network.id)
            raise
        await self.service.settle(container.id)
        return joined, after

    async def disconnect(
        self, network_text: str, container_text: str, *, force: bool = False
    ) -> None:
        """Disconnect a container from a network; publish `disconnect` if it had an endpoint.

        A stopped container can also leave a removed network, so that it can start again; a running
        container needs `force` for that. Raises NotFound, ContainerNotConnected, and
        InvalidArgument for the host network of a running container.
        """
        network = await find_network(self.service, network_text)
        container = self.registry.find(container_text)
        if container is None and force:
            raise NotFound(f"endpoint {container_text} not found")
        if container is None:
            raise NoSuchContainer(container_text)
        async with self.registry.lock_in_time(container.id):
            container = self.registry.get(container.id)
            if network is None and container.state.pid and not force:
                raise NoSuchNetwork(network_text)
            name = network.name if network else network_text
            attachment = container.networks.get(name)
            if attachment is None:
                raise ContainerNotConnected(container, name)
            if name == HOST and container.state.pid:
                raise InvalidArgument(
                    "cannot disconnect container from host network - "
                    "container was created in host network mode"
                )
            leaves = network.id if network is not None and attachment.endpoint is not None else ""
            if leaves:
                await self.service.announce_leave(container.id, leaves)
            after = await self.registry.update(
                container.id, lambda current: record.without_network(current, name)
            )
            if leaves:
                await self.service.leave(container.id, leaves)
            if after.state.pid:
                await self._refresh_files(container, after)
        if attachment.endpoint is not None:
            self.networking.tell("disconnect", container, attachment)

    async def _refresh_files(self, before: Container, after: Container) -> None:
        """Update hosts and resolv.conf; only log a failure, as the change is committed."""
        try:
            await self.workers.run(self.files.networks_changed, before, after)
        except OSError as error:
            log.warning(fields("container.hosts_not_written", id=after.id, why=error))


def _check_modes(container: Container, network: LocalNetwork) -> None:
    """Refuse a network that conflicts with the container's mode or its current networks."""
    mode = container.host.NetworkMode
    if network.name == HOST and mode != HOST:
        raise InvalidArgument(
            "cannot connect container to host network - "
            "container must be created in host network mode"
        )
    if parse_container_mode(mode) is not None or (mode == HOST and network.name != HOST):
        raise InvalidArgument(
            "container sharing network namespace with another container or host "
            "cannot be connected to any other network"
        )
    if container.networks and NONE in {network.name, *container.networks}:
        raise InvalidArgument(
            "container cannot be connected to multiple networks with one of the networks "
            "in private (none) mode"
        )


def _asks_nothing(asked: EndpointSettings) -> bool:
    """Return whether the endpoint settings name no alias, link, option or address."""
    addressing = asked.IPAMConfig
    given = (asked.Aliases, asked.Links, asked.DriverOpts, asked.MacAddress, asked.GwPriority)
    return not any(given) and not (
        addressing and (addressing.IPv4Address or addressing.IPv6Address or addressing.LinkLocalIPs)
    )
