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
from sampan.client.ssh_tunnel import SshTunnel, ask_ssh

# The remote login shell may be any shell. `exec` leaves one process, which exits on disconnect.
_REMOTE = (
    "if command -v sampan >/dev/null 2>&1; then exec sampan {host}system dial-stdio; "
    "else exec docker {host}system dial-stdio; fi"
)
_LOGINS_AT_ONCE = 6  # sshd begins to drop them at ten (MaxStartups)
_TURN_S = 10  # a slot is held until the first response, which may be slow


def parse_address(address: str) -> tuple[tuple[str, ...], str]:
    """Return the ssh arguments up to the host, and the socket path or "". Raises BadHost."""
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
        self._failure: ConnectFailed | None = None  # the last login's error
        self._turns = threading.Semaphore(_LOGINS_AT_ONCE)

    def dial(self) -> SocketStream:
        """Open a stream, logging in again if the login has ended. Raises ConnectFailed."""
        known_failure = self._failure
        with self._lock:
            if self._failure is not None and self._failure is not known_failure:
                raise self._failure  # a login failed while this thread waited for the lock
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
        remote = shlex.join(["sh", "-c", _REMOTE.format(host=host)])
        turns = self._turns if self._turns.acquire(timeout=_TURN_S) else None
        return SshStream(self._address, ("ssh", *self._destination, remote), turns)

    def _log_in(self) -> SshTunnel | None:
        """Return a working tunnel, or None if each connection needs an ssh of its own."""
        if ask_ssh("ssh", "-O", "check", *self._destination):
            return None  # the user's own ControlMaster has logged in, perhaps with a password
        tunnel = SshTunnel(self._address, self._destination, self._socket)
        try:
            if tunnel.forward():
                return tunnel
        except ConnectFailed as error:
            self._failure = error
            tunnel.close()
            raise
        tunnel.close()
        return None


class SshStream(SocketStream):
    """Our end of a socket whose other end is ssh's input and output."""

    def __init__(
        self, address: str, command: tuple[str, ...], turns: threading.Semaphore | None = None
    ) -> None:
        """Start the ssh process. Raises ConnectFailed.

        `login_slots` is released as soon as the login is known to have finished.
        """
        self._turns = turns
        ours, theirs = _socket.socketpair()
        try:
            # Use a new session: the client forwards Ctrl-C, which must not kill the connection.
            self._process = subprocess.Popen(
                command, stdin=theirs.fileno(), stdout=theirs.fileno(), start_new_session=True
            )
        except OSError as error:
            ours.close()
            self._end_turn()
            raise ConnectFailed("ssh", error.strerror or error) from error
        finally:
            theirs.close()
        super().__init__(ours)
        self._address = address
        self._heard = False

    def recv(self, size: int, /) -> bytes:
        """Receive bytes. Raises ConnectFailed if ssh exits before any data was received."""
        try:
            data = self._socket.recv(size)
        except OSError:
            if self._heard:
                raise
            data = b""
        self._end_turn()
        if not data and not self._heard:
            raise self._explain()
        self._heard = True
        return data

    def sendall(self, data: bytes, /) -> None:
        """Send bytes. Raises ConnectFailed if ssh exits before any data was received."""
        try:
            self._socket.sendall(data)
        except OSError as error:
            if self._heard:
                raise
            raise self._explain() from error

    def _explain(self) -> ConnectFailed:
        """Wait for ssh to exit, and return its exit status as an error."""
        status = self._process.wait()
        return ConnectFailed(self._address, f"ssh exited with status {status}")

    def _end_turn(self) -> None:
        if self._turns is not None:
            self._turns.release()
            self._turns = None

    def close(self) -> None:
        """Close the socket, release the login slot and terminate the ssh process."""
        self._end_turn()
        self._socket.close()
        if self._process.poll() is None:
            self._process.terminate()
            self._process.wait()
