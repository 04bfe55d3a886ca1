"""Describe the sites for `sampan domains`: one row for each route and for each redirect."""

import asyncio
import ssl
import time
from collections.abc import Sequence
from operator import attrgetter

from msgspec.structs import replace

from sampan.engine.containers.record import Container
from sampan.engine.domains.certificates import CertificateState
from sampan.engine.domains.replicas import is_listening
from sampan.engine.domains.routes import list_routes
from sampan.engine.domains.sites import DomainSite, SiteFiles, SiteRoute
from sampan.engine.domains.targets import find_upstream
from sampan.wire.extensions.domain_names import PROTOCOLS
from sampan.wire.extensions.domain_routes import DomainRoute
from sampan.wire.extensions.domain_views import DomainTarget, DomainView
from sampan.wire.extensions.labels import DOMAIN_PROTOCOL

_HANDSHAKE_TIMEOUT_S = 1.0
_RETRY_INTERVAL_S = 60.0  # between probes of an unresponsive container

_ProbeKey = tuple[str, int, int]  # a container's ID and start time, and the port
_Member = tuple[Container, DomainRoute]


def describe_site(
    name: str,
    site: DomainSite,
    containers: Sequence[Container],
    certificate: CertificateState,
    error: str,
) -> list[DomainView]:
    """Return a site's rows; `error` overrides certificate and route errors. Blocks.

    There is one row for each route, or a single row for a site without routes, such as a redirect.
    """
    files = site.files or SiteFiles()
    row = DomainView(
        name,
        Issuer=certificate.issuer,
        Expires=f"{certificate.expires:%Y-%m-%dT%H:%M:%SZ}" if certificate.expires else "",
        Error=error or certificate.error,
        Files=list(filter(None, (files.snippet_path, files.certificate_path))),
        Redirect=site.redirect,
    )
    members = [container for container in containers if container.project == site.project]
    rows = [_describe_route(row, route, members) for route in site.routes]
    return rows or [row]


def _describe_route(
    row: DomainView, route: SiteRoute, containers: Sequence[Container]
) -> DomainView:
    """Return the site's row with a route's path, login and running targets. Blocks.

    Unless the row has an error, it gets one if the route is not served, or if the container that
    set its login is gone.
    """
    location = row.Name + route.path
    members = _list_members(location, containers)
    running = [member for member in members if member[0].state.pid]
    if (
        route.path
        and route.login is not None
        and all(member_route.login is None for _, member_route in members)
    ):
        error = (
            "the container that set its login was removed; to serve it without a login: "
            f"sampan domains release {location}"
        )
    else:
        error = _explain_not_serving(running)
    return replace(
        row,
        Path=route.path,
        Login=route.login is not None,
        Targets=[
            DomainTarget(container.name, member_route.port) for container, member_route in running
        ],
        Error=row.Error or error,
    )


def _list_members(location: str, containers: Sequence[Container]) -> list[_Member]:
    """Return each container's route at `location`, sorted by container name."""
    members: list[_Member] = []
    for container in sorted(containers, key=attrgetter("name")):
        members += [
            (container, route) for route in list_routes(container) if route.location == location
        ]
    return members


def _explain_not_serving(running: Sequence[_Member]) -> str:
    """Return an error if there is no member, or for the first that doesn't listen; else ""."""
    for container, route in running:
        if not is_listening(container, route.port):
            return (
                f"{container.name} doesn't listen on port {route.port}, or only on its own loopback"
            )
    return "" if running else "no container with this domain is running"


class TlsProbe:
    """Detects containers that serve HTTPS without the label. Results are cached per run."""

    def __init__(self) -> None:
        self._results: dict[_ProbeKey, bool] = {}
        self._retry_at: dict[_ProbeKey, float] = {}
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._context.check_hostname = False
        self._context.verify_mode = ssl.CERT_NONE

    async def check_row(self, row: DomainView, containers: Sequence[Container]) -> DomainView:
        """Return the row, with an error if its first target serves HTTPS but gets plain HTTP."""
        if row.Error or not row.Targets:
            return row
        target = row.Targets[0].Container
        for container, route in _list_members(row.Name + row.Path, containers):
            is_plain = container.name == target and route.protocol != PROTOCOLS[1]
            if is_plain and await self._speaks_tls(container, route):
                advice = f"give it the label {DOMAIN_PROTOCOL}={PROTOCOLS[1]}"
                return replace(row, Error=f"{target} speaks HTTPS on port {route.port}: {advice}")
        return row

    async def _speaks_tls(self, container: Container, route: DomainRoute) -> bool:
        """Return whether a TLS handshake with the container succeeds.

        Caches the result. If the container is unreachable, returns False and doesn't probe it again
        for a minute.
        """
        key = (container.id, container.state.started_ns, route.port)
        host, _, port = find_upstream(container, route).rpartition(":")
        if not host or key in self._results or time.monotonic() < self._retry_at.get(key, 0):
            return self._results.get(key, False)
        try:
            async with asyncio.timeout(_HANDSHAKE_TIMEOUT_S):
                _, writer = await asyncio.open_connection(
                    host, port, ssl=self._context, server_hostname=route.name
                )
        except ssl.SSLError:
            self._results[key] = False
        except OSError:  # it is starting or paused, or waits for the end of a line
            self._retry_at[key] = time.monotonic() + _RETRY_INTERVAL_S
        else:
            writer.transport.abort()
            self._results[key] = True
        return self._results.get(key, False)
