"""The daemon's connection to the port keeper, the helper process that binds rootless ports.

A dedicated thread adopts the keeper of an earlier daemon or starts one, and replaces one that exits
or hangs. The new keeper is given all ports again. Calls come from the networking thread.
"""

import json
import logging
import os
import select
import signal
import socket
import subprocess
import sys
import threading
from contextlib import suppress
from pathlib import Path
from typing import Any

from sampan.errors import Unavailable, Unsupported
from sampan.lib.log import fields
from sampan.linux import libc
from sampan.network.ports.portmap import PortReservations, Reservation
from sampan.network.rootless.keeper import MESSAGE_BYTES, PortKey

log = logging.getLogger(__name__)

START_TIMEOUT_S = 30.0  # the first answer waits for the uplink
RESPONSE_TIMEOUT_S = 10.0
RETRY_DELAY_S = 1.0
STOP_TIMEOUT_S = 5.0


class RootlessPortReservations(PortReservations):
    """Host ports that the keeper binds and proxies. Create it in the host's network namespace."""

    def __init__(self, netns: Path) -> None:
        super().__init__()
        self._netns = netns
        self._socket_path = netns.with_name("keeper.sock")
        self._targets: dict[PortKey, tuple[str, int] | None] = {}
        self._lock = threading.Lock()
        self._connected = threading.Event()
        self._closed = threading.Event()
        self._channel: socket.socket | None = None
        self._pidfd = -1
        self._child: subprocess.Popen[bytes] | None = None
        self._problem = ""
        threading.Thread(target=self._keep_connected, name="keeper", daemon=True).start()

    def wait_for_keeper(self) -> str:
        """Wait for the keeper; return why containers have no egress, or "". Raises Unavailable."""
        if not self._connected.wait(START_TIMEOUT_S):
            log_file = self._netns.with_name("keeper.log")
            raise Unavailable("the port keeper process doesn't respond", hint=f"see {log_file}")
        return self._problem

    def _bind(self, proto: str, host_ip: str, port: int) -> None:
        """Wait for the keeper, have it bind the port, and remember the port for its successors.

        Raises Unsupported except for TCP and UDP, Unavailable without a keeper, and OSError if
        binding fails.
        """
        if proto not in {"tcp", "udp"}:
            raise Unsupported(f"a rootless engine publishes TCP and UDP, not {proto}")
        self.wait_for_keeper()
        with self._lock:
            if code := self._request("hold", proto, host_ip, port)[0]:
                raise OSError(code, os.strerror(code))
            self._targets[proto, host_ip, port] = None

    def set_target(self, reservation: Reservation, address: str, port: int) -> None:
        """Remember the port's target and send it to the keeper, ignoring a failure to send."""
        key = (reservation.proto, reservation.host_ip, reservation.port)
        with self._lock, suppress(OSError):  # `_connect` replays it to the next keeper
            self._targets[key] = (address, port)
            self._request("lead", *key, address, port)

    def release(self, reservation: Reservation) -> None:
        """Free the port here and in the keeper; an unreachable keeper is ignored."""
        super().release(reservation)
        key = (reservation.proto, reservation.host_ip, reservation.port)
        with self._lock, suppress(OSError):
            self._targets.pop(key, None)
            self._request("release", *key)

    def release_orphans(self) -> None:
        """Release the ports that an earlier daemon had and this one hasn't asked for."""
        with self._lock, suppress(OSError):
            self._request("sweep")

    def close(self, *, stop_keeper: bool) -> None:
        """Disconnect and stop reconnecting, so that later releases change nothing.

        With `stop_keeper`, a connected keeper gets SIGTERM and `STOP_TIMEOUT_S` to exit, and its
        socket file is removed.
        """
        self._closed.set()
        with self._lock:
            if self._channel is None:
                return
            self._channel.close()
            self._channel = None
            if stop_keeper:
                self._signal(signal.SIGTERM)
                select.select([self._pidfd], [], [], STOP_TIMEOUT_S)
                self._socket_path.unlink(missing_ok=True)

    def _request(self, *request: object) -> list[Any]:  # Any: JSON
        """Send a request and return its response; kill a keeper that fails. Raises OSError."""
        if self._channel is None:
            raise ConnectionResetError("the port keeper process is being replaced")
        try:
            self._channel.send(json.dumps(request).encode())
            response: list[Any] = json.loads(self._channel.recv(MESSAGE_BYTES))
        except (OSError, ValueError) as error:
            self._channel.close()
            self._channel = None
            self._signal(signal.SIGKILL)
            raise ConnectionResetError("the port keeper process doesn't respond") from error
        return response

    def _signal(self, signum: int) -> None:
        with suppress(OSError):
            libc.pidfd_send_signal(self._pidfd, signum)

    # --- the thread --------------------------------------------------------------------------

    def _keep_connected(self) -> None:
        """Connect to the keeper, and replace it whenever it exits, until `close` is called.

        Ignores OSError; each retry follows `RETRY_DELAY_S` and logs a warning.
        """
        while not self._closed.is_set():
            with suppress(OSError):
                with self._lock:
                    if self._closed.is_set():
                        return
                    self._connect()
                self._connected.set()
                exit_poll = select.poll()
                exit_poll.register(self._pidfd, select.POLLIN)
                exit_poll.poll()
            self._connected.clear()
            if self._child is not None:
                self._child.poll()
            if not self._closed.wait(RETRY_DELAY_S):
                log.warning(fields("keeper ended, starting another"))

    def _connect(self) -> None:
        """Connect to the keeper, starting one if none listens, and give it all ports and targets.

        Records the uplink's problem. A port that can't be bound again is only logged.
        """
        if self._channel is not None:
            self._channel.close()
        if self._pidfd >= 0:
            os.close(self._pidfd)
            self._pidfd = -1
        self._channel = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._channel.settimeout(START_TIMEOUT_S)
        if self._channel.connect_ex(str(self._socket_path)):
            self._spawn()
            self._channel.connect(str(self._socket_path))
        pid, self._problem = self._request("hello")
        self._pidfd = libc.pidfd_open(pid)
        self._channel.settimeout(RESPONSE_TIMEOUT_S)
        for key, target in self._targets.items():
            if code := self._request("hold", *key)[0]:
                log.warning(fields("port.not_reserved", port=key[2], reason=os.strerror(code)))
            elif target:
                self._request("lead", *key, *target)

    def _spawn(self) -> None:
        """Create the keeper's socket and spawn the keeper in a new session; truncates its log."""
        self._socket_path.unlink(missing_ok=True)
        with (
            socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener,
            self._netns.with_name("keeper.log").open("wb") as output,
        ):
            listener.bind(str(self._socket_path))
            self._socket_path.chmod(0o600)
            listener.listen()
            module = f"{__package__}.keeper"
            self._child = subprocess.Popen(
                [sys.executable, "-P", "-m", module, str(listener.fileno()), self._netns],
                cwd="/",
                pass_fds=[listener.fileno()],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
