"""An engine on another machine, by `ssh://[USER@]HOST[:PORT][/SOCKET]`.

All connections share one SSH login (ssh_tunnel.py). If that is impossible, each connection starts
an `ssh` process that runs `sampan system dial-stdio` remotely, or `docker system dial-stdio` if
Sampan is not installed. `ssh` itself handles keys and host aliases, and prints its errors to
standard error.
"""

from __future__ import annotations

import _socket
import shlex
import subprocess
import threading
from contextlib import suppress

from sampan.client.errors import BadHost, ConnectFailed
from sampan.client.exchange import SocketStream
from sampan.client.ssh_tunnel import SshTunnel, run_ssh_control, stop_ssh

# The remote login shell may be any shell. `exec` leaves one process, which exits on disconnect.
_REMOTE_COMMAND = (
    "if command -v sampan >/dev/null 2>&1; then exec sampan {host}system dial-stdio; "
    "else exec docker {host}system dial-stdio; fi"
)
_MAX_CONCURRENT_LOGINS = 6  # sshd begins to drop them at ten (MaxStartups)
_LOGIN_SLOT_TIMEOUT_S = 10  # a slot is held until the first response, which may be slow


def parse_address(address: str) -> tuple[tuple[str, ...], str]:
    """Return the ssh arguments up to the host, and the socket path or "".

    The arguments disable the terminal and set a 30 s connect timeout. Raises BadHost, also for a
    password or a name that begins with a dash.
    """
    authority, slash, path = address.partition("://")[2].partition("/")
    user, at, host = authority.rpartition("@")
    if host.endswith("]") or ":" not in host:
        port = ""
    else:
        host, _, port = host.rpartition(":")
        if not (port.isascii() and port.isdecimal()):
            raise BadHost(address, f"invalid port {port!r}")
    host = host.strip("[]")
    if not host or (at and not user):
        raise BadHost(address, "expected ssh://[USER@]HOST[:PORT]")
    if ":" in user:
        raise BadHost(address, "plain-text password is not supported")
    if host.startswith("-") or user.startswith("-"):
        raise BadHost(address, "a name can't begin with a dash")
    destination = (
        *("-T", "-o", "ConnectTimeout=30", "-o", "LogLevel=ERROR"),
        *(("-l", user) if user else ()),
        *(("-p", port) if port else ()),
        *("--", host),
    )
    return destination, slash + path if path else ""


class SshEngine:
    """Thread-safe SSH dialer for one engine; logs in on the first `dial`."""

    def __init__(self, address: str) -> None:
        """Parse the address without connecting. Raises BadHost."""
        self._address = address
        self._destination, self._socket = parse_address(address)
        self._lock = threading.Lock()
        self._tunnel: SshTunnel | None = None
        self._may_tunnel = True
        self._login_error: ConnectFailed | None = None  # the last login's error
        self._login_slots = threading.Semaphore(_MAX_CONCURRENT_LOGINS)

    def dial(self) -> SocketStream:
        """Open a stream, logging in again if the login has ended.

        Raises ConnectFailed. Once a tunnel has proved impossible, each stream gets its own ssh
        process, and waits up to 10 s for one of six login slots.
        """
        previous_error = self._login_error
        with self._lock:
            if self._login_error is not None and self._login_error is not previous_error:
                raise self._login_error  # a login failed while this thread waited for the lock
            if self._tunnel is not None:
                with suppress(OSError):
                    return self._tunnel.dial()
                self._tunnel.close()
                self._tunnel = None
            if self._may_tunnel:
                with suppress(OSError):  # no directory for sockets, or no ssh
                    self._tunnel = self._log_in()
                    if self._tunnel is not None:
                        return self._tunnel.dial()
                self._may_tunnel = False
        host = f"-H unix://{shlex.quote(self._socket)} " if self._socket else ""
        remote = shlex.join(["sh", "-c", _REMOTE_COMMAND.format(host=host)])
        login_slots = (
            self._login_slots if self._login_slots.acquire(timeout=_LOGIN_SLOT_TIMEOUT_S) else None
        )
        return SshStream(self._address, ("ssh", *self._destination, remote), login_slots)

    def _log_in(self) -> SshTunnel | None:
        """Return a working tunnel, or None if each connection needs an ssh of its own.

        That is the case if the user's ControlMaster is running, or forwarding fails. If the login
        fails, records and raises ConnectFailed.
        """
        if run_ssh_control("ssh", "-O", "check", *self._destination):
            return None  # the user's own ControlMaster has logged in, perhaps with a password
        tunnel = SshTunnel(self._address, self._destination, self._socket)
        try:
            if tunnel.forward():
                return tunnel
        except ConnectFailed as error:
            self._login_error = error
            tunnel.close()
            raise
        tunnel.close()
        return None


class SshStream(SocketStream):
    """Our end of a socket whose other end is ssh's input and output."""

    def __init__(
        self, address: str, command: tuple[str, ...], login_slots: threading.Semaphore | None = None
    ) -> None:
        """Start the ssh process. Raises ConnectFailed.

        `login_slots` is released as soon as the login is known to have finished.
        """
        self._login_slots = login_slots
        local_end, child_end = _socket.socketpair()
        try:
            # Use a new session: the client forwards Ctrl-C, which must not kill the connection.
            self._process = subprocess.Popen(
                command, stdin=child_end.fileno(), stdout=child_end.fileno(), start_new_session=True
            )
        except OSError as error:
            local_end.close()
            self._release_login_slot()
            raise ConnectFailed("ssh", error.strerror or error) from error
        finally:
            child_end.close()
        super().__init__(local_end)
        self._address = address
        self._has_received = False

    def recv(self, size: int, /) -> bytes:
        """Receive bytes, and release the login slot.

        Raises ConnectFailed if ssh exits before any data was received.
        """
        try:
            data = self._socket.recv(size)
        except OSError:
            if self._has_received:
                raise
            data = b""
        self._release_login_slot()
        if not data and not self._has_received:
            raise self._make_exit_error()
        self._has_received = True
        return data

    def sendall(self, data: bytes, /) -> None:
        """Send bytes. Raises ConnectFailed if ssh exits before any data was received."""
        try:
            self._socket.sendall(data)
        except OSError as error:
            if self._has_received:
                raise
            raise self._make_exit_error() from error

    def _make_exit_error(self) -> ConnectFailed:
        """Wait for ssh to exit, and return its exit status as an error."""
        status = self._process.wait()
        return ConnectFailed(self._address, f"ssh exited with status {status}")

    def _release_login_slot(self) -> None:
        if self._login_slots is not None:
            self._login_slots.release()
            self._login_slots = None

    def close(self) -> None:
        """Close the socket, release the login slot and terminate the ssh process."""
        self._release_login_slot()
        self._socket.close()
        stop_ssh(self._process)
