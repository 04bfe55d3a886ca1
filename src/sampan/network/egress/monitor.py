"""Filter one sandbox's DNS queries, open the addresses of listed names, and report destinations.

An address is opened before the container gets the answer that contains it. TTLs are ignored,
because programs cache addresses for longer. The kernel logs only addresses, so a connection is
reported under each name that has resolved to its address. Runs on the event loop.
"""

import logging
import time
from collections import deque
from collections.abc import Callable, Sequence
from ipaddress import ip_address

from msgspec import Struct

from sampan.lib.log import fields
from sampan.linux.net import nflog
from sampan.network.dns import dns
from sampan.network.egress import rules
from sampan.network.egress.rules import Address
from sampan.network.egress.table import EgressTable
from sampan.wire.extensions.egress import ALLOWED, BLOCKED, UNLISTED, Allowlist, is_name

log = logging.getLogger(__name__)

MAX_ADDRESSES = 16384  # then all are closed until they are looked up again
MAX_REPORTS = 500  # for each status, in each interval
_MAX_NAMED_ADDRESSES = 4096
_MAX_NAMES_PER_ADDRESS = 32
_SERVICE_RECORDS = frozenset({15, 16, 33})  # MX, TXT, SRV: no connection goes to these names


class EgressPolicy(Struct, frozen=True):
    """`report` gets a name or an address, a port or 0, and a status."""

    allowlist: Allowlist
    report: Callable[[str, int, str], None]
    extra_hosts: Sequence[tuple[str, str]] = ()  # names and addresses in /etc/hosts
    search_domains: Sequence[str] = ()


class EgressMonitor:
    """The `dns_server.QueryFilter` of a sandbox with an allowlist."""

    socket_mark = rules.RESOLVER_MARK

    def __init__(self, table: EgressTable, policy: EgressPolicy) -> None:
        self.table = table
        self.allowlist = policy.allowlist
        self._policy = policy
        self._open: set[tuple[Address, int]] = set()
        self._names: dict[Address, set[str]] = {}
        self._connections: deque[tuple[Address, int, str, float]] = deque(maxlen=2 * MAX_REPORTS)
        self._recent_queries: deque[str] = deque(maxlen=64)
        self._reported: dict[str, set[tuple[str, int]]] = {}  # by status, in this interval
        self._interval_start_s = time.monotonic()
        self._add_extra_hosts()

    def filter_query(self, packet: bytes, question: dns.DnsQuestion) -> bytes | None:
        """Return the query to send upstream, or None if its name is not listed."""
        if self.allowlist.is_public or self.allowlist.is_audit:
            return packet
        name = question.name.lower()
        self._recent_queries.append(name)
        if self.allowlist.list_matches(name):
            return dns.build_query(name, question)  # nothing else of the packet leaves
        if is_name(name) and question.kind != dns.PTR and not self._is_search_retry(name):
            self._report(name, 0, BLOCKED)
        return None

    def _is_search_retry(self, name: str) -> bool:
        return any(
            name.endswith(suffix) and name.removesuffix(suffix) in self._recent_queries
            for suffix in (
                f".{domain.lower().strip('.')}" for domain in self._policy.search_domains
            )
        )

    def observe_answer(self, question: dns.DnsQuestion, response: bytes) -> None:
        """Open the addresses in the answer for a listed name."""
        name = question.name.lower()
        if not (is_name(name) and dns.is_success(response)):
            return
        if question.kind in _SERVICE_RECORDS:
            self._report(name, 0, self._correct_status(name, ALLOWED))
        self._add_addresses(name, list(map(ip_address, dns.list_addresses(response, question))))

    def _add_extra_hosts(self) -> None:
        for name, address in self._policy.extra_hosts:
            if is_name(name.lower()):
                self._add_addresses(name.lower(), [ip_address(address)])

    def _add_addresses(self, name: str, addresses: Sequence[Address]) -> None:
        for address in addresses:
            self._remember_name(address, name)
        wanted = {
            (address, entry.port)
            for entry in self.allowlist.list_matches(name)
            for address in addresses
            if (rules.is_public(address) if entry.is_wildcard else not address.is_link_local)
        }
        try:
            if len(self._open) >= MAX_ADDRESSES:
                self.table.commit(rules.flush_addresses())
                self._open.clear()
                self._add_extra_hosts()
            self.table.commit([rules.allow_address(*pair) for pair in wanted - self._open])
            self._open |= wanted
        except OSError as error:  # they remain blocked until the next lookup
            log.warning(fields("egress.address_not_opened", name=name, why=error))

    def _remember_name(self, address: Address, name: str) -> None:
        if address.is_link_local:  # only an entry for the address itself would open it
            return
        self.read_log()  # earlier connections were not made by this name
        names = self._names.setdefault(address, set())
        if len(self._names) > _MAX_NAMED_ADDRESSES:
            del self._names[next(iter(self._names))]
        if name in names or len(names) >= _MAX_NAMES_PER_ADDRESS:
            return
        names.add(name)
        # The kernel will not log these ports again soon, and the audit must not miss this name.
        since_s = time.monotonic() - rules.LOG_INTERVAL_S
        for logged, port, status, time_s in self._connections:
            if time_s > since_s and status != BLOCKED and logged == address:
                self._report(name, port, self._correct_status(name, status))

    def read_log(self) -> None:
        """Report the connections that the kernel has logged."""
        for status, packet in nflog.read_packets(self.table.packet_log):
            address, port = rules.read_destination(packet)
            self._connections.append((address, port, status, time.monotonic()))
            names = self._names.get(address, ())
            for name in names:
                self._report(name, port, self._correct_status(name, status))
            if not names:
                self._report(str(address), port, status)

    def _correct_status(self, name: str, status: str) -> str:
        """Return UNLISTED for a name that only `audit` resolves, even if its address is open."""
        allowlist = self.allowlist
        is_listed = allowlist.is_public or allowlist.list_matches(name)
        return UNLISTED if allowlist.is_audit and not is_listed else status

    def _report(self, host: str, port: int, status: str) -> None:
        if time.monotonic() - self._interval_start_s >= rules.LOG_INTERVAL_S:
            self._interval_start_s = time.monotonic()
            self._reported.clear()
        reported = self._reported.setdefault(status, set())
        if (host, port) not in reported and len(reported) < MAX_REPORTS:
            reported.add((host, port))
            self._policy.report(host, port, status)
