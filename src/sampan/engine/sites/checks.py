"""Send one GET to a site: through Caddy as clients do, or directly to one container.

Caddy leaves requests with our User-Agent out of its log. No certificate is verified: both ends are
on this machine, and nothing secret is sent.
"""

import asyncio
import socket
import ssl
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

from msgspec import Struct

from sampan.engine.containers.record import Container
from sampan.engine.domains.routes import list_routes
from sampan.engine.domains.targets import WEB_PORTS, find_upstream
from sampan.lib.concurrency.workers import Workers
from sampan.linux.namespaces import enter_netns_at
from sampan.network.model import HOST
from sampan.wire.extensions.domain_routes import DomainRoute
from sampan.wire.extensions.labels import DOMAIN_CHECK

RESPONSE_TIMEOUT_S = 10.0
_BODY_DRAIN_TIMEOUT_S = 1.0  # read the rest, so that the server sees no broken pipe
_LOOPBACK = "127.0.0.1"
_REQUEST = (
    "GET {path} HTTP/1.1\r\nHost: {name}\r\nUser-Agent: sampan-check\r\nAccept: */*\r\n"
    "X-Forwarded-Proto: https\r\nX-Forwarded-Host: {name}\r\n{client}Connection: close\r\n\r\n"
)
_CLIENT_HEADER = f"X-Forwarded-For: {_LOOPBACK}\r\n"


class CheckedRoute(Struct, frozen=True):
    """The part of a domain that a container serves, and how its owner wants it checked."""

    name: str
    port: int
    path: str = ""
    is_https: bool = False  # the container's own port uses TLS
    check_path: str = ""  # the path that the label names
    is_enabled: bool = True  # False: the label disables probes
    is_h2c: bool = False

    @property
    def site(self) -> str:
        return self.name + self.path

    @property
    def root_path(self) -> str:
        return f"{self.path}/"


class ProbeAddress(Struct, frozen=True):
    """A container's network namespace (a path; "" for the host's), and its IPv4 address there."""

    netns: str
    ip: str = _LOOPBACK


class SiteProbeResult(Struct, frozen=True):
    """A probe result. Without a response, `status` is 0 and `failure` says why."""

    status: int = 0
    failure: str = ""
    is_connected: bool = True  # including the TLS handshake, if any
    is_tls_refused: bool = False
    is_timed_out: bool = False
    certificate: bytes = b""  # DER
    location: str = ""  # the target of a redirect
    final_path: str = ""  # the path that gave this response, if redirects were followed

    def describe(self, path: str) -> str:
        """Return "GET PATH answers with status N", or the failure; name any redirect's target."""
        if self.final_path:
            path = f"{path} (redirected to {_quote_path(self.final_path)})"
        if self.status:
            return f"GET {path} answers with status {self.status}"
        return f"GET {path} {self.failure}"

    @property
    def is_healthy(self) -> bool:
        """Return whether the response is acceptable for a front page: any status below 500."""
        return 0 < self.status < 500

    @property
    def passes_check(self) -> bool:
        """Return whether the response is acceptable for a configured check path: 2xx or 3xx."""
        return 200 <= self.status < 400


def list_checked_routes(container: Container) -> list[CheckedRoute]:
    """Return the container's routes with its label `org.sampan.domain.check` applied."""
    return add_checks(list_routes(container), container.control_labels)


def add_checks(routes: Sequence[DomainRoute], labels: Mapping[str, str]) -> list[CheckedRoute]:
    """Return the routes with the label `org.sampan.domain.check` applied.

    A path applies to the routes on the first route's port, and "false" disables all probes.
    """
    label = labels.get(DOMAIN_CHECK, "")
    return [
        CheckedRoute(
            name=route.name,
            port=route.port,
            path=route.path,
            is_https=route.protocol == "https",
            check_path=label if label.startswith("/") and route.port == routes[0].port else "",
            is_enabled=label != "false",
            is_h2c=route.protocol == "h2c",
        )
        for route in routes
    ]


async def probe_proxy(name: str, path: str | None, timeout_s: float) -> SiteProbeResult:
    """Probe a domain through Caddy; without a path, only fetch its certificate.

    Connects with TLS to port 443 on loopback. Failures are in the result.
    """
    connection = socket.socket()
    return await _send_probe(
        connection, (_LOOPBACK, WEB_PORTS[1]), name, path, timeout_s, is_https=True
    )


async def probe_upstream(
    container: Container, route: CheckedRoute, path: str, timeout_s: float
) -> SiteProbeResult:
    """Probe a container at Caddy's upstream address. Only plain HTTP routes are reachable.

    For any other route, or without an upstream, the result is the failure "can't be reached".
    """
    for served in list_routes(container):
        if (served.name, served.path, served.protocol) == (route.name, route.path, "http"):
            host, _, port = find_upstream(container, served).partition(":")
            if port:
                target = _LOOPBACK if host == "localhost" else host, int(port)
                connection = socket.socket()
                return await _send_probe(
                    connection, target, route.name, path, timeout_s, is_https=False
                )
    return SiteProbeResult(failure="can't be reached", is_connected=False)


