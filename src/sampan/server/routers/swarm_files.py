"""/secrets and /configs."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from sampan.errors import InvalidArgument
from sampan.server.call import EngineCall
from sampan.server.routers.swarm import Swarm
from sampan.server.routes import EngineRoute, json_route, with_body
from sampan.wire.swarm import ConfigSpec, SecretSpec

if TYPE_CHECKING:
    from sampan.swarm.control.files import SwarmFiles


def make_swarm_file_routes(swarm: Swarm) -> list[EngineRoute]:
    return [
        *_make_routes("secret", SecretSpec, lambda: swarm.control.secrets),
        *_make_routes("config", ConfigSpec, lambda: swarm.control.configs),
    ]


def _make_routes(
    kind: str, spec_type: type[Any], files: Callable[[], "SwarmFiles[Any, Any, Any]"]
) -> list[EngineRoute]:
    """Return the list, create, inspect, remove and update routes of secrets or configs."""

    async def update(call: EngineCall, spec: object) -> None:
        """Update a secret or config.

        Raises InvalidArgument unless `version` is a number. Accepts our extensions `content` (new,
        previous) and `then` (a signal, restart, nothing).
        """
        from sampan.swarm.control.revisions import ContentUpdate

        if not call.text("version").isdecimal():
            raise InvalidArgument(f"invalid {kind} version")
        content_update = ContentUpdate(content=call.text("content"), reaction=call.text("then"))
        await files().update(call.subject, int(call.text("version")), spec, content_update)

    return [
        json_route(f"GET /{kind}s", lambda call: files().list(call.filters())),
        json_route(
            f"POST /{kind}s/create", with_body(spec_type, lambda _, spec: files().create(spec)), 201
        ),
        json_route(f"GET /{kind}s/{{id}}", lambda call: files().inspect(call.subject)),
        json_route(f"DELETE /{kind}s/{{id}}", lambda call: files().remove(call.subject), 204),
        json_route(f"POST /{kind}s/{{id}}/update", with_body(spec_type, update)),
    ]
