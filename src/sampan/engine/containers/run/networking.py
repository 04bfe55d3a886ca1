"""Set up a container's networking before its process starts, and remove it after the exit.

mode            namespace
bridge, <name>  a sandbox of its own
none            a sandbox of its own
host            the host's
container:<x>   that of x's process

A container's networks are chosen when it is created (`network_plan`).
"""

import logging
from collections.abc import Mapping
from functools import partial

from msgspec import Struct, field
from msgspec.structs import replace

from sampan import errors
from sampan.engine.containers.create.links import make_link_rules
from sampan.engine.containers.create.network_plan import find_network, make_endpoint_request
from sampan.engine.containers.features import Features, list_all_port_requests
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import (
    ROLE_RETIRED,
    ROLE_START_FIRST,
    Container,
    NetworkMembership,
)
from sampan.engine.containers.registry import ContainerRegistry
from sampan.engine.containers.run.dependencies import find_network_owner
from sampan.engine.containers.spec.user_namespace import NO_REMAPPING, Remapping
from sampan.errors import Conflict, Denied, InvalidArgument, NotFound, SampanError
from sampan.lib.log import fields
from sampan.network.bridge.sandbox import NewSandbox
from sampan.network.endpoints import find_gateway_endpoint
from sampan.network.model import (
    BRIDGE,
    HOST,
    NONE,
    NULL_DRIVER,
    OVERLAY,
    NoSuchNetwork,
    PublishedPort,
    SandboxEndpoint,
)
from sampan.network.ports.ruleset import LinkRule
from sampan.network.service import NodeNetworking
from sampan.wire.containers import HostSettings, parse_container_mode
from sampan.wire.extensions.labels import EGRESS

log = logging.getLogger(__name__)

ERROR_CLASSES = (
    Conflict,
    InvalidArgument,
    NotFound,
    Denied,
    errors.Unsupported,
    errors.Unavailable,
)


class RunNetwork(Struct, frozen=True):
    """A run's network state; `netns` is the namespace path, or "" for the host's namespace."""

    netns: str = ""
    sandbox: str = ""
    networks: Mapping[str, NetworkMembership] = field(default_factory=dict)
    ports: tuple[PublishedPort, ...] = ()

    @property
    def port_endpoint(self) -> SandboxEndpoint | None:
        return _find_port_endpoint(self.networks)


def get_running_target(registry: ContainerRegistry, name: str, namespace: str) -> Container:
    """Return the running container of a mode `container:<name>`. Raises NotFound, Conflict."""
    target = registry.get(name)
    if not target.state.pid:
        reason = f"container {target.name} is {target.state.status}"
        raise Conflict(f"cannot join {namespace} of a non running container: {reason}")
    return target


