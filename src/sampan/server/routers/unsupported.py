"""API endpoints of unsupported features: managed plugins and checkpoints.

They return 501 with the feature's name; 'page not found' is for paths that the API doesn't have.
The plugin list is empty, and a lookup by name fails with dockerd's message.
"""

from functools import partial

from sampan.errors import NotFound, Unsupported
from sampan.server.call import EngineCall
from sampan.server.routes import EngineRoute, json_route

_UNSUPPORTED_FEATURES = {
    "GET /plugins/privileges": "managed plugins",
    "POST /plugins/pull": "managed plugins",
    "POST /plugins/create": "managed plugins",
    "GET /containers/{id}/checkpoints": "checkpoints",
    "POST /containers/{id}/checkpoints": "checkpoints",
    "DELETE /containers/{id}/checkpoints/{checkpoint}": "checkpoints",
}


def make_unsupported_routes() -> list[EngineRoute]:
    actions = ("enable", "disable", "set", "push", "upgrade")
    return [
        json_route("GET /plugins", lambda _: []),
        json_route("GET /plugins/{name:.*}/json", _raise_plugin_not_found),
        json_route("DELETE /plugins/{name:.*}", _raise_plugin_not_found),
        *(
            json_route(f"POST /plugins/{{name:.*}}/{action}", _raise_plugin_not_found)
            for action in actions
        ),
        *(
            json_route(endpoint, partial(_raise_unsupported, endpoint))
            for endpoint in _UNSUPPORTED_FEATURES
        ),
    ]


def _raise_plugin_not_found(call: EngineCall) -> None:
    raise NotFound(f'plugin "{call.subject}" not found')


def _raise_unsupported(endpoint: str, _call: EngineCall) -> None:
    hint = f"it has no {_UNSUPPORTED_FEATURES[endpoint]}"
    raise Unsupported(f"{endpoint} is not supported by this engine", hint=hint)