def find_probe_address(container: Container) -> ProbeAddress:
    """Return a running container's network namespace and first IPv4 address, else loopback.

    In the host network, the namespace is "".
    """
    if container.host.NetworkMode == HOST:
        return ProbeAddress("")
    endpoints = [member.endpoint for member in container.networks.values() if member.endpoint]
    ip = next((endpoint.ipv4 for endpoint in endpoints if endpoint.ipv4), _LOOPBACK)
    return ProbeAddress(container.sandbox or f"/proc/{container.state.pid}/ns/net", ip)


async def probe_container(
    container: Container, route: CheckedRoute, path: str | None, timeout_s: float, workers: Workers
) -> SiteProbeResult:
    """Probe a running container at its own address; without a path, only connect."""
    return await probe_address(find_probe_address(container), route, path, timeout_s, workers)


async def probe_address(
    address: ProbeAddress, route: CheckedRoute, path: str | None, timeout_s: float, workers: Workers
) -> SiteProbeResult:
    """Send a GET with the proxy's headers to a route's port; without a path, only connect.

    The socket is opened in the address's network namespace. A route with a check path gets no
    X-Forwarded-For. Failures are in the result.
    """
    try:
        if address.netns:  # from inside, since the host can't reach every kind of network
            connection = await workers.run_with_timeout(None, _open_socket_in, Path(address.netns))
        else:
            connection = socket.socket()
    except OSError:
        return SiteProbeResult(failure="can't be reached", is_connected=False)
    # Home Assistant answers 400 to an X-Forwarded-For that doesn't come from its trusted proxy.
    # That is good enough for a front page, but would fail the path that the label names.
    client_header = "" if route.check_path else _CLIENT_HEADER
    target = address.ip, route.port
    return await _send_probe(
        connection,
        target,
        route.name,
        path,
        timeout_s,
        is_https=route.is_https,
        client_header=client_header,
    )


def _open_socket_in(sandbox: Path) -> socket.socket:
    """Return an unconnected TCP socket in the network namespace at this path. Blocks."""
    with enter_netns_at(sandbox):
        return socket.socket()


def _make_context() -> ssl.SSLContext:
    """Return a TLS client context that verifies neither certificate nor host name."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


async def _send_probe(
    connection: socket.socket,
    target: tuple[str, int],
    name: str,
    path: str | None,
    timeout_s: float,
    *,
    is_https: bool,
    client_header: str = "",
) -> SiteProbeResult:
    """Connect the socket, send the GET unless `path` is None, and close the socket.

    Failures are in the result. `client_header` is a header line that identifies the client.
    """
    writer = None
    certificate = b""
    status = 0
    location = ""
    failure = ""
    is_timed_out = False
    try:
        connection.setblocking(False)
        async with asyncio.timeout(timeout_s):
            await asyncio.get_running_loop().sock_connect(connection, target)
            reader, writer = await asyncio.open_connection(
                sock=connection,
                ssl=_make_context() if is_https else None,
                server_hostname=name if is_https else None,
            )
            if session := writer.get_extra_info("ssl_object"):
                certificate = session.getpeercert(binary_form=True)
            if path is not None:
                quoted = _quote_path(path)
                writer.write(_REQUEST.format(path=quoted, name=name, client=client_header).encode())
                status = await _read_status(reader)
                if 300 <= status < 400:
                    location = await _read_location(reader)
        if status:
            await _drain_body(reader)
    except TimeoutError:
        failure = f"doesn't answer within {timeout_s:g} s"
        is_timed_out = True
    except ssl.SSLError:
        failure = "has no working TLS"
        return SiteProbeResult(failure=failure, is_connected=False, is_tls_refused=True)
    except (OSError, ValueError):
        failure = "sends no HTTP response" if writer else "refuses the connection"
    finally:
        if writer:
            writer.transport.abort()
        else:
            connection.close()
    return SiteProbeResult(
        status,
        failure,
        is_connected=writer is not None,
        is_timed_out=is_timed_out,
        certificate=certificate,
        location=location,
    )


def _quote_path(path: str) -> str:
    """Percent-encode a path, leaving its query delimiters and existing escapes."""
    return quote(path, safe="/?&=%:@+,;")


async def _read_status(reader: asyncio.StreamReader) -> int:
    """Return the final status of a response. Raises ValueError if it isn't HTTP."""
    while True:
        version, status, *_ = (await reader.readline()).split()
        if not version.startswith(b"HTTP/"):
            raise ValueError(version)
        if int(status) >= 200:
            return int(status)
        while (await reader.readline()).strip():  # the headers of early hints
            pass


async def _read_location(reader: asyncio.StreamReader) -> str:
    """Read a response's headers up to Location, and return its value or ""."""
    while line := (await reader.readline()).strip():
        name, _, value = line.decode(errors="replace").partition(":")
        if name.lower() == "location":
            return value.strip()
    return ""


async def _drain_body(reader: asyncio.StreamReader) -> None:
    """Discard the rest of the response, within a size and a time limit."""
    with suppress(OSError):  # TimeoutError too
        async with asyncio.timeout(_BODY_DRAIN_TIMEOUT_S):
            for _ in range(64):
                if not await reader.read(1 << 16):
                    return
