"""Apply the swarm's topology to this node, and finish the slow parts later.

    apply -> Overlays (on the networking thread) -> relays of the mesh follow its ports
                          '-> large networks, failures: the rest is written later (run_deferred)

Belongs to the event loop; `call` runs a function on the networking thread.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

from sampan.network.overlay.mesh import Mesh
from sampan.network.overlay.model import INGRESS_SANDBOX, Topology
from sampan.network.overlay.overlays import Overlays
from sampan.network.overlay.probes import NodeProber
from sampan.network.ports.relays import Relays


class Applier:
    def __init__(
        self,
        *,
        call: Callable[..., Awaitable[Any]],
        overlays: Overlays,
        mesh: Mesh,
        relays: Relays,
    ) -> None:
        self._call = call
        self._overlays = overlays
        self._mesh = mesh
        self._relays = relays
        self._has_deferred = asyncio.Event()
        self._relayed_version = 0  # the value of `Mesh.relay_version` at the last relay update

    async def resume(self) -> None:
        """Apply the stored topology; call it when all running containers are restored.

        Also updates the relays, and wakes `run_deferred` for postponed rules.
        """
        await self._call(self._overlays.resume)
        await self._update_relays()
        self._wake_if_deferred()

    async def apply(self, topology: Topology, *, force: bool) -> Sequence[str]:
        """Reconcile overlay networks and relays with the topology; return the problems.

        With `force`, unchanged parts are rewritten too. If mesh ports were withdrawn, applies the
        topology again once their relays are closed. Wakes `run_deferred` for postponed rules.
        """
        problems: list[str] = [*await self._call(self._overlays.apply, topology, force=force)]
        await self._update_relays()
        if await self._call(self._mesh.release_withdrawn):
            problems = [*await self._call(self._overlays.apply, topology)]
            await self._update_relays()
        self._wake_if_deferred()
        return problems

    async def _update_relays(self) -> None:
        """Start and stop relays for the mesh's ports that rules can't translate.

        Does nothing unless `Mesh.relay_version` has changed since the last call.
        """
        version = self._mesh.relay_version
        if version != self._relayed_version:
            self._relayed_version = version
            await self._relays.sync(INGRESS_SANDBOX, self._mesh.proxy_protocols)

    def _wake_if_deferred(self) -> None:
        """Wake the task that writes postponed rules of virtual addresses, if there are any."""
        if self._overlays.deferred_delay_s is not None:
            self._has_deferred.set()

    async def run_deferred(self) -> None:
        """Write postponed and failed rules whenever they are due, until cancelled."""
        while True:
            await self._has_deferred.wait()
            self._has_deferred.clear()
            while (delay_s := self._overlays.deferred_delay_s) is not None:
                await asyncio.sleep(delay_s)
                await self._call(self._overlays.apply_deferred)
                await self._update_relays()

    async def watch_nodes(self) -> None:
        """Probe the other nodes and route around unreachable ones, until cancelled."""
        prober = NodeProber(
            nodes=self._overlays.list_other_nodes_by_vtep,
            run_in_sandbox=partial(self._call, self._mesh.run_in_sandbox),
            on_change=self._avoid_nodes,
        )
        await prober.run()

    async def _avoid_nodes(self, unreachable: frozenset[str]) -> None:
        """Stop routing traffic to the `unreachable` nodes (VTEPs that miss their probes).

        Wakes `run_deferred` if rules were postponed.
        """
        await self._call(self._overlays.avoid_nodes, unreachable)
        self._wake_if_deferred()
