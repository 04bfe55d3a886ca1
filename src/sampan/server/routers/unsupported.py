"""API endpoints of unsupported features: managed plugins and checkpoints.

They return 501 with the feature's name; 'page not found' is for paths that the API doesn't have.
The plugin list is empty, and a lookup by name fails with dockerd's message.
"""

from functools import partial

from sampan.errors import NotFound, Unsupported
from sampan.server.call import EngineCall
from sampan.server.routes import EngineRoute, answer

_LACKING = {
    "GET /plugins/privileges": "managed plugins",
    "POST /plugins/pull": "managed plugins",
    "POST /plugins/create": "managed plugins",
    "GET /containers/{id}/checkpoints": "checkpoints",
    "POST /containers/{id}/checkpoints": "checkpoints",
    "DELETE /containers/{id}/checkpoints/{checkpoint}": "checkpoints",
}


def make_refusals() -> list[EngineRoute]:
    actions = ("enable", "disable", "set", "push", "upgrade")
    return [
        answer("GET /plugins", lambda _: []),
        answer("GET /plugins/{name:.*}/json", _miss_plugin),
        answer("DELETE /plugins/{name:.*}", _miss_plugin),
        *(answer(f"POST /plugins/{{name:.*}}/{action}", _miss_plugin) for action in actions),
        *(answer(endpoint, partial(_refuse, endpoint)) for endpoint in _LACKING),
    ]


def _miss_plugin(call: EngineCall) -> None:
    raise NotFound(f'plugin "{call.subject}" not found')


def _refuse(endpoint: str, _call: EngineCall) -> None:
    hint = f"it has no {_LACKING[endpoint]}"
    raise Unsupported(f"{endpoint} is not supported by this engine", hint=hint)
