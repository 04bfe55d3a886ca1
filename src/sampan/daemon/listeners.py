"""The daemon's listening sockets: Unix, TCP and systemd socket activation.

Sockets are bound early, so that an address conflict fails startup. Clients wait in the backlog
until the engine is ready. A Unix socket file is replaced only if nothing listens on it.
"""

import grp
import ipaddress
import logging
import os
import socket
import stat
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from sampan.errors import Conflict, InvalidArgument, SystemFailed, Unavailable
from sampan.lib.log import fields
from sampan.linux.privileges import read_privileges

log = logging.getLogger(__name__)

DEFAULT_SOCKET_GROUPS = ("docker", "sampan")  # the first that exists owns the socket
SOCKET_MODE = 0o660
BACKLOG = 512
PLAIN_PORT = 2375
TLS_PORT = 2376
SD_LISTEN_FDS_START = 3  # sd_listen_fds(3)


class Listeners(Struct, frozen=True):
    """Bound sockets, and the files of the unix sockets that we created."""

    sockets: tuple[socket.socket, ...]
    files: tuple[Path, ...]

    @property
    def tcp_addresses(self) -> list[tuple[str, int]]:
        return [
            listener.getsockname()[:2]
            for listener in self.sockets
            if listener.family != socket.AF_UNIX
        ]

    def close(self) -> None:
        """Delete the unix sockets' files and close all sockets."""
        for path in self.files:
            path.unlink(missing_ok=True)
        for listener in self.sockets:
            listener.close()


def add_scheme(host: str) -> str:
    """Put `tcp://` before a non-empty address without a scheme, as dockerd does."""
    return host if "://" in host or not host else f"tcp://{host}"


def split_address(address: str, *, default_port: int = PLAIN_PORT) -> tuple[str, str]:
    """Split the part after `tcp://` into host and port, removing IPv6 brackets.

    The defaults are 127.0.0.1 and `default_port`.
    """
    host, colon, port = address.rpartition(":")
    if not colon or port.endswith("]"):
        host = address
        port = str(default_port)
    return host.strip("[]") or "127.0.0.1", port or str(default_port)


def is_loopback_host(host: str) -> bool:
    """Return whether `host` is `localhost` or a loopback address. Other names count as remote."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def open_listeners(hosts: tuple[str, ...], group: str, *, tcp_port: int = PLAIN_PORT) -> Listeners:
    """Bind all of `hosts` (unix://, tcp://, fd://), or none if one fails.

    `group` owns the Unix sockets, and `tcp_port` is the default port. Raises Unavailable, Conflict
    for a Unix socket in use, and InvalidArgument for an unknown group.
    """
    sockets: list[socket.socket] = []
    files: list[Path] = []
    try:
        for host in hosts:
            scheme, _, rest = host.partition("://")
            match scheme:
                case "unix":
                    sockets.append(_open_unix(Path(rest), group))
                    files.append(Path(rest))
                case "tcp":
                    sockets.append(open_tcp(rest, tcp_port))
                case _:
                    sockets.extend(_adopt_activated_sockets())
    except BaseException:
        Listeners(tuple(sockets), tuple(files)).close()
        raise
    return Listeners(tuple(sockets), tuple(files))


def list_unix_socket_paths(hosts: tuple[str, ...]) -> tuple[Path, ...]:
    """Return the paths of the unix sockets among `hosts`, including those passed for `fd://`.

    The sockets must be open already.
    """
    sockets = []
    for host in hosts:
        if host.startswith("unix://"):
            sockets.append(Path(host.removeprefix("unix://")))
        elif host.startswith("fd://"):
            for number in range(int(os.environ.get("LISTEN_FDS", "1"))):
                with socket.socket(fileno=os.dup(SD_LISTEN_FDS_START + number)) as listener:
                    if listener.family == socket.AF_UNIX:
                        sockets.append(Path(listener.getsockname()))
    return tuple(sockets)


def _open_unix(path: Path, group: str) -> socket.socket:
    """Listen on a unix socket that root and `group` may use, replacing a stale one.

    Creates the parent directories. A rootless engine's socket is private unless `group` is set.
    Raises Conflict if it is in use, InvalidArgument for an unknown group, and Unavailable
    otherwise.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    _remove_stale_socket(path)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        # Nobody may connect between bind and chown.
        old_umask = os.umask(0o777 & ~0o600)
        try:
            listener.bind(str(path))
        finally:
            os.umask(old_umask)
        if group or not read_privileges().is_rootless:  # users may share a primary group
            os.chown(path, 0, _find_group_id(group, path))
            path.chmod(SOCKET_MODE)
        listener.listen(BACKLOG)
    except OSError as error:
        listener.close()
        raise Unavailable(
            f"failed to load listeners: can't create unix socket {path}: {error.strerror}"
        ) from error
    except BaseException:
        listener.close()
        path.unlink(missing_ok=True)
        raise
    return listener


def _remove_stale_socket(path: Path) -> None:
    """Remove a stale socket file. Raises Conflict if in use, and Unavailable for a non-socket."""
    try:
        mode = path.stat().st_mode
    except FileNotFoundError:
        return
    if not stat.S_ISSOCK(mode):
        reason = "is a directory" if stat.S_ISDIR(mode) else "exists and is not a socket"
        raise Unavailable(f"failed to load listeners: can't create unix socket {path}: {reason}")
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.settimeout(1.0)
        try:
            probe.connect(str(path))
        except OSError:
            path.unlink(missing_ok=True)
            return
    raise Conflict(f"failed to load listeners: unix://{path} is in use by another process")


def _find_group_id(group: str, path: Path) -> int:
    """Return the id of `group`, a name or a number; raise InvalidArgument if it is unknown.

    Without `group`, returns the id of `docker` or `sampan`, or else logs a warning and returns 0.
    """
    if group:
        if group.isdecimal():
            return int(group)
        try:
            return grp.getgrnam(group).gr_gid
        except KeyError:
            raise InvalidArgument(
                f"failed to load listeners: could not change group {path} to {group}: "
                f"group {group} not found"
            ) from None
    for name in DEFAULT_SOCKET_GROUPS:
        with suppress(KeyError):
            return grp.getgrnam(name).gr_gid
    log.warning(fields("no group for the socket, root only", tried=",".join(DEFAULT_SOCKET_GROUPS)))
    return 0


def open_tcp(address: str, default_port: int = PLAIN_PORT) -> socket.socket:
    """Listen on `HOST:PORT` with SO_REUSEADDR; the default host is 127.0.0.1.

    Raises Unavailable.
    """
    host, port = split_address(address, default_port=default_port)
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    listener = socket.socket(family, socket.SOCK_STREAM)
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind((host, int(port)))
        listener.listen(BACKLOG)
    except (OSError, ValueError, OverflowError) as error:
        listener.close()
        reason = SystemFailed(error).message if isinstance(error, OSError) else "invalid address"
        raise Unavailable(
            f"failed to load listeners: listen tcp {address}: bind: {reason}"
        ) from error
    return listener


def _adopt_activated_sockets() -> list[socket.socket]:
    """Return the sockets that systemd's socket activation has passed (`-H fd://`).

    Raises Unavailable if there are none for this process.
    """
    count = int(os.environ.get("LISTEN_FDS", "0"))
    if not count or os.environ.get("LISTEN_PID") != str(os.getpid()):
        raise Unavailable("failed to load listeners: no sockets found via socket activation")
    listeners = []
    for descriptor in range(SD_LISTEN_FDS_START, SD_LISTEN_FDS_START + count):
        os.set_inheritable(descriptor, False)
        listeners.append(socket.socket(fileno=descriptor))
    return listeners