class Networking(ContainerOperation, kw_only=True):
    service: NodeNetworking
    remapping: Remapping = NO_REMAPPING
    features: Features = ()
    # Additional replicas that start without aliases and ports (`ContainerCutover.withhold`).
    withheld_ids: set[str] = field(default_factory=set)

    # --- start ------------------------------------------------------------------------------------

    async def connect(self, container: Container) -> RunNetwork:
        """Create the sandbox, join every network and publish the ports; undo all on failure.

        Publishes `connect` events. In `container:` mode, only returns the target's namespace, and
        raises NotFound or Conflict if the target is missing or not running. Raises Conflict if the
        target is the container itself.
        """
        name = parse_container_mode(container.host.NetworkMode)
        if name is not None:
            if self.registry.get(name).id == container.id:
                raise Conflict("cannot join own network namespace")
            target = get_running_target(self.registry, name, "network namespace")
            return RunNetwork(netns=f"/proc/{target.state.pid}/ns/net")
        try:
            return await self._connect(container)
        except BaseException:
            await self.service.destroy_sandbox(container.id)
            raise

    async def _connect(self, container: Container) -> RunNetwork:
        """Create the container's sandbox, join its networks and publish its ports.

        Also opens the firewall for links, and publishes `connect` events. Host mode has no sandbox.
        No ports are published while the counterpart in an update has them.
        """
        sandbox = ""
        pending_sandbox = None
        if container.host.NetworkMode != HOST:
            userns = self.remapping.get_userns(container.host)
            pending_sandbox = NewSandbox(
                dns=tuple(container.host.Dns or ()),
                iptables_visible=_can_change_firewall(container.host),
                factory=userns.create_netns if userns else None,
            )
            sandbox = str(self.service.get_sandbox_path(container.id))
            if EGRESS in container.control_labels:  # the rules must precede the first interface
                await self._create_sandbox(container, pending_sandbox)
                await self._restrict_egress(container)
                pending_sandbox = None
        networks: dict[str, NetworkMembership] = {}
        for name, attachment in container.networks.items():
            joined = await self._join(container, name, attachment, pending_sandbox)
            if joined.endpoint is None:
                networks[name] = joined
                continue
            networks[joined.endpoint.network_name] = joined
            pending_sandbox = None  # joining the first network created the sandbox
        if pending_sandbox is not None:
            await self._create_sandbox(container, pending_sandbox)
        ports = (
            ()
            if container.id in self.withheld_ids or _should_withhold_traffic(container)
            else await self.publish_ports(container, networks)
        )
        if self.service.needs_link_rules:
            await self._allow_links(replace(container, networks=networks))
        for attachment in networks.values():
            if attachment.endpoint is not None:
                self.publish_event("connect", container, attachment)
        return RunNetwork(sandbox, sandbox, networks, ports)

    async def _create_sandbox(self, container: Container, sandbox: NewSandbox) -> None:
        await self.service.create_sandbox(
            container.id,
            dns=sandbox.dns,
            iptables_visible=sandbox.iptables_visible,
            factory=sandbox.factory,
        )

    async def _restrict_egress(self, container: Container, *, is_adopted: bool = False) -> None:
        from sampan.engine.containers.spec.egress import make_policy

        policy = make_policy(container, self.service, self)
        await self.service.egress.restrict(container.id, policy, is_adopted=is_adopted)

    async def _allow_links(self, container: Container) -> None:
        """Open the firewall for the links between the container and other running containers."""
        running = [
            other
            for other in self.registry.list_all()
            if other.state.pid and other.id != container.id
        ]
        by_id = {other.id: other for other in [*running, container]}
        rules: dict[tuple[str, str], list[LinkRule]] = {}
        for source in by_id.values():
            for link in source.links:
                target = by_id.get(link.container_id)
                owner = target and find_network_owner(target, self.registry.find)
                if target and owner and container.id in {source.id, owner.id}:
                    link_rules = rules.setdefault((source.id, owner.id), [])
                    link_rules += make_link_rules(source, target, owner)
        for (source_id, owner_id), pair_rules in rules.items():
            await self.service.allow_link(source_id, owner_id, pair_rules)

    async def _join(
        self,
        container: Container,
        name: str,
        attachment: NetworkMembership,
        pending_sandbox: NewSandbox | None,
    ) -> NetworkMembership:
        """Join a network by id, or by name if it was recreated; return the updated membership.

        The first join creates `pending_sandbox`. The endpoint has no aliases or host name while the
        counterpart in an update has them. On an engine without a default bridge, the bridge
        membership gets no endpoint. Raises NoSuchNetwork.
        """
        request = make_endpoint_request(
            name, attachment.requested, container.config, container.host
        )
        if container.explicit_config is None:  # created by the first release
            request = replace(request, may_share_mac=True)
        endpoint_name = container.display_name  # a successor gets its predecessor's address by name
        if container.id in self.withheld_ids or _should_withhold_traffic(container):
            endpoint_name = container.name
            request = replace(request, aliases=(), hostname="")
        join = partial(self.service.join, container.id, endpoint_name, sandbox=pending_sandbox)
        try:
            endpoint = await join(replace(request, network_id=attachment.network_id or name))
        except NoSuchNetwork:  # the network may have been recreated under the same name
            network = await find_network(self.service, name)
            if network is None and name == BRIDGE:
                return replace(attachment, network_id="", endpoint=None)
            if network is None:
                raise NoSuchNetwork(name) from None
            endpoint = await join(replace(request, network_id=network.id))
        return replace(attachment, network_id=endpoint.network_id, endpoint=endpoint)

    async def publish_ports(
        self, container: Container, networks: Mapping[str, NetworkMembership]
    ) -> tuple[PublishedPort, ...]:
        """Publish the container's ports on its gateway or overlay endpoint, and return them.

        Publishes nothing if there is no such endpoint. Errors are raised with dockerd's wording.
        """
        requests = list_all_port_requests(self.features, container)
        endpoint = _find_port_endpoint(networks)
        if not requests or endpoint is None:
            return ()
        try:
            return await self.service.publish(container.id, requests)
        except SampanError as error:
            message = (
                "failed to set up container networking: driver failed programming external "
                f"connectivity on endpoint {container.name} ({endpoint.id}): {error.message}"
            )
            error_class = next(
                (error_class for error_class in ERROR_CLASSES if isinstance(error, error_class)),
                errors.Internal,
            )
            raise error_class(message, hint=error.hint) from error

    # --- exit -------------------------------------------------------------------------------------

    async def disconnect(self, container: Container) -> None:
        """Remove a run's sandbox and publish `disconnect` events. Idempotent.

        `container` is the record from before the exit. Does nothing in `container:` mode.
        """
        if parse_container_mode(container.host.NetworkMode) is not None:
            return
        await self.service.destroy_sandbox(container.id)
        for attachment in container.networks.values():
            if attachment.endpoint is not None:
                self.publish_event("disconnect", container, attachment)

    async def finish_restore(self) -> None:
        """Restore running containers' link rules, and remove network state that none adopted."""
        for container in self.registry.list_all() if self.service.needs_link_rules else ():
            if container.state.pid and container.links:
                await self._allow_links(container)
        await self.service.finish_restore()

    async def restore(self, container: Container) -> None:
        """Adopt the network state of a container that outlived the daemon.

        In `container:` mode, only checks the egress allowlist. Raises NotFound.
        """
        is_restricted = EGRESS in container.control_labels
        owner = find_network_owner(container, self.registry.find) or container
        if is_restricted and not await self.service.egress.has_table(owner.id):
            self.live.unenforced_egress[container.id] = container.state.pid
            is_restricted = False
        if parse_container_mode(container.host.NetworkMode) is not None:
            return
        endpoints = [
            network.endpoint for network in container.networks.values() if network.endpoint
        ]
        await self.service.restore(
            container.id,
            endpoints,  # may be empty; the container can still join others
            container.ports,
            dns=tuple(container.host.Dns or ()),
            iptables_visible=_can_change_firewall(container.host),
        )
        if is_restricted:
            try:
                await self._restrict_egress(container, is_adopted=True)
            except SampanError as error:  # its table still blocks, and no name may be forwarded
                await self.service.resolvers.forget(container.id)
                log.warning(fields("egress.not_adopted", id=container.id, why=error.message))

    def publish_event(
        self, action: str, container: Container, attachment: NetworkMembership
    ) -> None:
        """Publish the `network` event of a container's connection or disconnection.

        The attributes are `container`, `name` and `type` (the driver). Also writes a debug log
        line.
        """
        name = attachment.endpoint.network_name if attachment.endpoint else ""
        driver = {HOST: HOST, NONE: NULL_DRIVER}.get(name)
        if driver is None:
            driver = attachment.endpoint.driver if attachment.endpoint else BRIDGE
        attributes = {"container": container.id, "name": name, "type": driver}
        self.events.publish("network", action, attachment.network_id, attributes)
        log.debug(fields(f"network.{action}", container=container.id, network=name))


def _should_withhold_traffic(container: Container) -> bool:
    """Return whether the container's counterpart in an update has its aliases and ports.

    That is the case for a start-first successor and for a retired container.
    """
    return container.replacement is not None and container.replacement.role in {
        ROLE_START_FIRST,
        ROLE_RETIRED,
    }


def _can_change_firewall(host: HostSettings) -> bool:
    """Return whether the container is privileged or adds NET_ADMIN, and so controls its rules."""
    added = {name.upper().removeprefix("CAP_") for name in host.CapAdd or ()}
    return host.Privileged or bool(added & {"ALL", "NET_ADMIN"})


def _find_port_endpoint(networks: Mapping[str, NetworkMembership]) -> SandboxEndpoint | None:
    return select_port_endpoint(
        [network.endpoint for network in networks.values() if network.endpoint]
    )


def select_port_endpoint(endpoints: list[SandboxEndpoint]) -> SandboxEndpoint | None:
    """Return the endpoint for published ports: the one with the gateway, else an overlay's."""
    overlay = next((endpoint for endpoint in endpoints if endpoint.driver == OVERLAY), None)
    return find_gateway_endpoint(endpoints) or overlay
