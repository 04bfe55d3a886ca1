"""Byte streams to an engine: unix sockets, TCP, TCP with TLS, a program's input and output (ssh).

Built on `_socket` instead of `socket` (which loads `selectors` and `enum`): a list command takes
only about 20 ms in total.
"""

from __future__ import annotations

import _socket

from sampan.client.errors import BadHost, ConnectFailed, DaemonUnreachable, SocketPermissionDenied
from sampan.client.exchange import SocketStream

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.client.ssh import SshEngine

DEFAULT_HOST = "unix:///run/sampan.sock"
PLAIN_PORT = 2375
TLS_PORT = 2376


class TlsFiles:
    """The paths of the client's TLS files; `verify` checks the engine's certificate."""

    __slots__ = ("ca", "certificate", "key", "verify")

    def __init__(self, ca: str, certificate: str, key: str, *, verify: bool) -> None:
        self.ca = ca
        self.certificate = certificate
        self.key = key
        self.verify = verify


class EngineAddress:
    """One engine's address.

    `address` is the URL as users write it, `path` the unix socket path, `host` and `port` the TCP
    address, `tls` the TLS files or None, and `ssh` the SSH dialer or None. The constructor raises
    BadHost for an invalid address.
    """

    __slots__ = ("address", "host", "path", "port", "prefix", "ssh", "tls")

    def __init__(self, address: str, *, tls: TlsFiles | None = None) -> None:
        self.address = address
        self.path = self.host = self.prefix = ""
        self.port = 0
        self.ssh: SshEngine | None = None
        self.tls = tls
        scheme, separator, rest = address.partition("://")
        if not separator:
            scheme = "tcp"
            rest = address
            self.address = f"tcp://{address}"
        if scheme == "unix":
            self.path = rest or "/run/sampan.sock"
        elif scheme in {"tcp", "http", "https"}:
            self._parse_tcp(address, rest)
        elif scheme == "ssh":
            from sampan.client import ssh

            self.ssh = ssh.SshEngine(address)
        else:
            raise BadHost(address, f"unsupported protocol scheme {scheme!r}")

    def _parse_tcp(self, address: str, rest: str) -> None:
        """Set host, port and path prefix from `rest`.

        Raises BadHost for an invalid port. The defaults are 127.0.0.1, and port 2376 with TLS or
        2375 without.
        """
        authority, slash, path = rest.partition("/")
        host, colon, port = authority.rpartition(":")
        if not colon or port.endswith("]"):
            host = authority
            port = str(TLS_PORT if self.tls else PLAIN_PORT)
        if not port.isdecimal():
            raise BadHost(address, f"invalid port {port!r}")
        self.host = host.strip("[]") or "127.0.0.1"
        self.port = int(port)
        self.prefix = (slash + path).rstrip("/")

    @property
    def http_host(self) -> str:
        """Return the Host header; unix sockets and ssh use "docker"."""
        return "docker" if self.path or self.ssh else f"{self.host}:{self.port}"


def dial(endpoint: EngineAddress) -> SocketStream:
    """Open a stream to the engine.

    Raises DaemonUnreachable, SocketPermissionDenied or ConnectFailed.
    """
    if endpoint.path:
        return SocketStream(_dial_unix(endpoint))
    if endpoint.ssh:
        return endpoint.ssh.dial()
    sock = _dial_tcp(endpoint)
    if endpoint.tls is None:
        return SocketStream(sock)
    from sampan.client.tls import wrap_socket

    return wrap_socket(sock, endpoint.host, endpoint.tls)


def _dial_unix(endpoint: EngineAddress) -> _socket.socket:
    """Connect to the unix socket. Raises SocketPermissionDenied, or else DaemonUnreachable."""
    sock = _socket.socket(_socket.AF_UNIX, _socket.SOCK_STREAM)
    try:
        sock.connect(endpoint.path)
    except PermissionError as error:
        sock.close()
        raise SocketPermissionDenied(endpoint.address, str(error.strerror)) from error
    except OSError as error:
        sock.close()
        raise DaemonUnreachable(endpoint.address) from error
    return sock


def _dial_tcp(endpoint: EngineAddress) -> _socket.socket:
    """Connect to the first of the host's addresses that accepts, and set TCP_NODELAY.

    Raises ConnectFailed if the lookup fails, and DaemonUnreachable if no address accepts.
    """
    try:
        addresses = _socket.getaddrinfo(endpoint.host, endpoint.port, 0, _socket.SOCK_STREAM)
    except OSError as error:
        raise ConnectFailed(f"lookup {endpoint.host}", error.strerror or error) from error
    last_error: OSError | None = None
    for family, kind, protocol, _, address in addresses:
        sock = _socket.socket(family, kind, protocol)
        try:
            sock.connect(address)
        except OSError as error:
            sock.close()
            last_error = error
            continue
        sock.setsockopt(_socket.IPPROTO_TCP, _socket.TCP_NODELAY, 1)
        return sock
    raise DaemonUnreachable(endpoint.address) from last_error
