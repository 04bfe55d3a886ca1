"""hosts, hostname and resolv.conf of a container: written at each start, bound into it.

The files are in the container's directory. They are rewritten in place, so that a running container
sees changes such as a newly connected network or a restarted link target. As with dockerd, a
network change only adds and removes lines, preserving the container's own edits.
"""

import os
from collections.abc import Sequence
from pathlib import Path

from msgspec import Struct

from sampan.engine.containers.create.validate import resolve_extra_hosts
from sampan.engine.containers.paths import ContainerPaths
from sampan.engine.containers.record import Container
from sampan.engine.containers.registry import ContainerRegistry
from sampan.engine.containers.run.dependencies import find_network_owner
from sampan.lib.atomicfile import write_all
from sampan.network.bridge.interface_settings import is_ipv6_disabled
from sampan.network.dns import files
from sampan.network.dns.host_resolver import HOST_RESOLV_CONF, read_host_resolv_conf
from sampan.network.model import HOST, DnsDefaults
from sampan.wire.extensions.labels import EGRESS

HOST_HOSTS_FILE = Path("/etc/hosts")
_KERNEL_IPV6 = Path("/proc/sys/net/ipv6")
DEFAULT_DNS_SETTINGS = DnsDefaults()
_MAX_BYTES = 1 << 20  # read limit, because the container can write these files


EtcPaths = Sequence[tuple[Path, str]]  # each file's path on the host and in the container


def find_etc_paths(
    container: Container, registry: ContainerRegistry, paths: ContainerPaths
) -> EtcPaths:
    """Return resolv.conf, hostname and hosts of the container's network owner.

    Raises NoSuchContainer if that owner is gone.
    """
    owner = find_network_owner(container, registry.get) or container
    etc_paths = paths.resolv_conf(owner.id), paths.hostname(owner.id), paths.hosts(owner.id)
    return [(path, f"/etc/{path.name}") for path in etc_paths]


class EtcFilesInput(Struct, frozen=True):
    """Input for the /etc files.

    `links` are (names, address) pairs. `uses_embedded_dns` means that the embedded DNS server is
    used.
    """

    addresses: Sequence[str] = ()
    links: Sequence[tuple[str, str]] = ()
    uses_embedded_dns: bool = False
    host_gateways: tuple[str, ...] = ()


