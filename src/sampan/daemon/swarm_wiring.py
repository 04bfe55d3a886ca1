"""The wiring of this node in a swarm.

SwarmNode   this node's swarm membership: state.json, certificates, the store    <data-root>/swarm
SwarmRoles   the components of its roles: agent, dispatcher, orchestration
SwarmApi    what the API's routers call
"""

import re
from collections.abc import Sequence
from typing import Protocol

from sampan.daemon.containers import ContainerWiring
from sampan.daemon.core import Core
from sampan.daemon.images import ImageWiring
from sampan.daemon.instance import Instance
from sampan.daemon.internet.domains import DomainWiring
from sampan.daemon.subsystems import Subsystems
from sampan.daemon.swarm_networks import AllNetworks
from sampan.daemon.tasks.controller import TaskEngine
from sampan.daemon.tasks.domains import SwarmDomainReports
from sampan.daemon.tasks.image_copies import copy_to_managers
from sampan.daemon.tasks.images import SharedImages
from sampan.daemon.tasks.node_data import NodeData
from sampan.daemon.tasks.payloads import PayloadFiles
from sampan.daemon.tasks.roles import SwarmRoles
from sampan.daemon.tasks.stack_status import StackStatus
from sampan.daemon.tasks.volumes import MovingVolumes
from sampan.engine.containers.create.names import generate_name
from sampan.engine.info import SystemInfo
from sampan.engine.sockets.reachability import PAYLOADS_DIRECTORY
from sampan.linux.net.netlink import Netlink
from sampan.recorder.routes import RecorderRouter
from sampan.server.routers.networks import NetworksBackend
from sampan.swarm.membership.addresses import HostInterface
from sampan.swarm.membership.files import MembershipFiles
from sampan.swarm.model import Service
from sampan.swarm.node.api import SwarmApi
from sampan.swarm.node.node import SwarmNode
from sampan.volumes.copies import VolumeCopyStore

LOOPBACK = "lo"
# Container engine and libvirt bridges, which other hosts cannot reach.
_INTERNAL_BRIDGES = re.compile(r"br-[0-9a-f]{12}|sampan[0-9a-f]*|docker0|docker_gwbridge|virbr\d+")


class _LazyParts(Protocol):
    """The lazily loaded components that the swarm builds on."""

    @property
    def images(self) -> ImageWiring: ...
    @property
    def domains(self) -> DomainWiring: ...
    @property
    def recorder(self) -> RecorderRouter: ...


class SwarmWiring:
    """All parts of this node's swarm; swarm_backend.py creates it on first use."""

    def __init__(
        self,
        core: Core,
        subsystems: Subsystems,
        lazy: _LazyParts,
        containers: ContainerWiring,
        system: SystemInfo,
    ) -> None:
        instance = core.instance
        files = MembershipFiles(instance.data_root / "swarm", instance.exec_root / "swarm")
        engine = _make_task_engine(core, subsystems, lazy.images, containers)
        self.moving = engine.moving
        self.data = NodeData(lazy.recorder.backups)
        self._domains = SwarmDomainReports(
            lazy.domains, self.data, lazy.recorder.recorder.problems.open, self._is_leaderless
        )
        self._watches = core.events.watches
        self._roles = SwarmRoles(
            engine,
            files.worker_dir,
            core.config.swarm_etcd,
            system,
            self.data,
            domains=self._domains,
        )
        self.find_view = self._roles.find_view
        self._node = SwarmNode(
            files,
            self._roles.factories,
            core.workers,
            lambda: _list_interfaces(instance),
            advertise=core.config.swarm_default_advertise_addr,
        )
        self.api = SwarmApi(
            self._node,
            logs=self._roles,
            random_name=self._make_service_name,
            find_image=engine.shared_images.find_local,
        )
        reports_path = files.worker_dir / "node-backups.json"
        problems = lazy.recorder.recorder.problems.open
        StackStatus(self.data, reports_path, core.workers, self.api, problems).register(core.events)

    async def start(self) -> None:
        """Resume this node's membership, if any."""
        await self._node.start()
        self._domains.domains.services = self._domains
        self._watches.append(self._domains.make_watch())

    async def close(self) -> None:
        await self._node.close()

    async def copy_image(self, image_id: str) -> None:
        await copy_to_managers(self.data.get_manager(), image_id)

    def wrap_networks(self, local: NetworksBackend) -> NetworksBackend:
        """Return a backend that combines the node's own networks with the swarm's."""
        return AllNetworks(local, self.api)

    def _is_leaderless(self) -> bool:
        return self._node.is_leaderless()

    def _make_service_name(self) -> str:
        """Generate a random name that no service of the swarm has."""
        tables = self._node.get_store().tables
        return generate_name(lambda name: tables.find_named(Service, name) is not None)


def _make_task_engine(
    core: Core, subsystems: Subsystems, images: ImageWiring, containers: ContainerWiring
) -> TaskEngine:
    instance = core.instance
    userns = subsystems.remapping.userns
    moving = MovingVolumes(
        copies=VolumeCopyStore(instance.volumes, subsystems.volume_store),
        volumes=subsystems.volume_store,
        users=core.claims.users,
        events=core.events,
        workers=core.workers,
    )
    return TaskEngine(
        lifecycle=containers.lifecycle,
        containers=core.containers,
        shared_images=SharedImages(
            core.storage.images,
            core.storage.content,
            images.puller,
            images.saver,
            images.loader,
            core.workers,
        ),
        network=subsystems.network,
        connections=containers.connections,
        events=core.events,
        files=PayloadFiles(instance.exec_root / PAYLOADS_DIRECTORY, userns.ids if userns else None),
        moving=moving,
        workers=core.workers,
    )


def _list_interfaces(instance: Instance) -> Sequence[HostInterface]:
    """Return the interfaces that are up and have addresses, including loopback.

    Omits this engine's own interfaces and the bridges of Docker, Sampan and libvirt.
    """
    own_prefixes = (instance.veth_prefix, instance.overlay_prefix)
    with Netlink() as netlink:
        links = netlink.list_links()
        addresses = netlink.list_addresses()
    interfaces = []
    for link in links:
        is_internal = link.name.startswith(own_prefixes) or _INTERNAL_BRIDGES.fullmatch(link.name)
        if not link.up or is_internal or link.name == instance.bridge:
            continue
        ips = tuple(str(address.ip) for index, address in addresses if index == link.index)
        if ips:
            interfaces.append(HostInterface(link.name, ips, loopback=link.name == LOOPBACK))
    return interfaces
