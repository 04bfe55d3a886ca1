"""The name servers of all sandboxes: each starts with the first network that resolves names.

Runs on the event loop. The networking thread owns the data (`names`, the controller's views). A
container's own servers (`--dns`) are queried from its sandbox, the host's from the host.
"""

import logging
import socket
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from sampan.errors import SampanError
from sampan.lib.log import fields
from sampan.network.controller import SandboxController
from sampan.network.dns.dns_server import QueryFilter, SandboxResolver, open_host_socket
from sampan.network.dns.host_resolver import UpstreamServers
from sampan.network.dns.lookups import LookupHistory
from sampan.network.dns.table import DnsView, NameTable
from sampan.network.model import SandboxEndpoint
from sampan.network.slots import SocketSlots, count_slots

log = logging.getLogger(__name__)

ThreadCall = Callable[..., Awaitable[Any]]  # runs a function on the networking thread
OpenSandboxSocket = Callable[[Path, socket.AddressFamily, socket.SocketKind], socket.socket]
ShareAnswer = Callable[[str, socket.socket, bytes], None]  # the first argument is the container id
DnsSockets = tuple[socket.socket, socket.socket]  # UDP, TCP


class ResolverSettings(Struct, frozen=True):
    """The settings of a container's resolver; `servers` are the container's own (`--dns`)."""

    servers: Sequence[str] = ()
    visible: bool = False  # iptables-save in the container shows the redirect rules
    restored: bool = False  # an earlier daemon may have created the redirect rules
    query_filter: QueryFilter | None = None


class Resolvers:
    def __init__(
        self,
        names: NameTable,
        call: ThreadCall,
        open_socket: OpenSandboxSocket,
        share: ShareAnswer | None,
    ) -> None:
        self._share = share or (lambda *_: None)
        self._names = names
        self._call = call
        self._open_socket = open_socket
        self._slots = SocketSlots(count_slots(8))
        self._upstream = UpstreamServers()
        self._settings: dict[str, ResolverSettings] = {}
        self._resolvers: dict[str, SandboxResolver] = {}
        self.postponed: dict[str, Sequence[SandboxEndpoint]] = {}  # until all names are known again

    def configure(self, container_id: str, settings: ResolverSettings) -> None:
        """Store the settings for the container's resolver, which starts later."""
        self._settings[container_id] = settings

    def set_filter(self, container_id: str, query_filter: QueryFilter) -> None:
        """Add a filter to the stored settings. The resolver then runs in any network."""
        self.configure(
            container_id, replace(self._settings[container_id], query_filter=query_filter)
        )

    def find_pending_settings(self, container_id: str) -> ResolverSettings | None:
        """Return the settings for the container's resolver; None if it runs already."""
        if container_id in self._resolvers:
            return None
        return self._settings.get(container_id, ResolverSettings())

    def get_lookups(self, container_id: str) -> LookupHistory:
        """Return the container's recent lookups; an empty history if it has no resolver."""
        resolver = self._resolvers.get(container_id)
        return resolver.lookups if resolver else LookupHistory()

    async def ensure(
        self, controller: SandboxController, container_id: str, endpoints: Sequence[SandboxEndpoint]
    ) -> None:
        """Start the container's DNS server if it is pending, and it has names or a filter."""
        settings = self.find_pending_settings(container_id)
        has_names = any(endpoint.dns_names for endpoint in endpoints)
        if settings is not None and (has_names or settings.query_filter):
            sockets = await self._call(
                controller.open_name_server,
                container_id,
                visible=settings.visible,
                restored=settings.restored,
            )
            await self.start(controller, container_id, sockets)

    async def start_postponed(self, controller: SandboxController) -> None:
        """Start the resolvers of restored containers, once all names are known; log failures."""
        while self.postponed:
            container_id, endpoints = self.postponed.popitem()
            try:
                await self.ensure(controller, container_id, endpoints)
            except (OSError, SampanError) as error:  # one failure must not block the others
                log.warning(fields("dns.not_restored", id=container_id, why=error))

    async def start(
        self, controller: SandboxController, container_id: str, sockets: DnsSockets
    ) -> None:
        """Start the container's resolver on the sockets that the controller opened.

        A container with its own servers always forwards to them, even without egress. On failure,
        the sockets are closed.
        """
        udp, tcp = sockets
        settings = self._settings.get(container_id, ResolverSettings())
        explicit = settings.servers

        def view() -> DnsView:
            """Return the container's view; with its own servers it always forwards."""
            current = controller.get_dns_view(container_id)
            return replace(current, forwards=True) if explicit else current

        def open_in_sandbox(family: socket.AddressFamily, kind: socket.SocketKind) -> socket.socket:
            # Takes microseconds.
            sock = self._open_socket(controller.get_sandbox_path(container_id), family, kind)
            if settings.query_filter:
                sock.setsockopt(
                    socket.SOL_SOCKET, socket.SO_MARK, settings.query_filter.socket_mark
                )
            return sock

        resolver = SandboxResolver(
            udp=udp,
            tcp=tcp,
            names=self._names,
            view=view,
            servers=(lambda: explicit) if explicit else self._upstream.get,
            open_socket=open_in_sandbox if explicit else open_host_socket,
            slots=self._slots,
            share=partial(self._share, container_id),
            query_filter=settings.query_filter,
        )
        try:
            await resolver.start()
        except BaseException:
            await resolver.aclose()
            raise
        self._resolvers[container_id] = resolver

    async def stop(self, container_id: str) -> None:
        """Close the container's resolver, if it has one; its settings are kept."""
        resolver = self._resolvers.pop(container_id, None)
        if resolver:
            await resolver.aclose()

    async def forget(self, container_id: str) -> None:
        """Stop the container's resolver, and drop its settings and any postponed start."""
        await self.stop(container_id)
        self._settings.pop(container_id, None)
        self.postponed.pop(container_id, None)

    async def aclose(self) -> None:
        for container_id in list(self._resolvers):
            await self.stop(container_id)
