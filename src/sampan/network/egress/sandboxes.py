"""The sandboxes of one daemon that have an egress allowlist. Runs on the event loop.

    create_sandbox -> restrict -> join ... -> release -> destroy

The rest of this package is loaded with the first allowlist.
"""

import asyncio
import logging
from typing import TYPE_CHECKING

from msgspec.structs import replace

from sampan.errors import Internal, Unavailable
from sampan.lib.log import fields
from sampan.linux.net.netlink import Netlink
from sampan.network.controller import SandboxController
from sampan.network.dns.files import list_search_domains
from sampan.network.dns.host_resolver import read_host_resolv_conf
from sampan.network.dns.resolvers import Resolvers, ThreadCall
from sampan.network.model import DnsDefaults

if TYPE_CHECKING:
    from sampan.network.egress.monitor import EgressMonitor, EgressPolicy
    from sampan.network.egress.table import EgressTable

log = logging.getLogger(__name__)

HOST_POLL_INTERVAL_S = 2.0


class RestrictedSandboxes:
    """`host` is the networking thread's socket in the host's network namespace."""

    def __init__(
        self,
        controller: SandboxController,
        resolvers: Resolvers,
        call: ThreadCall,
        host: Netlink,
        dns: DnsDefaults,
    ) -> None:
        self._controller = controller
        self._resolvers = resolvers
        self._call = call
        self._host = host
        self._dns = dns
        self._monitors: dict[str, EgressMonitor] = {}
        self._host_poller: asyncio.Task[None] | None = None

    def is_restricted(self, container_id: str) -> bool:
        """Return whether this daemon has written or adopted the table of a container's sandbox."""
        return container_id in self._monitors

    async def has_table(self, container_id: str) -> bool:
        """Return whether the kernel has a table in the container's sandbox."""
        from sampan.network.egress.table import has_table

        return bool(await self._call(has_table, self._controller.get_sandbox_path(container_id)))

    async def restrict(
        self, container_id: str, policy: "EgressPolicy", *, is_adopted: bool = False
    ) -> None:
        """Enforce an allowlist in a sandbox without interfaces, or adopt an earlier daemon's table.

        Raises Unavailable; the sandbox must not be used then.
        """
        from sampan.network.egress.monitor import EgressMonitor

        await self.release(container_id)
        search = (
            policy.search_domains
            or self._dns.search
            or list_search_domains(read_host_resolv_conf())
        )
        policy = replace(policy, search_domains=search)
        try:
            table = await self._call(self._open_table, container_id, policy, is_adopted=is_adopted)
        except (OSError, Internal) as error:
            raise Unavailable(
                f"the egress allowlist cannot be enforced: {error}",
                hint="the kernel needs the modules nft_ct, nft_limit, nft_log, nft_reject_inet "
                "and nfnetlink_log",
            ) from error
        monitor = self._monitors[container_id] = EgressMonitor(table, policy)
        asyncio.get_running_loop().add_reader(table.packet_log, monitor.read_log)
        self._resolvers.set_filter(container_id, monitor)
        if policy.allowlist.is_public and not self._host_poller:
            self._host_poller = asyncio.create_task(self._follow_host())
        if not is_adopted:  # a restored resolver starts when all names are known
            await self._resolvers.ensure(self._controller, container_id, ())

    def _open_table(
        self, container_id: str, policy: "EgressPolicy", *, is_adopted: bool
    ) -> "EgressTable":
        from sampan.network.egress.table import EgressTable

        path = self._controller.get_sandbox_path(container_id)
        table = EgressTable(path, policy.allowlist, is_adopted=is_adopted)
        try:
            if policy.allowlist.is_public:
                self._exclude_host([table])
            self._controller.watch_networks(container_id, table.set_networks)
        except BaseException:
            table.close()
            raise
        return table

    def _exclude_host(self, tables: "list[EgressTable]") -> None:
        """Keep the host's addresses and its directly connected subnets out of `public`."""
        subnets = [address.network for _, address in self._host.list_addresses()]
        # DHCPv6 assigns a /128, so only a route shows its LAN. Shorter prefixes lead into tunnels.
        direct = [route.destination for route in self._host.list_routes(6) if not route.gateway]
        subnets += [subnet for subnet in direct if subnet.prefixlen >= 48]
        for table in tables:
            table.set_host_subnets(subnets)

    async def _follow_host(self) -> None:
        """Follow the host's addresses, which DHCP can change, while a sandbox allows `public`."""
        while True:
            await asyncio.sleep(HOST_POLL_INTERVAL_S)
            monitors = self._monitors.values()
            tables = [monitor.table for monitor in monitors if monitor.allowlist.is_public]
            if not tables:
                self._host_poller = None
                return
            try:
                await self._call(self._exclude_host, tables)
            except OSError as error:
                log.warning(fields("egress.host_not_updated", why=error))

    async def release(self, container_id: str) -> None:
        """Report a sandbox's last connections and close its sockets. Its table keeps working."""
        if monitor := self._monitors.pop(container_id, None):
            asyncio.get_running_loop().remove_reader(monitor.table.packet_log)
            monitor.read_log()
            await self._call(monitor.table.close)

    async def aclose(self) -> None:
        if self._host_poller:
            self._host_poller.cancel()
            await asyncio.wait([self._host_poller])
        for container_id in list(self._monitors):
            await self.release(container_id)
