"""Routing for a hub below a path (`--public-url https://example.org/hub`), and for late routes.

    proxy keeps the path     GET /hub/explore ---.
    proxy cuts it off        GET /explore --------`--> the same handler, which sees /explore
    docker                   GET /v2/...               always at the host's root

Pages write their links without the path; `prefix_links` adds it after rendering.
"""

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterable, Iterator

from aiohttp import web
from aiohttp.abc import AbstractMatchInfo
from aiohttp.web_urldispatcher import AbstractResource, AbstractRoute, UrlMappingMatchInfo
from yarl import URL

from sampan.errors import InvalidArgument

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]

_ROOT_RELATIVE_LINK = re.compile(r'(<[a-z]+ [^<>]*?\b(?:href|action|src)=")/(?!/)')
ResolveResult = tuple[UrlMappingMatchInfo | None, set[str]]


class DelegatingResource(AbstractResource):
    """Looks up in `router` all requests below `path` that earlier routes don't match."""

    def __init__(self, path: str, router: web.UrlDispatcher) -> None:
        super().__init__()
        self._path = path
        self._router = router

    @property
    def canonical(self) -> str:
        """Return the URL path below which this aiohttp resource takes requests."""
        return self._path

    async def resolve(self, request: web.Request) -> ResolveResult:
        """Look the request up in the other router; return the match and an empty method set."""
        match_info: AbstractMatchInfo = await self._router.resolve(request)
        assert isinstance(match_info, UrlMappingMatchInfo)
        return match_info, set()

    def url_for(self, **_: str) -> URL:
        """Return this aiohttp resource's path as a URL, ignoring the arguments."""
        return URL(self._path)

    def add_prefix(self, prefix: str) -> None:
        """Put `prefix` before this aiohttp resource's path."""
        self._path = prefix + self._path

    def get_info(self) -> "dict[str, str]":  # type: ignore[override]  # aiohttp's is a TypedDict
        """Return this aiohttp resource's path, for introspection."""
        return {"path": self._path}

    def raw_match(self, path: str) -> bool:
        """Return whether `path` is exactly this aiohttp resource's path."""
        return path == self._path

    def __len__(self) -> int:
        return 0

    def __iter__(self) -> Iterator[AbstractRoute]:
        return iter(())


class DeferredRoutes(DelegatingResource):
    """Routes added while the hub is already serving; requests wait until `open` is called."""

    def __init__(self) -> None:
        self.routes = web.UrlDispatcher()
        super().__init__("/", self.routes)
        self._ready = asyncio.Event()

    def open(self) -> None:
        """Let the waiting and all future requests through to the routes."""
        self._ready.set()

    @property
    def is_open(self) -> bool:
        """Return whether the routes are ready, so that requests no longer wait."""
        return self._ready.is_set()

    async def resolve(self, request: web.Request) -> ResolveResult:
        """Wait until `open` is called, then look up the request's route."""
        await self._ready.wait()
        return await super().resolve(request)


def prefix_links(path: str, html: str) -> str:
    """Prefix root-relative `href`, `action` and `src` values with `path`, except "//host" links."""
    return _ROOT_RELATIVE_LINK.sub(rf"\1{path}/", html) if path else html


def strip_prefix(path: str, url: URL) -> URL | None:
    """Return the URL without the leading `path`; None if it isn't below that."""
    raw_path = url.raw_path
    if raw_path != path and not raw_path.startswith(path + "/"):
        return None
    rest = raw_path.removeprefix(path) or "/"
    return URL.build(path=rest, query_string=url.raw_query_string, encoded=True)


class _PrefixedResource(DelegatingResource):
    """Serves all routes of the application once more below the path."""

    async def resolve(self, request: web.Request) -> ResolveResult:
        """Look up the request's route with the path prefix removed; match nothing outside it."""
        rest = strip_prefix(self.canonical, request.rel_url)
        if rest is None:
            return None, set()
        return await super().resolve(request.clone(rel_url=rest))


def serve_under_prefix(
    application: web.Application, path: str, resources: Iterable[AbstractResource]
) -> None:
    """Serve all the application's routes below `path`, too; call it after adding them.

    Raises InvalidArgument if one of `resources` has the same first segment as `path`.
    """
    first = path.split("/")[1]
    for resource in resources:
        if resource.canonical.split("/")[1] == first:
            raise InvalidArgument(
                f"--public-url: the path /{first} is reserved for the hub's own pages"
            )
    application.router.register_resource(_PrefixedResource(path, application.router))


def make_middleware(path: str) -> "Callable[..., Awaitable[web.StreamResponse]]":
    """Make a middleware that strips the prefix `path` from requests below it."""

    @web.middleware
    async def strip_path_prefix(request: web.Request, handler: Handler) -> web.StreamResponse:
        rest = strip_prefix(path, request.rel_url)
        return await handler(request if rest is None else request.clone(rel_url=rest))

    return strip_path_prefix
