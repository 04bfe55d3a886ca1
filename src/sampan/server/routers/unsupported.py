"""Endpoints of the API for features that the engine lacks: managed plugins and checkpoints.

They answer 501 with the feature's name; 'page not found' is for paths that the API doesn't have.
The list of plugins is empty, and no plugin is found by name, in dockerd's words.
"""

from aiohttp import web

from sampan.errors import NotFound, Unsupported
from sampan.server.call import EngineCall
from sampan.server.routes import EngineRoute

ENDPOINTS = (
    ("GET", "/plugins/privileges", "managed plugins"),
    ("POST", "/plugins/pull", "managed plugins"),
    ("POST", "/plugins/create", "managed plugins"),
    ("GET", "/containers/{id}/checkpoints", "checkpoints"),
    ("POST", "/containers/{id}/checkpoints", "checkpoints"),
    ("DELETE", "/containers/{id}/checkpoints/{checkpoint}", "checkpoints"),
)


def make_refusals() -> list[EngineRoute]:
    """Build the routes that answer for features the engine lacks: plugins and checkpoints."""
    actions = ("enable", "disable", "set", "push", "upgrade")
    return [
        EngineRoute("GET", "/plugins", _list_plugins),
        EngineRoute("GET", "/plugins/{name:.*}/json", _miss_plugin),
        EngineRoute("DELETE", "/plugins/{name:.*}", _miss_plugin),
        *(
            EngineRoute("POST", f"/plugins/{{name:.*}}/{action}", _miss_plugin)
            for action in actions
        ),
        *(_make_refusal(*endpoint) for endpoint in ENDPOINTS),
    ]


async def _list_plugins(call: EngineCall) -> web.Response:
    """Answer with an empty list, because the engine has no managed plugins."""
    return call.reply([])


async def _miss_plugin(call: EngineCall) -> web.Response:
    """Raise NotFound for any plugin, because the engine has no managed plugins."""
    raise NotFound(f'plugin "{call.params["name"]}" not found')


def _make_refusal(method: str, template: str, feature: str) -> EngineRoute:
    """Build a route that always raises Unsupported, naming the missing `feature`."""

    async def refuse(call: EngineCall) -> web.StreamResponse:
        message = f"{method} {template} is not supported by this engine"
        raise Unsupported(message, hint=f"it has no {feature}")

    return EngineRoute(method, template, refuse)
