"""Read the host's own DNS configuration."""

import time
from pathlib import Path

from sampan.network.dns.files import FALLBACK_SERVERS, list_nameservers

HOST_RESOLV_CONF = Path("/etc/resolv.conf")
_STUB_SERVERS = ["127.0.0.53"]  # systemd-resolved: its real servers are listed in another file
_STUB_UPSTREAM = Path("/run/systemd/resolve/resolv.conf")

_CACHE_TTL_S = 5.0


def read_host_resolv_conf(path: Path = HOST_RESOLV_CONF) -> str:
    """Return the text of the host's resolv.conf, or "" if it can't be read.

    If its only server is systemd-resolved's stub, returns the file with the real servers, if that
    exists.
    """
    try:
        text = path.read_text(errors="replace")
        if list_nameservers(text) == _STUB_SERVERS and _STUB_UPSTREAM.exists():
            text = _STUB_UPSTREAM.read_text(errors="replace")
    except OSError:
        return ""
    return text


class UpstreamServers:
    """The host's upstream DNS servers, cached for a few seconds.

    Loopback servers are included: they are queried from the host's namespace.
    """

    def __init__(self) -> None:
        self._servers: tuple[str, ...] = ()
        self._read_at: float | None = None

    def get(self) -> tuple[str, ...]:
        """Return the servers of the host's resolv.conf, or the public fallback servers."""
        now = time.monotonic()
        if self._read_at is None or now - self._read_at > _CACHE_TTL_S:
            text = read_host_resolv_conf()
            self._servers = tuple(list_nameservers(text)) or FALLBACK_SERVERS
            self._read_at = now
        return self._servers
