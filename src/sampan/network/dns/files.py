"""Render a container's /etc/hostname, /etc/hosts and /etc/resolv.conf as Docker does. Pure.

Nothing is read or written here; `host_resolver` finds out what the host uses. The order of lines
in resolv.conf (nameserver, search, options) is what dockerd writes and tools compare.
"""

from collections.abc import Sequence
from ipaddress import ip_address

EMBEDDED_DNS = "127.0.0.11"
FALLBACK_SERVERS = ("8.8.8.8", "8.8.4.4")

# Docker 20.10 and 28 write these in this order, separated by tabs
_LOCAL_HOSTS = (
    ("127.0.0.1", "localhost"),
    ("::1", "localhost ip6-localhost ip6-loopback"),
    ("fe00::", "ip6-localnet"),
    ("ff00::", "ip6-mcastprefix"),
    ("ff02::1", "ip6-allnodes"),
    ("ff02::2", "ip6-allrouters"),
)


def render_hostname(hostname: str) -> str:
    return f"{hostname}\n"


def render_hosts(
    *,
    hostname: str,
    domainname: str = "",
    addresses: Sequence[str] = (),
    extra_hosts: Sequence[tuple[str, str]] = (),
    ipv6: bool = True,
) -> str:
    """Render /etc/hosts with the container's `addresses` and (names, address) `extra_hosts`.

    An extra entry may have several names separated by spaces (links do). Without `ipv6`, the IPv6
    entries are omitted, so that "localhost" doesn't resolve to ::1.
    """
    lines = [entry for entry in _LOCAL_HOSTS if ipv6 or ":" not in entry[0]]
    lines += [(address, names) for names, address in extra_hosts]
    text = "".join(f"{address}\t{names}\n" for address, names in lines)
    return text + "".join(render_own_hosts(hostname, domainname, addresses))


def render_own_hosts(hostname: str, domainname: str, addresses: Sequence[str]) -> list[str]:
    """Return an /etc/hosts line per address: the full name, then the short name if it differs."""
    full = f"{hostname}.{domainname}" if domainname else hostname
    short, dot, _ = full.partition(".")
    names = f"{full} {short}" if dot else full
    return [f"{address}\t{names}\n" for address in addresses]


def edit_lines(text: str, *, add: Sequence[str] = (), remove: Sequence[str] = ()) -> str:
    """Return `text` without the lines `remove`, and with the missing lines of `add` at its end.

    Lines are compared including their newline.
    """
    lines = [line for line in text.splitlines(keepends=True) if line not in remove]
    if lines and not lines[-1].endswith("\n"):
        lines[-1] += "\n"
    return "".join([*lines, *(line for line in add if line not in lines)])


def _read_lines(text: str, keyword: str) -> list[list[str]]:
    """Return the words after `keyword` of each line that starts with it, ignoring comments."""
    lines = (line.split("#")[0].split(";")[0].split() for line in text.splitlines())
    return [tokens[1:] for tokens in lines if tokens[:1] == [keyword]]


def _read_last_values(text: str, keyword: str) -> list[str]:
    """Return the words after `keyword` in the last line that starts with it, as resolvers do."""
    return next(reversed(_read_lines(text, keyword)), [])


def _is_loopback(server: str) -> bool:
    """Return whether `server` is a loopback address, or not an IP address at all."""
    try:
        return ip_address(server.partition("%")[0]).is_loopback
    except ValueError:
        return True  # not an address: of no use to a container


def list_search_domains(text: str) -> list[str]:
    return _read_last_values(text, "search")


def list_nameservers(text: str) -> list[str]:
    """Return the servers that a resolv.conf names, in order."""
    return [server for tokens in _read_lines(text, "nameserver") for server in tokens]


def list_reachable_nameservers(text: str) -> list[str]:
    """Return a resolv.conf's servers that aren't loopback, or else Docker's public ones."""
    reachable = [server for server in list_nameservers(text) if not _is_loopback(server)]
    return reachable or list(FALLBACK_SERVERS)


def render_resolv_conf(
    host_text: str,
    *,
    servers: Sequence[str] = (),
    search: Sequence[str] = (),
    options: Sequence[str] = (),
    embedded: bool = False,
) -> str:
    """Render a container's resolv.conf from the host's, overriding each part that is given.

    The host's loopback servers are dropped; if none remains, the public fallback servers are used.
    With `embedded` (user-defined networks) the only server is ours, which forwards to the others,
    and `ndots` defaults to 0. A search list of just "." means none.
    """
    domains = list(search) or list_search_domains(host_text)
    resolver_options = list(options) or _read_last_values(host_text, "options")
    nameservers = list(servers) or list_reachable_nameservers(host_text)
    if embedded:
        nameservers = [EMBEDDED_DNS]
        if not any(option.startswith("ndots:") for option in resolver_options):
            resolver_options = [*resolver_options, "ndots:0"]
    lines = [f"nameserver {server}" for server in nameservers]
    if domains and domains != ["."]:
        lines.append("search " + " ".join(domains))
    if resolver_options:
        lines.append("options " + " ".join(resolver_options))
    return "".join(f"{line}\n" for line in lines)
