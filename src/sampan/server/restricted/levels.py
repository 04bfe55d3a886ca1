"""The one table of the routes that restricted sockets may call. All others are refused.

A row names a route as its router does, so a request is authorized by the handler that would serve
it, however its path is spelled. INCLUDED_SOCKET_LEVELS says which levels include others. Before
adding a row, make sure that the response can't contain environment variables, arguments or files.
These are missing on purpose:

    top                  `ps e` prints the environment
    images' history      has ENV and the arguments of builds
    configs, /swarm      hold files and the join tokens
    a project's history  has the previous containers' settings
    attach/ws            a GET that writes to the container
"""

from collections.abc import Mapping

from aiohttp import web

from sampan.engine.containers.registry import NoSuchContainer
from sampan.engine.sockets.listening import SocketAccess
from sampan.errors import Denied, NotModified, SampanError
from sampan.server.call import EngineCall
from sampan.server.restricted.redaction import redact, redact_error, redact_report
from sampan.server.routes import EngineRoute
from sampan.wire.extensions.labels import INCLUDED_SOCKET_LEVELS, SOCKET_LEVELS

DISCOVER, WATCH, RESTART, DIAGNOSE = SOCKET_LEVELS

MIN_LEVEL_BY_ROUTE: Mapping[str, str] = {
    "GET /_ping": DISCOVER,
    "HEAD /_ping": DISCOVER,
    "GET /version": DISCOVER,
    "GET /info": DISCOVER,
    "GET /events": DISCOVER,
    "GET /containers/json": DISCOVER,
    "GET /containers/{id:.*}/json": DISCOVER,
    "GET /images/json": DISCOVER,
    "GET /images/{name:.*}/json": DISCOVER,
    "GET /networks": DISCOVER,
    "GET /networks/": DISCOVER,
    "GET /networks/{id}": DISCOVER,
    "GET /volumes": DISCOVER,
    "GET /volumes/{name:.*}": DISCOVER,
    "GET /nodes": DISCOVER,
    "GET /nodes/{id}": DISCOVER,
    "GET /services": DISCOVER,
    "GET /services/{id}": DISCOVER,
    "GET /tasks": DISCOVER,
    "GET /tasks/{id}": DISCOVER,
    "GET /containers/{id}/logs": WATCH,
    "GET /containers/{id}/stats": WATCH,
    "GET /services/{id}/logs": WATCH,
    "GET /tasks/{id}/logs": WATCH,
    "POST /containers/{id}/start": RESTART,
    "POST /containers/{id}/stop": RESTART,
    "POST /containers/{id}/restart": RESTART,
    "GET /sampan/status": DIAGNOSE,
    "GET /sampan/history": DIAGNOSE,
    "GET /sampan/history/log": DIAGNOSE,
    "GET /sampan/logs": DIAGNOSE,
    "GET /sampan/load": DIAGNOSE,
    "GET /sampan/domains": DIAGNOSE,
    "GET /sampan/projects/{name}/changes": DIAGNOSE,
    "GET /sampan/projects/{name}/releases": DIAGNOSE,
}


class SocketLevelExceeded(Denied):
    def __init__(self, request: str, access: SocketAccess, required_level: str | None) -> None:
        needs = f"the level {required_level}" if required_level else "the full socket"
        super().__init__(f"this socket has the level {access.level}: {request} needs {needs}")


def restrict(route: EngineRoute, path: str, access: SocketAccess) -> EngineRoute:
    """Return the route with redaction applied.

    Errors of start, stop and restart lose their text, except NoSuchContainer and NotModified.
    Raises SocketLevelExceeded if the socket may not call the route.
    """
    required_level = MIN_LEVEL_BY_ROUTE.get(f"{route.method} {route.template}")
    if required_level not in INCLUDED_SOCKET_LEVELS.get(access.level, ()):
        raise SocketLevelExceeded(f"{route.method} {path}", access, required_level)

    async def handle(call: EngineCall) -> web.StreamResponse:
        try:
            response = await route.handler(call)
            return redact_report(response) if required_level == DIAGNOSE else redact(response)
        except SampanError as error:
            if required_level != RESTART or isinstance(error, NoSuchContainer | NotModified):
                raise
            raise redact_error(error) from error

    return EngineRoute(route.method, route.template, handle)