class EtcFiles:
    """Writes the three files; blocks. `names` are the daemon's DNS settings."""

    def __init__(self, *, paths: ContainerPaths, names: DnsDefaults = DEFAULT_DNS_SETTINGS) -> None:
        self._paths = paths
        self._dns = names

    def write(self, container: Container, etc_input: EtcFilesInput) -> None:
        """Write hostname, hosts and resolv.conf."""
        hostname = files.render_hostname(container.config.Hostname)
        _rewrite(self._paths.hostname(container.id), hostname)
        self.write_hosts(container, etc_input)
        _rewrite(
            self._paths.resolv_conf(container.id), self._render_resolv_conf(container, etc_input)
        )

    def chown(self, container: Container, owner: tuple[int, int]) -> None:
        """Change the owner of the three files to `owner`, the container's root."""
        paths = self._paths
        for path in (paths.hostname, paths.hosts, paths.resolv_conf):
            os.chown(path(container.id), *owner)

    def write_hosts(self, container: Container, etc_input: EtcFilesInput) -> None:
        """Rewrite the hosts file with the container's own names, its extra hosts and its links.

        In host network mode, extra hosts and links are appended to a copy of the host's file.
        Otherwise, IPv6 entries are omitted if the kernel or a sysctl of the container disables
        IPv6. Raises NoHostGateway.
        """
        extra_hosts = container.host.ExtraHosts or ()
        extra = [
            *resolve_extra_hosts(extra_hosts, lambda: etc_input.host_gateways),
            *etc_input.links,
        ]
        if container.host.NetworkMode == HOST:
            text = _read_or_empty(HOST_HOSTS_FILE) + "".join(
                f"{address}\t{names}\n" for names, address in extra
            )
        else:
            text = files.render_hosts(
                hostname=container.config.Hostname,
                domainname=container.config.Domainname,
                addresses=etc_input.addresses,
                extra_hosts=extra,
                ipv6=_KERNEL_IPV6.exists() and not is_ipv6_disabled(container.host.Sysctls or {}),
            )
        if (
            container.replacement
            and container.replacement.is_start_first
            and etc_input.uses_embedded_dns
        ):
            # In DNS, this name belongs to the old container, and later to that container's address.
            text += "".join(
                f"{address}\t{container.display_name}\n" for address in etc_input.addresses
            )
        _rewrite(self._paths.hosts(container.id), text)

    def handle_network_change(self, before: Container, after: Container) -> None:
        """Update the container's own hosts entries, and switch to embedded DNS if it gained it.

        A file that is unreadable or huge is left alone.
        """
        hosts = _read_bounded(self._paths.hosts(after.id))
        if hosts is not None:
            old = _render_own_lines(before)
            new = _render_own_lines(after)
            text = files.edit_lines(
                hosts,
                add=[line for line in new if line not in old],
                remove=[line for line in old if line not in new],
            )
            _rewrite(self._paths.hosts(after.id), text)
        if has_embedded_dns(after) and not has_embedded_dns(before):
            self._use_embedded_server(before)

    def _use_embedded_server(self, before: Container) -> None:
        """Point resolv.conf at our DNS server, unless the container has changed its servers.

        An unreadable or huge file is not changed.
        """
        path = self._paths.resolv_conf(before.id)
        current = _read_bounded(path)
        default_servers = files.list_nameservers(self._render_resolv_conf(before, EtcFilesInput()))
        if current is not None and files.list_nameservers(current) == default_servers:
            _rewrite(path, files.render_resolv_conf(current, embedded=True))

    def _render_resolv_conf(self, container: Container, etc_input: EtcFilesInput) -> str:
        """Return the text of resolv.conf; in the host's network it keeps loopback servers.

        Servers, search domains and options are each the container's, else the daemon's, else the
        host's. In the host's network without such settings, it is a copy of the host's file.
        """
        host = container.host
        dns = self._dns
        servers = tuple(host.Dns or dns.servers)
        search = tuple(host.DnsSearch or dns.search)
        options = tuple(host.DnsOptions or dns.options)
        shares_host = host.NetworkMode == HOST
        host_text = _read_or_empty(HOST_RESOLV_CONF) if shares_host else read_host_resolv_conf()
        if shares_host and not (servers or search or options):
            return host_text
        return files.render_resolv_conf(
            host_text,
            servers=servers or (files.list_nameservers(host_text) if shares_host else ()),
            search=search,
            options=options,
            embedded=etc_input.uses_embedded_dns,
        )


def has_embedded_dns(container: Container) -> bool:
    """Return whether the container's sandbox has our DNS server."""
    return EGRESS in container.control_labels or any(
        network.endpoint and network.endpoint.dns_names for network in container.networks.values()
    )


def _render_own_lines(container: Container) -> list[str]:
    """Return the /etc/hosts lines for the container's own name and addresses."""
    config = container.config
    return files.render_own_hosts(config.Hostname, config.Domainname, list_addresses(container))


def list_addresses(container: Container) -> list[str]:
    """Return the container's own addresses, in the order of its networks."""
    endpoints = [network.endpoint for network in container.networks.values() if network.endpoint]
    return [text for endpoint in endpoints for text in (endpoint.ipv4, endpoint.ipv6) if text]


def _read_or_empty(path: Path) -> str:
    try:
        return path.read_text(errors="replace")
    except OSError:
        return ""


def _read_bounded(path: Path) -> str | None:
    """Read a file that the container can write; return None if it is unreadable or huge."""
    try:
        with path.open("rb") as file:
            content = file.read(_MAX_BYTES + 1)
    except OSError:
        return None
    return content.decode(errors="surrogateescape") if len(content) <= _MAX_BYTES else None


def _rewrite(path: Path, text: str) -> None:
    """Create or overwrite a file with mode 644, in place and without emptying it first.

    Programs read it at any time.
    """
    body = text.encode(errors="surrogateescape")
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o644)
    try:
        os.fchmod(fd, 0o644)
        write_all(fd, body, 0)
        os.ftruncate(fd, len(body))
    finally:
        os.close(fd)
