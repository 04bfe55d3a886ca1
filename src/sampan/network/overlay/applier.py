"""Apply the swarm's topology to this node, and finish the slow parts later.

    apply -> Overlays (on the networking thread) -> relays of the mesh follow its ports
                          '-> large networks, failures: the rest is written later (catch_up)

Belongs to the event loop; `call` runs a function on the networking thread.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

from sampan.network.overlay.mesh import Mesh
from sampan.network.overlay.model import INGRESS_SANDBOX, Topology
from sampan.network.overlay.overlays import Overlays
from sampan.network.overlay.probes import NodeWatch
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
        self._late = asyncio.Event()
        self._carried = 0  # the value of `Mesh.doors` at the last relay update

    async def resume(self) -> None:
        """Apply the stored topology; call it when all running containers are restored."""
        await self._call(self._overlays.resume)
        await self._update_relays()
        self._look_for_late()

    async def apply(self, topology: Topology, *, thorough: bool) -> Sequence[str]:
        """Reconcile overlay networks and relays with the topology; return the problems.

        With `force`, unchanged parts are rewritten too.
        """
        problems: list[str] = [*await self._call(self._overlays.apply, topology, thorough=thorough)]
        await self._update_relays()
        if await self._call(self._mesh.release_withdrawn):
            problems = [*await self._call(self._overlays.apply, topology)]
            await self._update_relays()
        self._look_for_late()
        return problems

    async def _update_relays(self) -> None:
        """Start and stop relays for the mesh's ports that rules can't translate."""
        doors = self._mesh.doors
        if doors != self._carried:
            self._carried = doors
            await self._relays.follow(INGRESS_SANDBOX, self._mesh.relayed)

    def _look_for_late(self) -> None:
        """Wake the task that writes postponed rules of virtual addresses, if there are any."""
        if self._overlays.late_s is not None:
            self._late.set()

    async def catch_up(self) -> None:
        """Write postponed and failed rules whenever they are due, until cancelled."""
        while True:
            await self._late.wait()
            self._late.clear()
            while (pause_s := self._overlays.late_s) is not None:
                await asyncio.sleep(pause_s)
                await self._call(self._overlays.catch_up)
                await self._update_relays()

    async def watch_nodes(self) -> None:
        """Probe the other nodes and route around unreachable ones, until cancelled."""
        watch = NodeWatch(
            nodes=self._overlays.other_nodes,
            inside=partial(self._call, self._mesh.enter),
            tell=self._avoid,
        )
        await watch.run()

    async def _avoid(self, silent: frozenset[str]) -> None:
        """Stop routing traffic to the `unreachable` nodes (VTEPs that miss their probes)."""
        await self._call(self._overlays.avoid, silent)
        self._look_for_late()
