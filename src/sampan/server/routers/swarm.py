"""/swarm and /nodes: membership of this node, the swarm's settings, its nodes."""

from typing import TYPE_CHECKING, Protocol

from sampan.errors import InvalidArgument
from sampan.server.call import EngineCall
from sampan.server.routes import EngineRoute, json_route, with_body
from sampan.wire.projects.node_volumes import NodeVolumes
from sampan.wire.swarm import NodeSpec, SwarmSpec
from sampan.wire.swarm_views import InitRequest, JoinRequest, UnlockKey

if TYPE_CHECKING:
    from sampan.swarm.control.control import ManagerApi  # not imported outside a swarm


class Swarm(Protocol):
    @property
    def control(self) -> "ManagerApi":
        """The manager's API. Raises an error for clients if this node is not a manager."""
        ...

    async def init(self, request: InitRequest) -> str: ...
    async def join(self, request: JoinRequest) -> None: ...
    async def leave(self, *, force: bool) -> None: ...
    async def unlock(self, key: str) -> None: ...
    async def take_snapshot(self) -> None: ...
    async def list_node_volumes(self) -> list[NodeVolumes]: ...


def make_swarm_routes(swarm: Swarm) -> list[EngineRoute]:
    async def update(call: EngineCall, spec: SwarmSpec) -> None:
        version = read_version(call, "swarm")
        await swarm.control.cluster.update(
            version,
            spec,
            rotate_worker_token=call.flag("rotateWorkerToken"),
            rotate_manager_token=call.flag("rotateManagerToken"),
            rotate_unlock_key=call.flag("rotateManagerUnlockKey"),
        )

    async def update_node(call: EngineCall, spec: NodeSpec) -> None:
        version = read_version(call, "node")
        await swarm.control.nodes.update(call.subject, version, spec)

    async def remove_node(call: EngineCall) -> None:
        await swarm.control.nodes.remove(call.subject, force=call.flag("force"))

    return [
        json_route("GET /swarm", lambda _: swarm.control.cluster.inspect()),
        json_route("POST /swarm/init", with_body(InitRequest, lambda _, body: swarm.init(body))),
        json_route("POST /swarm/join", with_body(JoinRequest, lambda _, body: swarm.join(body))),
        json_route("POST /swarm/leave", lambda call: swarm.leave(force=call.flag("force"))),
        json_route("POST /swarm/update", with_body(SwarmSpec, update)),
        json_route("GET /swarm/unlockkey", lambda _: swarm.control.cluster.get_unlock_key()),
        json_route(
            "POST /swarm/unlock", with_body(UnlockKey, lambda _, k: swarm.unlock(k.UnlockKey))
        ),
        json_route("POST /sampan/swarm/snapshot", lambda _: swarm.take_snapshot(), 204),
        json_route("GET /sampan/swarm/volumes", lambda _: swarm.list_node_volumes()),
        json_route("GET /nodes", lambda call: swarm.control.nodes.list(call.filters())),
        json_route("GET /nodes/{id}", lambda call: swarm.control.nodes.inspect(call.subject)),
        json_route("POST /nodes/{id}/update", with_body(NodeSpec, update_node)),
        json_route("DELETE /nodes/{id}", remove_node),
    ]


def read_version(call: EngineCall, kind: str) -> int:
    """Return the version of the object that an update is based on. Raises InvalidArgument."""
    text = call.text("version")
    if not text.isascii() or not text.isdecimal():
        raise InvalidArgument(
            f"invalid {kind} version '{text}': strconv.ParseUint: parsing \"{text}\": "
            "invalid syntax"
        )
    return int(text)
