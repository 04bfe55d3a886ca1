"""An engine on another machine, by `ssh://[USER@]HOST[:PORT][/SOCKET]`.

Each connection is an `ssh` that runs `system dial-stdio` there: of `sampan` if that is installed,
of `docker` otherwise. Keys, aliases and the like are ssh's own business, as are its complaints,
which go to standard error.
"""

from __future__ import annotations

import _socket
import shlex
import subprocess

from sampan.client.errors import BadHost, ConnectFailed
from sampan.client.exchange import SocketStream

# The user's shell there may be any; `exec` leaves one process to end with the connection.
_REMOTE = (
    "if command -v sampan >/dev/null 2>&1; then exec sampan {host}system dial-stdio; "
    "else exec docker {host}system dial-stdio; fi"
)


def make_command(address: str) -> tuple[str, ...]:
    """Return the ssh command that connects to the engine at `address`. Raises BadHost."""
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
        raise BadHost(address, "write ssh://[USER@]HOST[:PORT]")
    if ":" in user:
        raise BadHost(address, "plain-text password is not supported")
    if host.startswith("-") or user.startswith("-"):
        raise BadHost(address, "a name can't begin with a dash")
    socket = f"-H unix://{shlex.quote(slash + path)} " if path else ""
    remote = shlex.join(["sh", "-c", _REMOTE.format(host=socket)])
    return (
        *("ssh", "-T", "-o", "ConnectTimeout=30", "-o", "LogLevel=ERROR"),
        *(("-l", user) if user else ()),
        *(("-p", port) if port else ()),
        *("--", host, remote),
    )


class SshStream(SocketStream):
    """Our end of a socket whose other end is ssh's input and output."""

    def __init__(self, address: str, command: tuple[str, ...]) -> None:
        ours, theirs = _socket.socketpair()
        try:
            # A session of its own: Ctrl-C is for us to pass on, and must not end the connection.
            self._process = subprocess.Popen(
                command, stdin=theirs.fileno(), stdout=theirs.fileno(), start_new_session=True
            )
        except OSError as error:
            ours.close()
            raise ConnectFailed("ssh", error.strerror or error) from error
        finally:
            theirs.close()
        super().__init__(ours)
        self._address = address
        self._heard = False

    def recv(self, size: int, /) -> bytes:
        """Receive bytes. Raises ConnectFailed if ssh ends before it has delivered any."""
        try:
            data = self._socket.recv(size)
        except OSError:
            if self._heard:
                raise
            data = b""
        if not data and not self._heard:
            raise self._explain()
        self._heard = True
        return data

    def sendall(self, data: bytes, /) -> None:
        """Send bytes. Raises ConnectFailed if ssh ends before it has delivered any."""
        try:
            self._socket.sendall(data)
        except OSError as error:
            if self._heard:
                raise
            raise self._explain() from error

    def _explain(self) -> ConnectFailed:
        """Wait for ssh to end, and return its exit status as an error."""
        status = self._process.wait()
        return ConnectFailed(self._address, f"ssh has ended with exit status {status}")

    def close(self) -> None:
        self._socket.close()
        if self._process.poll() is None:
            self._process.terminate()
            self._process.wait()
