"""/sampan/sockets: restricted sockets for host processes. Not in the Docker API."""

from sampan.engine.sockets.host_sockets import HostSocket, HostSockets
from sampan.server.routes import EngineRoute, json_route, with_body


def make_socket_routes(sockets: HostSockets) -> list[EngineRoute]:
    create = with_body(HostSocket, lambda _, spec: sockets.create(spec))
    return [
        json_route("GET /sampan/sockets", lambda _: sockets.describe_all()),
        json_route("POST /sampan/sockets", create, 201),
        json_route(
            "DELETE /sampan/sockets/{name:.*}", lambda call: sockets.remove(call.subject), 204
        ),
    ]
