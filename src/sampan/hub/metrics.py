"""The health check (`/healthz`) and Prometheus metrics (`/metrics`).

    sampan_hub_requests_total{part="registry",method="GET",code="200"} 12
    sampan_hub_request_seconds_total{part="registry"} 0.4

`/healthz` reports only whether the database responds, and needs no authentication. `/metrics`
reveals usage, so it requires an administrator's credentials; a public-read access token is
sufficient. On a hub without accounts it is public.
"""

import shutil
import time
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

from aiohttp import web
from msgspec import field
from sqlalchemy import Connection, Select, func, select

from sampan.errors import SampanError, Unavailable
from sampan.hub.accounts.schema import accounts
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.schema import blobs, manifests, repositories, tags
from sampan.lib.structs import BaseComponent

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
MetricsAuthorizer = Callable[[web.Request], Awaitable[bool]]

_METRICS = {
    "sampan_hub_requests_total": ("counter", "Requests answered"),
    "sampan_hub_request_seconds_total": ("counter", "Request duration"),
    "sampan_hub_requests_active": ("gauge", "Requests in progress"),
    "sampan_hub_pulls_total": ("counter", "Pulls of existing repositories"),
    "sampan_hub_repositories": ("gauge", "Repositories"),
    "sampan_hub_tags": ("gauge", "Tags"),
    "sampan_hub_manifests": ("gauge", "Manifests"),
    "sampan_hub_blobs": ("gauge", "Blobs"),
    "sampan_hub_stored_bytes": ("gauge", "Bytes of all blobs"),
    "sampan_hub_accounts": ("gauge", "Accounts"),
    "sampan_hub_disk_free_bytes": ("gauge", "Free bytes on the disk of the root"),
    "sampan_hub_start_time_seconds": ("gauge", "When the hub started"),
}


async def allow_all(_request: web.Request) -> bool:
    return True


class HubMetrics(BaseComponent):
    """Counts requests, and serves /healthz and /metrics. Use it on the event loop."""

    database: HubDatabase
    root: Path
    is_authorized: MetricsAuthorizer = allow_all
    _requests: Counter[tuple[str, str, int]] = field(default_factory=Counter)
    _seconds: defaultdict[str, float] = field(default_factory=lambda: defaultdict(float))
    _active: int = 0
    _started_s: float = field(default_factory=time.time)

    def add_routes(self, router: web.UrlDispatcher) -> None:
        router.add_get("/healthz", self._serve_health)
        router.add_get("/metrics", self._serve_metrics)

    @web.middleware
    async def count(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Count each request by part, method and status, and add up its time; a middleware.

        An exception other than an HTTPException counts as 500.
        """
        part = _classify_request(request)
        started_s = time.monotonic()
        code = 500
        self._active += 1
        try:
            response = await handler(request)
            code = response.status
            return response
        except web.HTTPException as error:
            code = error.status
            raise
        finally:
            self._active -= 1
            self._requests[part, request.method, code] += 1
            self._seconds[part] += time.monotonic() - started_s

    async def _serve_health(self, _request: web.Request) -> web.Response:
        """Respond with "ok" if the database answers a query, otherwise with 503."""
        try:
            await self.database.read(lambda connection: connection.execute(select(1)))
        except Unavailable:
            return web.Response(status=503, text="the database can't be used\n")
        return web.Response(text="ok\n")

    async def _serve_metrics(self, request: web.Request) -> web.Response:
        """Respond with the metrics for Prometheus: database totals, free disk space and requests.

        Responds with 401 and a Basic challenge if the caller isn't allowed or authentication fails.
        """
        try:
            allowed = await self.is_authorized(request)
        except SampanError:
            allowed = False
        if not allowed:
            challenge = {"WWW-Authenticate": 'Basic realm="sampan hub"'}
            return web.Response(status=401, text="for administrators\n", headers=challenge)
        values = await self.database.read(_read_totals)
        values["sampan_hub_disk_free_bytes"] = shutil.disk_usage(self.root).free
        values["sampan_hub_requests_active"] = self._active
        values["sampan_hub_start_time_seconds"] = self._started_s
        text = "".join(self._format_lines(values))
        return web.Response(text=text, content_type="text/plain", charset="utf-8")

    def _format_lines(self, values: dict[str, float]) -> Iterator[str]:
        """Yield the values and the request counters in Prometheus's text format."""
        for name, (kind, title) in _METRICS.items():
            yield f"# HELP {name} {title}\n# TYPE {name} {kind}\n"
            if name == "sampan_hub_requests_total":
                for (part, method, code), count in sorted(self._requests.items()):
                    yield f'{name}{{part="{part}",method="{method}",code="{code}"}} {count}\n'
            elif name == "sampan_hub_request_seconds_total":
                for part, seconds in sorted(self._seconds.items()):
                    yield f'{name}{{part="{part}"}} {seconds:.6f}\n'
            else:
                yield f"{name} {values[name]}\n"


def _classify_request(request: web.Request) -> str:
    """Return the label for a request's part of the hub: registry, api or pages."""
    resource = request.match_info.route.resource
    path = resource.canonical if resource else ""
    if path == "/v2" or path.startswith("/v2/{path"):
        return "registry"
    return "api" if path.startswith(("/v1/", "/v2/", "/api/")) else "pages"


def _read_totals(connection: Connection) -> dict[str, float]:
    """Return the database's totals (pulls, repositories, bytes and so on) by metric name."""

    def read_scalar(query: Select[Any]) -> float:
        return float(connection.execute(query).scalar_one() or 0)

    is_visible = ~repositories.c.is_pending
    queries = {
        "sampan_hub_pulls_total": select(func.sum(repositories.c.pull_count)),
        "sampan_hub_repositories": select(func.count()).select_from(repositories).where(is_visible),
        "sampan_hub_stored_bytes": select(func.sum(blobs.c.size)),
    }
    for table in (tags, manifests, blobs, accounts):
        queries[f"sampan_hub_{table.name}"] = select(func.count()).select_from(table)
    return {name: read_scalar(query) for name, query in queries.items()}
