"""Loads the swarm lazily, because most engines never join one.

The swarm (swarm_wiring.py) is a fifth of the engine's modules. It is imported in a worker thread at
startup on a member, or else on the first request that needs it, and remains loaded. /info, networks
and volumes work without it. Loading is refused if Sampan was upgraded since the daemon started,
because old and new modules are incompatible.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from sampan.daemon.network_scope import is_swarm_scoped
from sampan.daemon.pinned_modules import DaemonUpgraded
from sampan.errors import SampanError
from sampan.lib import build_info
from sampan.lib.concurrency.workers import Workers
from sampan.linux.privileges import PrivilegedFeature, read_privileges
from sampan.server.routers.networks import NetworksBackend
from sampan.wire.extensions.labels import PREFIX
from sampan.wire.filters import Filters
from sampan.wire.networks import NetworkCreate, NetworkCreated, NetworksPruned, NetworkView
from sampan.wire.projects.node_volumes import NodeVolumes
from sampan.wire.swarm_views import InitRequest, JoinRequest, SwarmInfo

if TYPE_CHECKING:
    from sampan.daemon.swarm_wiring import SwarmWiring
    from sampan.recorder.swarm.watch import ClusterReader
    from sampan.swarm.control.control import ManagerApi


class LazySwarm:
    """Implements the backends of the swarm's routers."""

    def __init__(
        self, directory: Path, workers: Workers, factory: "Callable[[], SwarmWiring]"
    ) -> None:
        """Store the arguments without loading the swarm.

        `factory` imports the swarm and may block. The path `directory` exists only on a member.
        """
        self._directory = directory
        self._workers = workers
        self._factory = factory
        self._wiring: SwarmWiring | None = None
        self._lock = asyncio.Lock()
        self._install_stamp = build_info.read_install_stamp()

    @property
    def is_member(self) -> bool:
        return self._directory.exists()

    async def start(self) -> None:
        """Load and start the swarm if this node was a member before."""
        if self.is_member:
            await self.ensure_loaded()

    async def close(self) -> None:
        if self._wiring is not None:
            await self._wiring.close()

    async def ensure_loaded(self) -> "SwarmWiring":
        """Load and start the swarm's modules, once. Raises DaemonUpgraded."""
        async with self._lock:
            if self._wiring is None:
                # The swarm also imports third-party libraries, which are not pinned.
                if build_info.read_install_stamp() != self._install_stamp:
                    raise DaemonUpgraded
                wiring = await self._workers.run(self._factory)
                await wiring.start()
                self._wiring = wiring
            return self._wiring

    # --- available without a swarm ----------------------------------------------------------------

    def get_info(self) -> SwarmInfo:
        """Return this node's swarm status for `/info`; the default if the swarm isn't loaded."""
        return self._wiring.api.get_info() if self._wiring else SwarmInfo()

    def is_leaderless(self) -> bool:
        """Return whether this is a manager without a leader, or a member that has yet to start."""
        return self._wiring.api.node.is_leaderless() if self._wiring else self.is_member

    def find_view(self) -> "ClusterReader | None":
        """Return the recorder's view of the swarm, if this is a manager."""
        return self._wiring.find_view() if self._wiring else None

    async def wait_for_manager(self) -> None:
        """Wait until the swarm's commands work, if this is a manager that has just started."""
        if self._wiring is not None:
            await self._wiring.api.wait_for_manager()

    async def refresh(self) -> None:
        """Wait until this manager's replica has all changes that any manager has confirmed.

        Does nothing if the swarm isn't loaded.
        """
        if self._wiring is not None:
            await self._wiring.api.refresh()

    def list_job_images(self) -> list[str]:
        """Return the images that nodes may fetch from this manager later; [] on other nodes.

        These are the images of scheduled services, and the built images that every manager keeps.
        """
        if self._wiring is None:
            return []
        from sampan.swarm.retained_images import list_retained_images

        with suppress(SampanError):  # not a manager
            images = list(list_retained_images(self.control.services.store.tables))
            for service in self.control.services.list(Filters({})):
                container = service.Spec.TaskTemplate.ContainerSpec
                if container and f"{PREFIX}schedule" in (service.Spec.Labels or {}):
                    images.append(container.Image)
            return images
        return []

    def wrap_networks(self, local: NetworksBackend) -> NetworksBackend:
        """Wrap the node's networks in a backend that adds the swarm's, if there is one."""
        return _ForwardingNetworks(self, local)

    def has_network(self, name: str) -> bool:
        """Return whether this is a manager whose swarm has a network of this name."""
        with suppress(SampanError):
            return bool(self._wiring) and any(
                network.name == name for network in self.control.networks.all()
            )
        return False

    def get_networks_backend(self, local: NetworksBackend) -> NetworksBackend:
        """Return the backend for the node's networks and, if it is loaded, the swarm's."""
        return self._wiring.wrap_networks(local) if self._wiring else local

    # --- requires a swarm -------------------------------------------------------------------------

    @property
    def control(self) -> "ManagerApi":
        """Return the manager API; call `ensure_loaded` first.

        Raises Unavailable if it is not ready.
        """
        assert self._wiring is not None
        return self._wiring.api.control

    async def load_and_refresh(self) -> None:
        """Load the swarm if necessary, and wait until the local replica is current."""
        await (await self.ensure_loaded()).api.refresh()

    async def init(self, request: InitRequest) -> str:
        """Check the privileges, create a swarm managed by this node, and return the node's id."""
        read_privileges().require(PrivilegedFeature.SWARM)
        return await (await self.ensure_loaded()).api.init(request)

    async def join(self, request: JoinRequest) -> None:
        """Check that this engine's privileges allow a swarm, then load the swarm and join."""
        read_privileges().require(PrivilegedFeature.SWARM)
        await (await self.ensure_loaded()).api.join(request)

    async def leave(self, *, force: bool) -> None:
        await (await self.ensure_loaded()).api.leave(force=force)

    async def unlock(self, key: str) -> None:
        await (await self.ensure_loaded()).api.unlock(key)

    async def take_snapshot(self) -> None:
        await (await self.ensure_loaded()).api.take_snapshot()

    async def list_node_volumes(self) -> list[NodeVolumes]:
        return await (await self.ensure_loaded()).data.list_volumes()

    async def send(self, name: str, node: str) -> str:
        """Copy a volume to another node, and return that node's name."""
        return await (await self.ensure_loaded()).moving.send(name, node)


class _ForwardingNetworks:
    """Forwards to swarm_networks.AllNetworks, or to the node's own networks without a swarm."""

    def __init__(self, swarm: LazySwarm, local: NetworksBackend) -> None:
        self._swarm = swarm
        self._local = local

    def _get_backend(self) -> NetworksBackend:
        """Return the backend to forward to: with the swarm's networks, or only local ones."""
        return self._swarm.get_networks_backend(self._local)

    async def list(self, filters: Filters) -> Sequence[NetworkView]:
        return await self._get_backend().list(filters)

    async def inspect(
        self, reference: str, *, scope: str = "", verbose: bool = False
    ) -> NetworkView:
        return await self._get_backend().inspect(reference, scope=scope, verbose=verbose)

    async def create(self, request: NetworkCreate) -> NetworkCreated:
        """Create a network, loading the swarm first if the network is swarm-scoped."""
        if is_swarm_scoped(request):
            await self._swarm.ensure_loaded()  # the swarm also produces the "not a manager" error
        return await self._get_backend().create(request)

    async def remove(self, reference: str) -> None:
        await self._get_backend().remove(reference)

    async def prune(self, filters: Filters) -> NetworksPruned:
        return await self._get_backend().prune(filters)
