"""/networks: list, inspect, create, remove, connect, disconnect, prune."""

from collections.abc import Sequence
from typing import Protocol

from msgspec.structs import replace

from sampan.engine.containers.update_aware import UpdateAwareOperations
from sampan.errors import InvalidArgument
from sampan.server.call import EngineCall
from sampan.server.routes import EngineRoute, json_route, with_body
from sampan.wire.extensions.labels import EGRESS, find_access_label
from sampan.wire.filters import Filters
from sampan.wire.networks import (
    NetworkConnect,
    NetworkCreate,
    NetworkCreated,
    NetworkDisconnect,
    NetworksPruned,
    NetworkView,
)
from sampan.wire.versions import ApiVersion

STATUS_SINCE = ApiVersion(1, 52)


class NetworksBackend(Protocol):
    async def list(self, filters: Filters) -> Sequence[NetworkView]: ...
    async def inspect(
        self, reference: str, *, scope: str = "", verbose: bool = False
    ) -> NetworkView: ...
    async def create(self, request: NetworkCreate) -> NetworkCreated: ...
    async def remove(self, reference: str) -> None: ...
    async def prune(self, filters: Filters) -> NetworksPruned: ...


def make_network_routes(
    networks: NetworksBackend, connector: UpdateAwareOperations
) -> list[EngineRoute]:
    """Return the /networks routes; removed networks go to the trash."""

    async def create(_call: EngineCall, request: NetworkCreate) -> NetworkCreated:
        if EGRESS in map(find_access_label, request.Labels or ()):
            raise InvalidArgument(
                f"label {EGRESS} restricts nothing on a network: set it on each container"
            )
        return await networks.create(request)

    async def inspect(call: EngineCall) -> NetworkView:
        """Return the network, without `Status` before API 1.52."""
        scope = call.text("scope")
        verbose = call.flag("verbose")
        network = await networks.inspect(call.subject, scope=scope, verbose=verbose)
        return replace(network, Status=None) if call.version < STATUS_SINCE else network

    async def remove(call: EngineCall) -> None:
        """Remove the network into the trash."""
        with call.using_trash():
            await networks.remove(call.subject)

    async def prune(call: EngineCall) -> NetworksPruned:
        """Prune unused networks into the trash."""
        with call.using_trash():
            return await networks.prune(call.filters())

    async def connect(call: EngineCall, request: NetworkConnect) -> None:
        await connector.connect(call.subject, request.Container, request.EndpointConfig)

    async def disconnect(call: EngineCall, request: NetworkDisconnect) -> None:
        await connector.disconnect(call.subject, request.Container, force=request.Force)

    return [
        json_route("GET /networks", lambda call: networks.list(call.filters())),
        json_route("GET /networks/", lambda call: networks.list(call.filters())),  # old clients
        json_route("POST /networks/create", with_body(NetworkCreate, create), 201),
        json_route("POST /networks/prune", prune, since=ApiVersion(1, 25)),
        json_route("GET /networks/{id}", inspect),
        json_route("DELETE /networks/{id}", remove, 204),
        json_route("POST /networks/{id}/connect", with_body(NetworkConnect, connect)),
        json_route("POST /networks/{id}/disconnect", with_body(NetworkDisconnect, disconnect)),
    ]
