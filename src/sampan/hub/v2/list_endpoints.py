"""The base endpoint, and the paginated tag list and catalog.

Clients request a page with `n` (page size) and `last` (the previous page's last item). The Link
header points to the next page, if any. The catalog lists only repositories visible to the caller,
so one page may take several queries.
"""

from collections.abc import Sequence
from urllib.parse import urlencode

import msgspec
from aiohttp import web
from sqlalchemy import Connection

from sampan.hub.v2 import manifests, repositories
from sampan.hub.v2.calls import RegistryCall
from sampan.hub.v2.errors import API_VERSION_HEADERS, PageNumberInvalid

DEFAULT_CATALOG_PAGE_SIZE = 100
MAX_CATALOG_PAGE_SIZE = 1000
_MAX_DIGITS = 9


async def serve_base(call: RegistryCall) -> web.StreamResponse:
    """Authenticate the caller, and answer `GET /v2/` with an empty object."""
    await call.parts.access.authenticate(call.request)
    return _make_json_response({}, {})


async def list_tags(call: RegistryCall) -> web.StreamResponse:
    """Check the pull right and return `{"name", "tags"}`, sorted; all tags unless `n` is given.

    Raises NameUnknown or PageNumberInvalid.
    """
    await call.require("pull")
    limit = _read_page_size(call)
    tags = await call.parts.database.read(
        manifests.list_tags,
        call.target.repository,
        after=call.query("last"),
        limit=None if limit is None else limit + 1,
    )
    page, headers = _paginate(call.path("tags", "list"), tags, limit)
    return _make_json_response({"name": call.target.name, "tags": page}, headers)


async def list_catalog(call: RegistryCall) -> web.StreamResponse:
    """Return a sorted page of the repositories that the caller may see, as `{"repositories"}`.

    `n` defaults to 100 and is capped at 1000.
    """
    requested = _read_page_size(call)
    limit = min(
        DEFAULT_CATALOG_PAGE_SIZE if requested is None else requested, MAX_CATALOG_PAGE_SIZE
    )
    visible: list[str] = []
    after = call.query("last")
    while len(visible) <= limit:
        batch = await call.parts.database.read(_read_catalog, after=after)
        allowed = await call.parts.access.filter_listable(call.request, batch)
        visible += [path for path in batch if path in allowed]
        if len(batch) < MAX_CATALOG_PAGE_SIZE:
            break
        after = batch[-1]
    page, headers = _paginate("/v2/_catalog", visible[: limit + 1], limit)
    return _make_json_response({"repositories": page}, headers)


def _read_catalog(connection: Connection, after: str) -> Sequence[str]:
    """Return the next batch of repository paths that sort after `after`."""
    query = repositories.select_paths()
    path = query.selected_columns.path
    if after:
        query = query.where(path > after)
    rows = connection.execute(query.order_by(path).limit(MAX_CATALOG_PAGE_SIZE))
    return [row.path for row in rows]


def _read_page_size(call: RegistryCall) -> int | None:
    """Return the query's `n`, or None without one. Raises PageNumberInvalid."""
    if "n" not in call.request.query:
        return None
    text = call.query("n")
    if not (text.isascii() and text.isdecimal()) or len(text) > _MAX_DIGITS:
        raise PageNumberInvalid(text)
    return int(text)


def _paginate(
    path: str, names: Sequence[str], limit: int | None
) -> tuple[Sequence[str], dict[str, str]]:
    """Cut a page from `names`, which has one more item if more remain; return it with its headers.

    The headers have a Link only if more names remain and the page is not empty.
    """
    if limit is None or len(names) <= limit:
        return names, {}
    page = names[:limit]
    if not page:
        return page, {}
    query = urlencode({"n": limit, "last": page[-1]})
    return page, {"Link": f'<{path}?{query}>; rel="next"'}


def _make_json_response(body: object, headers: dict[str, str]) -> web.Response:
    """Build a 200 JSON response with the API version header and `headers`."""
    return web.Response(
        body=msgspec.json.encode(body),
        content_type="application/json",
        headers={**API_VERSION_HEADERS, **headers},
    )
