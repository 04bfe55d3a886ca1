"""The grammar of an egress allowlist, for the label and for the build argument. Pure.

    NAME[:PORT]  *.NAME[:PORT]  ADDRESS[:PORT]  CIDR[:PORT]  public  audit  none

Entries are separated by commas or whitespace. IPv6 with a port needs brackets.
"""

import re
from collections.abc import Iterable
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network

from sampan.errors import InvalidArgument
from sampan.lib.records import LightRecord

PUBLIC = "public"
AUDIT = "audit"
NONE = "none"
# The status of a destination.
ALLOWED = "allowed"
UNLISTED = "unlisted"  # only `audit` has allowed it
BLOCKED = "blocked"

MAX_ENTRIES = 1000
_MAX_NAME_LENGTH = 253
_NAME = re.compile(r"(?:[a-z0-9_-]{1,63}\.)+(?!\d+\Z)[a-z0-9_-]{1,63}")
_HOST_AND_PORT = re.compile(r"\[(.+)\](?::([^:]*))?|([^:]+):([^:]*)")
_URL = re.compile(r"(\w+)://(?:[^/@]*@)?([^/?#]+).*")
_SCHEME_PORTS = {"http": 80, "https": 443, "ssh": 22}

Subnet = IPv4Network | IPv6Network


class EgressEntry(LightRecord, frozen=True):
    """A name, a wildcard or a subnet. Port 0 covers all traffic."""

    host: str
    port: int = 0
    subnet: Subnet | None = None

    @property
    def is_wildcard(self) -> bool:
        return self.host.startswith("*.")

    def matches(self, host: str) -> bool:
        """Return whether the entry is for this lowercase name or this address."""
        if self.subnet is not None:
            return not is_name(host) and ip_address(host) in self.subnet
        return host.endswith(self.host[1:]) if self.is_wildcard else host == self.host


class Allowlist(LightRecord, frozen=True):
    entries: tuple[EgressEntry, ...] = ()
    is_public: bool = False
    is_audit: bool = False

    def list_matches(self, name: str) -> list[EgressEntry]:
        """Return the entries for a lowercase DNS name; none for a malformed name."""
        return [entry for entry in self.entries if entry.matches(name)] if is_name(name) else []

    def list_words(self) -> list[str]:
        """Return the entries as text, in an order that does not depend on how they were written."""
        words = {format_destination(entry.host, entry.port) for entry in self.entries}
        keywords = {AUDIT: self.is_audit, PUBLIC: self.is_public}
        return [word for word, is_set in keywords.items() if is_set] + sorted(words)

    def __str__(self) -> str:
        return ",".join(self.list_words()) or NONE

    def suggest(self, unlisted: Iterable[tuple[str, int]]) -> str:
        """Return this list without `audit`, plus the unlisted hosts and ports."""
        added = tuple(EgressEntry(host, port) for host, port in unlisted)
        return str(Allowlist(self.entries + added, self.is_public))


def is_name(text: str) -> bool:
    """Return whether the text is a lowercase DNS name with at least one dot."""
    return len(text) <= _MAX_NAME_LENGTH and _NAME.fullmatch(text) is not None


def format_destination(host: str, port: int) -> str:
    if not port:
        return host
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def parse_allowlist(text: str, origin: str = "label org.sampan.egress") -> Allowlist:
    """Parse an allowlist. Raises InvalidArgument, whose message begins with `origin`."""
    words = _split_words(text)
    if not words:
        raise InvalidArgument(f"{origin} is empty: list the destinations, or write none or audit")
    if len(words) > MAX_ENTRIES:
        raise InvalidArgument(f"{origin} has more than {MAX_ENTRIES} entries")
    if NONE in words and set(words) != {NONE}:
        raise InvalidArgument(f"{origin} combines none with other entries: remove none")
    entries = []
    for word in words:
        try:
            if word not in {PUBLIC, AUDIT, NONE}:
                entries.append(_parse_entry(word))
        except ValueError as error:
            raise InvalidArgument(f'{origin} has the invalid entry "{word}": {error}') from error
    return Allowlist(tuple(entries), PUBLIC in words, AUDIT in words)


def describe_egress_loss(current: str | None, previous: str | None) -> str:
    """Return what a rollback from one value of the label to the other allows again, or ""."""
    if current is None or AUDIT in _split_words(current):
        return ""
    if previous is None or AUDIT in _split_words(previous):
        return "its egress allowlist no longer applies"
    retained = {NONE, *_split_words(current)}
    reopened = sorted(
        word
        for word in set(_split_words(previous)) - retained
        if word.partition(":")[0] not in retained  # an entry without a port covers all ports
    )
    return f"its egress allowlist has {', '.join(reopened)} again" if reopened else ""


def _split_words(text: str) -> list[str]:
    return text.lower().replace(",", " ").split()


def _parse_entry(word: str) -> EgressEntry:
    """Parse one entry. Raises ValueError with the advice for the user."""
    if url := _URL.fullmatch(word):
        port_suffix = "" if ":" in url[2] else f":{_SCHEME_PORTS.get(url[1], 'PORT')}"
        raise ValueError(f"write {url[2]}{port_suffix}")
    host, port = _split_port(word)
    if re.fullmatch(r"(?:[\d.]+|[\da-f.]*:[\da-f.:]*)(?:/\d+)?", host):
        subnet = _parse_subnet(host)
        is_address = subnet.prefixlen == subnet.max_prefixlen
        return EgressEntry(str(subnet.network_address if is_address else subnet), port, subnet)
    host = host.removesuffix(".")
    if not host.isascii():
        raise ValueError("write the name in its ASCII form (xn--)")
    if host in {"*", PUBLIC}:
        raise ValueError("write public, without a port, to allow all public addresses")
    if "." not in host:
        raise ValueError(
            "write a full domain name, an address, public, audit or none. "
            "Containers on the same user-defined network need no entry"
        )
    if not is_name(host.removeprefix("*.")):
        raise ValueError(
            "write a name such as api.example.com, or a wildcard such as *.example.com"
        )
    return EgressEntry(host, port)


def _split_port(word: str) -> tuple[str, int]:
    match = _HOST_AND_PORT.fullmatch(word)
    if match is None:
        return word, 0
    host, port = match.group(1, 2) if match[1] else match.group(3, 4)
    if port is not None and not (re.fullmatch(r"[0-9]{1,5}", port) and 0 < int(port) < 65536):
        raise ValueError("write one port from 1 to 65535, which covers TCP and UDP")
    return host, int(port or 0)


def _parse_subnet(text: str) -> Subnet:
    try:
        subnet = ip_network(text, strict=False)
    except ValueError as error:
        raise ValueError(
            "write an address such as 10.0.0.5, or a CIDR such as 10.0.0.0/24"
        ) from error
    address = ip_address(text.partition("/")[0])
    if address != subnet.network_address:
        raise ValueError(f"write {address} for one address, or {subnet} for its network")
    return subnet
