"""Connecting containers to networks and disconnecting them, running or not.

A running container gets the interface first. The record is then committed, and /etc/hosts is
updated. If the commit fails, the interface is removed. A disconnect commits the record first. After
a crash, the next daemon undoes or completes a partial change (network/pending_endpoints.py). For a
stopped container, changes take effect at the next start.
"""

import logging

from msgspec.structs import replace

from sampan.engine.containers import transitions
from sampan.engine.containers.create.network_plan import (
    drop_reported_mac,
    find_network,
    make_endpoint_request,
)
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container, NetworkMembership
from sampan.engine.containers.registry import NoSuchContainer
from sampan.engine.containers.run.networking import Networking
from sampan.engine.containers.spec.etc_files import EtcFiles
from sampan.engine.containers.transitions import with_network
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
from sampan.wire.containers import EndpointSettings, parse_container_mode

log = logging.getLogger(__name__)


class ContainerNotConnected(SampanError):
    """The container is not connected to the network; dockerd responds with HTTP 500.

    The message says "the network" for a stopped container. Terraform's provider depends on that.
    """

    def __init__(self, container: Container, network: str) -> None:
        noun = "network" if container.state.pid else "the network"
        super().__init__(f"container {container.id} is not connected to {noun} {network}")


class NetworkConnector(ContainerOperation, kw_only=True):
    service: NodeNetworking
    networking: Networking
    files: EtcFiles

    async def connect(
        self, network_ref: str, container_ref: str, settings: EndpointSettings | None
    ) -> None:
        """Connect a container to a network; a stopped container joins at its next start.

        For a running container, updates its /etc files and publishes `connect`. For a stopped one,
        the network need not exist yet, and new settings replace earlier ones. Raises NotFound,
        Denied (running and already connected) and InvalidArgument.
        """
        container = self.registry.get(container_ref)
        requested = drop_reported_mac(settings or EndpointSettings())
        try:
            network = await self.service.get_or_attach(
                network_ref, container.id, container.name, requested.Aliases or ()
            )
        except NoSuchNetwork:
            if container.state.pid:
                raise
            await self._record_missing_network(container, network_ref, requested)
            return
        async with self.registry.lock_with_timeout(container.id):
            container = self.registry.get(container.id)
            if network.name in container.networks:
                if container.state.pid:
                    exists = f"already exists in network {network.name}"
                    raise Denied(f"endpoint with name {container.name} {exists}")
                # Other settings replace the earlier ones, as in dockerd.
                if _has_no_settings(requested):
                    return
            _check_modes(container, network)
            request = make_endpoint_request(network.id, requested, container.config, container.host)
            await self.service.check_request(request)
            attachment = NetworkMembership(network.id, requested)
            if container.state.pid:
                attachment, updated = await self._join(container, network, attachment, request)
                await self._refresh_files(container, updated)
            else:
                await self.registry.update(
                    container.id, lambda current: with_network(current, network.name, attachment)
                )
        if attachment.endpoint is not None:
            self.networking.publish_event("connect", container, attachment)

    async def _record_missing_network(
        self, container: Container, network: str, requested: EndpointSettings
    ) -> None:
        """Record a network that doesn't exist yet; the next start looks it up.

        Raises NoSuchNetwork if the container has started in the meantime.
        """
        async with self.registry.lock_with_timeout(container.id):
            if self.registry.get(container.id).state.pid:
                raise NoSuchNetwork(network)
            attachment = NetworkMembership("", requested)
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

        Returns the membership and the updated record. A failure undoes the join. After the commit,
        the pending endpoint marker is cleared.
        """
        endpoint = await self.service.join(container.id, container.name, request, is_running=True)
        joined = replace(attachment, endpoint=endpoint)
        new_ports: tuple[PublishedPort, ...] = ()
        try:
            if not container.ports:
                networks = {**container.networks, network.name: joined}
                new_ports = await self.networking.publish_ports(container, networks)
            updated = await self.registry.update(
                container.id,
                lambda current: replace(
                    with_network(current, network.name, joined), ports=new_ports or current.ports
                ),
            )
        except BaseException:
            if new_ports:
                await self.service.unpublish(container.id)
            await self.service.leave(container.id, network.id)
            raise
        await self.service.clear_pending(container.id)
        return joined, updated

    async def disconnect(
        self, network_ref: str, container_ref: str, *, force: bool = False
    ) -> None:
        """Disconnect a container from a network; publish `disconnect` if it had an endpoint.

        A stopped container can also leave a removed network, so that it can start again; a running
        container needs `force` for that. For a running container, also updates its /etc files.
        Raises NotFound, ContainerNotConnected, and InvalidArgument for the host network of a
        running container.
        """
        network = await find_network(self.service, network_ref)
        container = self.registry.find(container_ref)
        if container is None and force:
            raise NotFound(f"endpoint {container_ref} not found")
        if container is None:
            raise NoSuchContainer(container_ref)
        async with self.registry.lock_with_timeout(container.id):
            container = self.registry.get(container.id)
            if network is None and container.state.pid and not force:
                raise NoSuchNetwork(network_ref)
            name = network.name if network else network_ref
            attachment = container.networks.get(name)
            if attachment is None:
                raise ContainerNotConnected(container, name)
            if name == HOST and container.state.pid:
                raise InvalidArgument(
                    "cannot disconnect container from host network - "
                    "container was created in host network mode"
                )
            network_id = (
                network.id if network is not None and attachment.endpoint is not None else ""
            )
            if network_id:
                await self.service.record_pending_leave(container.id, network_id)
            updated = await self.registry.update(
                container.id, lambda current: transitions.without_network(current, name)
            )
            if network_id:
                await self.service.leave(container.id, network_id)
            if updated.state.pid:
                await self._refresh_files(container, updated)
        if attachment.endpoint is not None:
            self.networking.publish_event("disconnect", container, attachment)

    async def _refresh_files(self, previous: Container, updated: Container) -> None:
        """Update hosts and resolv.conf; only log a failure, as the change is committed."""
        try:
            await self.workers.run(self.files.handle_network_change, previous, updated)
        except OSError as error:
            log.warning(fields("container.hosts_not_written", id=updated.id, why=error))


def _check_modes(container: Container, network: LocalNetwork) -> None:
    """Raise InvalidArgument if the network conflicts with the container's mode or networks.

    The host network requires the mode `host`, which excludes other networks. The mode `container:`
    excludes all networks, and `none` must be the only network.
    """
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


def _has_no_settings(requested: EndpointSettings) -> bool:
    """Return whether the settings have no alias, link, option, address or gateway priority."""
    ipam = requested.IPAMConfig
    options = (
        requested.Aliases,
        requested.Links,
        requested.DriverOpts,
        requested.MacAddress,
        requested.GwPriority,
    )
    return not any(options) and not (
        ipam and (ipam.IPv4Address or ipam.IPv6Address or ipam.LinkLocalIPs)
    )
