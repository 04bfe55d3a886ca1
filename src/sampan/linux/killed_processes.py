"""Learn from the kernel's task statistics which processes died of SIGKILL, and their parents.

When the first process of a PID namespace exits, the kernel kills the other processes before it
reports that exit. Their exit records are the only trace of them. A socket filter drops all other
records, so ordinary exits don't wake the reader.

The kernel sends the records only to root in the host's PID, user and network namespaces.
"""

import asyncio
import ctypes
import signal
import socket
import struct
import time
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from sampan.linux.net.generic_netlink import GENERIC_HEADER, NETLINK_GENERIC, resolve_family
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.rtmessages import Request, attr

_GET = 1
_REGISTER_CPUMASK = 3
_SO_ATTACH_FILTER = 26
_STATS_OFFSET = 36  # after the headers and the pid attribute
_STATS = struct.Struct("=H78x32s20xI")  # version, ac_comm and ac_ppid of `struct taskstats`
_SHIFTED_VERSION = 15  # Linux 6.14 moved the fields, and the next version moved them back
_MAX_RECORDS = 1024
_ONLY_SIGKILL = (  # classic BPF
    (0x20, 0, 0, _STATS_OFFSET + 4),  # load ac_exitcode, as big-endian
    (0x15, 0, 1, socket.htonl(signal.SIGKILL)),  # skip one instruction unless equal
    (0x06, 0, 0, 0xFFFF),  # accept
    (0x06, 0, 0, 0),  # drop
)


class KilledProcesses:
    def __init__(self) -> None:
        self._socket: socket.socket | None = None
        self._records: deque[tuple[int, int, str]] = deque(maxlen=_MAX_RECORDS)

    @contextmanager
    def listen(self) -> Iterator[None]:
        """Collect records on the event loop during the block, if the kernel offers them."""
        loop = asyncio.get_running_loop()
        with ExitStack() as stack:
            with suppress(OSError):
                kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK
                listener = socket.socket(socket.AF_NETLINK, kind, NETLINK_GENERIC)
                self._socket = stack.enter_context(listener)
                _subscribe(listener)
                loop.add_reader(listener, self._read)
                stack.callback(loop.remove_reader, listener)
            yield

    def _read(self) -> None:
        with suppress(OSError):  # no more records, or some were lost
            while self._socket:
                message = self._socket.recv(_STATS_OFFSET + _STATS.size)
                version, name, parent = _STATS.unpack_from(message, _STATS_OFFSET)
                if version != _SHIFTED_VERSION:
                    program = name.partition(b"\0")[0].decode(errors="replace")
                    self._records.append((time.time_ns(), parent, program))

    def list_children(self, parent_pid: int, since_ns: int) -> list[str]:
        """Return the program names of a process's children that were killed since then."""
        self._read()
        return sorted(
            {
                program
                for time_ns, parent, program in self._records
                if parent == parent_pid and time_ns >= since_ns
            }
        )


def _subscribe(listener: socket.socket) -> None:
    """Request the exit records of all CPUs. The filter also drops a refusal."""
    code = b"".join(struct.pack("=HBBI", *instruction) for instruction in _ONLY_SIGKILL)
    buffer = ctypes.create_string_buffer(code)
    program = struct.pack("HP", len(_ONLY_SIGKILL), ctypes.addressof(buffer))
    listener.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, program)
    with Netlink(NETLINK_GENERIC) as netlink:
        family = resolve_family(netlink, "TASKSTATS")
    cpus = Path("/sys/devices/system/cpu/possible").read_bytes().strip()
    body = GENERIC_HEADER.pack(_GET, 1, 0) + attr(_REGISTER_CPUMASK, cpus + b"\0")
    listener.send(Request(family, 0, body).pack(1))
