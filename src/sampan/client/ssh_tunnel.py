"""One ssh login that carries all of a command's connections to the engine.

    ssh -M     logs in; its remote command names the engine's socket, and then waits
    ssh -O     adds the forwarding from a socket in a private directory to that one
    sh         waits until this process exits; then logs out and removes the directory

So a command stays within sshd's limits, and the engine sees one process, as `undo` needs.
Opening a connection costs a round trip, so a few are kept open in advance.
"""

import _socket
import os
import shlex
import subprocess
import tempfile
from contextlib import suppress

from sampan.client.errors import ConnectFailed
from sampan.client.exchange import Response, SocketStream

_HOST_MARKER = "engine at "
_INSPECT_ARGS = "context inspect --format '{{.Endpoints.docker.Host}}' 2>/dev/null"
_FIND_HOST_SCRIPT = (
    f"$(if command -v sampan >/dev/null 2>&1; then sampan {_INSPECT_ARGS}; "
    f"else docker {_INSPECT_ARGS}; fi)"
)
_PING_REQUEST = b"GET /_ping HTTP/1.1\r\nHost: docker\r\nConnection: close\r\n\r\n"
_CLEANUP_SCRIPT = 'read -r _; ssh -F /dev/null -S "$1/control" -O exit engine; rm -rf -- "$1"'
_STOP_TIMEOUT_S = 0.5
_SPARE_CONNECTIONS = 4  # as many as Compose uses at once to inspect a project
_MAX_TEMP_DIR_BYTES = 50  # a socket's path has about 100 bytes, and ssh needs some of them


class SshTunnel:
    """A login that lasts until `close`, or the end of this process. For one thread at a time."""

    def __init__(self, address: str, destination: tuple[str, ...], remote_socket: str) -> None:
        """Start the login and its cleanup process, in a new temporary directory.

        `destination` holds the ssh arguments up to the host. Raises OSError.
        """
        self._address = address
        self._directory = _make_directory()
        self._control = f"{self._directory}/control"
        self._socket_path = f"{self._directory}/engine"
        self._spare: list[_socket.socket] = []  # the oldest first
        # Use new sessions: the client forwards Ctrl-C, which must not kill the connection.
        self._cleaner = subprocess.Popen(
            ("sh", "-c", _CLEANUP_SCRIPT, "sh", self._directory),
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        options = ("-o", "ControlMaster=yes", "-o", "ControlPersist=no", "-S", self._control)
        self._login = subprocess.Popen(
            ("ssh", *options, *destination, _make_remote_command(remote_socket)),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            start_new_session=True,
        )

    def forward(self) -> bool:
        """Forward the engine's socket to a local one, and return whether it answers a ping.

        Returns False if the remote engine has no unix socket. Raises ConnectFailed if the login
        fails.
        """
        host = self._read_host()
        if not host.startswith("unix:///"):
            return False
        sockets = f"{self._socket_path}:{host.removeprefix('unix://')}"
        control = ("ssh", "-F", os.devnull, "-S", self._control)
        if not run_ssh_control(*control, "-O", "forward", "-L", sockets, "engine"):
            return False
        try:
            stream = self.dial()  # the spare connections open during the ping
        except OSError:
            return False
        try:
            stream.sendall(_PING_REQUEST)
            Response(stream, "GET")
        except (OSError, ConnectFailed):  # the key or the server forbids forwarding
            return False
        finally:
            stream.close()
        return True

    def _read_host(self) -> str:
        """Return the engine's address as printed by the remote command, or "" if there is none.

        First sends a ping, so that a key's forced `dial-stdio` answers too; that gives "". Raises
        ConnectFailed if ssh exits with status 255.
        """
        assert self._login.stdin is not None
        assert self._login.stdout is not None
        with suppress(BrokenPipeError):
            self._login.stdin.write(_PING_REQUEST)  # a key's forced `dial-stdio` would wait forever
        for raw in self._login.stdout:
            line = os.fsdecode(raw).rstrip("\n")
            if line.startswith("HTTP/"):
                return ""
            if _HOST_MARKER in line:  # the account's start-up files may print something before
                return line.partition(_HOST_MARKER)[2]
        if self._login.wait() == 255:  # ssh's own failure, which it has already printed
            raise ConnectFailed(self._address, "ssh exited with status 255")
        return ""

    def dial(self) -> SocketStream:
        """Open a stream to the engine, and refill the spare connections.

        Raises OSError once the login has ended.
        """
        if self._spare and not _is_open(self._spare[0]):  # the engine has restarted
            self._close_spare()
        while len(self._spare) <= _SPARE_CONNECTIONS:
            self._spare.append(self._connect())
        return SocketStream(self._spare.pop(0))

    def _close_spare(self) -> None:
        while self._spare:
            self._spare.pop().close()

    def _connect(self) -> _socket.socket:
        sock = _socket.socket(_socket.AF_UNIX, _socket.SOCK_STREAM)
        try:
            sock.connect(self._socket_path)
        except OSError:
            sock.close()
            raise
        return sock

    def close(self) -> None:
        """Terminate the login, and wait until its temporary directory is removed."""
        self._close_spare()
        stop_ssh(self._login)
        for pipe in (self._login.stdin, self._login.stdout):
            assert pipe is not None
            pipe.close()
        self._cleaner.communicate()


def _is_open(spare: _socket.socket) -> bool:
    """Return whether a spare connection is open and has no unread data, without blocking."""
    try:
        spare.recv(1, _socket.MSG_PEEK | _socket.MSG_DONTWAIT)
    except BlockingIOError:
        return True
    except OSError:
        return False
    return False


def stop_ssh(process: subprocess.Popen[bytes]) -> None:
    """Terminate an ssh process and wait for it; kill it if it still runs after half a second.

    ssh in OpenSSH 9.2 misses a signal that arrives just before it waits for input. That is likely
    here, because closing a connection wakes ssh just before the signal is sent.
    """
    process.terminate()
    try:
        process.wait(_STOP_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


def run_ssh_control(*command: str) -> bool:
    """Run an ssh control command (`-O`), discarding its output; return whether it succeeded."""
    devnull = subprocess.DEVNULL
    return not subprocess.call(command, stdin=devnull, stdout=devnull, stderr=devnull)


def _make_remote_command(remote_socket: str) -> str:
    """Return the remote command that prints "engine at HOST" and then waits for EOF.

    Without `remote_socket`, HOST comes from `context inspect` of sampan, or else of docker.
    """
    host = shlex.quote(f"unix://{remote_socket}") if remote_socket else f'"{_FIND_HOST_SCRIPT}"'
    return shlex.join(["sh", "-c", f'echo "{_HOST_MARKER}"{host}; exec cat >/dev/null'])


def _make_directory() -> str:
    """Create a private temporary directory for ssh's sockets, and return its path.

    Uses /tmp if the default temporary directory's path is too long or contains ":", "%" or "$".
    """
    parent = tempfile.gettempdir()
    if len(os.fsencode(parent)) > _MAX_TEMP_DIR_BYTES or set(parent) & set(":%$"):
        parent = "/tmp"  # noqa: S108 - the directory in it is private
    return tempfile.mkdtemp(prefix="sampan-ssh-", dir=parent)
