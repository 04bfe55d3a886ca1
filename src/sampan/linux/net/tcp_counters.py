"""Read the TCP connection counters of a network namespace."""

from pathlib import Path

from msgspec import Struct

from sampan.linux.namespaces import enter_netns_at


class TcpCounters(Struct, frozen=True, kw_only=True):
    """Totals since the namespace was created, including connections on loopback."""

    attempted: int = 0
    failed: int = 0  # attempts that were refused, or that the kernel gave up on
    accepted: int = 0
    resets_sent: int = 0  # one for each connection to a closed port, among others


def count_accepted(pid: int) -> int:
    """Count the TCP connections accepted in the process's network namespace; 0 if it exited."""
    try:
        return _read(Path(f"/proc/{pid}/net/snmp")).accepted
    except OSError:
        return 0


def read_tcp_counters(namespace: Path) -> TcpCounters | None:
    """Return the counters of a mounted namespace, or None if this thread cannot enter it."""
    try:
        with enter_netns_at(namespace):
            return _read(Path("/proc/thread-self/net/snmp"))
    except OSError:
        return None


def _read(path: Path) -> TcpCounters:
    rows = [line.split() for line in path.read_text().splitlines() if line.startswith("Tcp:")]
    values = dict(zip(*rows, strict=True))
    return TcpCounters(
        attempted=int(values["ActiveOpens"]),
        failed=int(values["AttemptFails"]),
        accepted=int(values["PassiveOpens"]),
        resets_sent=int(values["OutRsts"]),
    )
