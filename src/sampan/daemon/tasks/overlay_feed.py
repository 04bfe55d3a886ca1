"""Applies the swarm's network state to this node's networking.

Each call carries the complete state and applies the difference, so a node recovers from a partition
with the first message. The caller awaits `apply` before it starts or stops the same message's
tasks, so a stopping task has already left DNS, virtual IPs and the routing mesh here.

A failure, such as a published port held by a host process, is logged once, kept in `problems`, and
retried by `run` every few seconds.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext

from sampan.lib.log import fields
from sampan.network.overlay.model import MeshPort, Topology
from sampan.network.service import NodeNetworking
from sampan.swarm.networkstate import NodeNetworks
from sampan.wire.extensions.swarm_sites import EntryPlan

log = logging.getLogger(__name__)

RETRY_INTERVAL_S = 5.0

# Applies the domains of services around the block that updates their mesh routes.
SwitchDomains = Callable[[EntryPlan | None], AbstractAsyncContextManager[None]]


class OverlayFeed:
    def __init__(
        self,
        network: NodeNetworking,
        switch_domains: SwitchDomains = lambda _: nullcontext(),
        *,
        retry_s: float = RETRY_INTERVAL_S,
    ) -> None:
        self._network = network
        self._switch_domains = switch_domains
        self._retry_s = retry_s
        self._desired = NodeNetworks()
        self._lock = asyncio.Lock()
        self.problems: Sequence[str] = ()

    async def apply(self, networks: NodeNetworks) -> None:
        """Apply `networks` to this node. Failures are logged, and retried by `run`."""
        async with self._lock, self._switch_domains(networks.domains):
            self._desired = networks
            await self._apply_desired(force=False)

    async def leave(self) -> None:
        """Remove the swarm's networks; a network with containers is removed after its last one."""
        await self.apply(NodeNetworks())

    async def run(self) -> None:
        """Retry failed changes until cancelled, comparing with everything that the kernel has."""
        while True:
            await asyncio.sleep(self._retry_s)
            if self.problems:
                async with self._lock:
                    await self._apply_desired(force=True)

    async def _apply_desired(self, *, force: bool) -> None:
        """Apply the latest network state from the swarm, and log each new problem."""
        problems = await self._network.apply(make_topology(self._desired), force=force)
        for problem in problems:
            if problem not in self.problems:
                log.warning(fields("overlay.problem", reason=problem))
        self.problems = tuple(problems)


def make_topology(networks: NodeNetworks) -> Topology:
    """Convert the swarm's message to the record that the networking takes."""
    return Topology(
        vtep=networks.vtep,
        port=networks.data_path_port,
        networks=networks.networks,
        routes=networks.routes,
        mesh=tuple(
            MeshPort(
                port.protocol,
                port.published,
                port.target,
                port.backends,
                port.keeps_source,
                port.proxy_protocol,
            )
            for port in networks.ingress
        ),
    )
