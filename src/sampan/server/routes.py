"""The route table as data, and route lookup.

A template is literal text with the parameters `{id}` (one segment) or `{name:.*}` (greedy: image
names contain slashes and colons). Literal templates take precedence over parameterized ones, and
those over greedy ones. Otherwise the first match wins, so routers list narrower routes first.
Lookup is one dict access for literals, or else a scan of the few routes with the same method and
first segment.
"""

import re
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from aiohttp import web
from msgspec import Struct
from msgspec.structs import replace

from sampan.wire.versions import MIN_API_VERSION, ApiVersion

if TYPE_CHECKING:
    from sampan.server.call import EngineCall

Body = TypeVar("Body")
Handler = Callable[["EngineCall"], Awaitable[web.StreamResponse]]

_PARAMETER = re.compile(r"\{(\w+)(?::(\.\*))?\}")


class EngineRoute(Struct, frozen=True):
    """One endpoint. Clients with an API version before `since` get 'page not found'."""

    method: str
    template: str
    handler: Handler
    since: ApiVersion = MIN_API_VERSION


def json_route(
    endpoint: str,
    action: Callable[["EngineCall"], object],
    status: int = 200,
    since: ApiVersion = MIN_API_VERSION,
) -> EngineRoute:
    """Return the route `METHOD /template` that responds with the result of `action` as JSON.

    An awaitable result is awaited first. For None, the response has no body.
    """

    async def handle(call: "EngineCall") -> web.StreamResponse:
        result = await _maybe_await(action(call))
        return call.empty(status) if result is None else call.reply(result, status=status)

    method, template = endpoint.split()
    return EngineRoute(method, template, handle, since)


def with_body(
    kind: type[Body], action: Callable[["EngineCall", Body], object]
) -> Callable[["EngineCall"], object]:
    """Wrap `action` for `json_route`, so that it also gets the JSON body, decoded as `kind`."""

    async def read(call: "EngineCall") -> object:
        return await _maybe_await(action(call, await call.body(kind)))

    return read


def refresh_before(
    refresh: Callable[[], Awaitable[None]], routes: Iterable[EngineRoute]
) -> list[EngineRoute]:
    """Return routes that call `refresh` first, to see changes just made through other managers."""

    async def handle(handler: Handler, call: "EngineCall") -> web.StreamResponse:
        await refresh()
        return await handler(call)

    return [replace(route, handler=partial(handle, route.handler)) for route in routes]


async def _maybe_await(result: object) -> object:
    """Return `result`, awaiting it if it is awaitable."""
    return await result if isinstance(result, Awaitable) else result


def _compile_template(template: str) -> re.Pattern[str]:
    """Compile a route template to a regex with a named, non-empty group for each parameter."""
    parts = []
    position = 0
    for parameter in _PARAMETER.finditer(template):
        parts.append(re.escape(template[position : parameter.start()]))
        parts.append(f"(?P<{parameter[1]}>{'.+' if parameter[2] else '[^/]+'})")
        position = parameter.end()
    parts.append(re.escape(template[position:]))
    return re.compile("".join(parts))


def _is_greedy(route: EngineRoute) -> bool:
    """Return whether a parameter in the route's path can span slashes."""
    return any(parameter[2] for parameter in _PARAMETER.finditer(route.template))


def _extract_first_segment(path: str) -> str:
    """Return the path's first segment, like `/images` of `/images/json`."""
    end = path.find("/", 1)
    return path if end < 0 else path[:end]


class RouteTable:
    """The routes of a server, indexed for lookup. Immutable."""

    def __init__(self, routes: Iterable[EngineRoute]) -> None:
        self._literal: dict[tuple[str, str], EngineRoute] = {}
        self._parameterized: dict[tuple[str, str], list[tuple[re.Pattern[str], EngineRoute]]] = {}
        for route in sorted(routes, key=_is_greedy):  # sorting is stable
            if "{" not in route.template:
                self._literal[route.method, route.template] = route
            else:
                key = (route.method, _extract_first_segment(route.template))
                self._parameterized.setdefault(key, []).append(
                    (_compile_template(route.template), route)
                )

    def find(
        self, method: str, path: str, version: ApiVersion
    ) -> tuple[EngineRoute, Mapping[str, str]] | None:
        """Return the route and its path parameters, or None; skip routes newer than `version`."""
        literal = self._literal.get((method, path))
        if literal is not None and version >= literal.since:
            return literal, {}
        for pattern, route in self._parameterized.get((method, _extract_first_segment(path)), ()):
            match = pattern.fullmatch(path)
            if match is not None and version >= route.since:
                return route, match.groupdict()
        return None
