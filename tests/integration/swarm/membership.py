"""Swarm nodes without containers, several in one process, each on ports of its own."""

import asyncio
from contextlib import asynccontextmanager, suppress
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from sampan.lib.concurrency.workers import Workers
from sampan.swarm.control.cluster import SecretRotations
from sampan.swarm.etcd import process
from sampan.swarm.leader import FunctionComponent
from sampan.swarm.membership import roles
from sampan.swarm.membership.addresses import HostInterface
from sampan.swarm.membership.files import MembershipFiles
from sampan.swarm.model import Config, generate_id
from sampan.swarm.node import join as swarm_joining
from sampan.swarm.node import manager as swarm_manager
from sampan.swarm.node import member as swarm_member
from sampan.swarm.node.identity import PEER_PORT_OFFSET
from sampan.swarm.node.node import SwarmNode
from sampan.swarm.node.role_factories import ManagerServices, RoleFactories
from sampan.swarm.store.interface import Create, NoQuorum, update_node
from sampan.swarm.tokens import JoinToken, compute_ca_digest
from sampan.wire.swarm import ConfigSpec
from sampan.wire.swarm_views import InitRequest, JoinRequest
from simulation.virtual import until
from support.ports import find_free_port


class Lab:
    """Nodes by name, each with a folder and a port."""

    def __init__(self, folder):
        self.folder = folder
        self.etcd = None  # an external one, for the nodes that are made from now on
        self.ports = {}
        self.nodes = {}

    def new(self, name, files=None):
        self.ports.setdefault(name, find_free_port(PEER_PORT_OFFSET))
        home = self.folder / name
        duties = RoleFactories(
            manager=lambda context: ManagerServices(),
            leader=lambda context: [],
            agent=lambda context: FunctionComponent("idle", asyncio.Event().wait),
            leave=lambda: asyncio.sleep(0),
            external_etcd=self.etcd,
        )
        loopback = [HostInterface("lo", ("127.0.0.1",), loopback=True)]
        files = files or MembershipFiles(home / "data", home / "run")
        self.nodes[name] = SwarmNode(files, duties, Workers(), lambda: loopback)
        return self.nodes[name]

    def address(self, name):
        return f"127.0.0.1:{self.ports[name]}"

    def where(self, name):
        return {"ListenAddr": self.address(name), "AdvertiseAddr": "127.0.0.1"}

    async def init(self, name, files=None, **options):
        node = self.new(name, files)
        await node.init(InitRequest(**self.where(name), **options))
        return node

    async def force(self, name, **options):
        request = InitRequest(**self.where(name), ForceNewCluster=True, **options)
        await self.nodes[name].init(request)

    async def join(self, name, at, role="", *, token="", files=None):
        node = self.new(name, files)
        token = token or self.token(at, role)
        remotes = [self.address(at)]
        await node.join(JoinRequest(**self.where(name), RemoteAddrs=remotes, JoinToken=token))
        return node

    async def three(self, **options):
        """Return the first manager, a worker and a second manager."""
        first = await self.init("one", **options)
        worker = await self.join("worker", "one", "worker")
        return first, worker, await self.join("two", "one", "manager")

    async def restart(self, name, files=None):
        if name in self.nodes:
            await self.nodes[name].close()
        node = self.new(name, files)
        await node.start()
        return node

    def token(self, at, role):
        cluster = self.nodes[at].get_cluster()
        secret = cluster.manager_token_secret if role == "manager" else cluster.worker_token_secret
        return str(JoinToken(compute_ca_digest(cluster.ca_certificate.encode()), secret))

    async def rotate(self, node, wanted):
        """Do what `swarm ca --rotate` does, and wait until the store works with the new root."""
        stores = [
            member._member.manager.process
            for member in self.nodes.values()
            if member._member.manager
        ]
        cluster = node.get_cluster()
        old = {store.pid for store in stores}
        held = cluster.spec.CAConfig
        wanted = replace(
            wanted, ForceRotate=held.ForceRotate + 1, NodeCertExpiry=held.NodeCertExpiry
        )
        await node.update(
            replace(cluster.spec, CAConfig=wanted), cluster.version, SecretRotations()
        )
        assert node.get_cluster().next_ca_certificate
        await until(lambda: not node.get_cluster().next_ca_certificate)
        root = node.get_cluster().ca_certificate
        assert root != cluster.ca_certificate
        await until(
            lambda: {member._identity.keyring.roots for member in self.nodes.values()} == {root}
        )
        await until(lambda: not old & {store.pid for store in stores})  # each etcd starts again
        await write(node)
        # Join tokens are read from a manager's own replica, which lags behind the write.
        managers = [member for member in self.nodes.values() if member._member.manager]
        await until(
            lambda: all(manager.get_cluster().ca_certificate == root for manager in managers)
        )


async def write(node):
    """Store something new; a busy machine may need several tries for an election."""
    async with asyncio.timeout(60):
        while True:
            with suppress(NoQuorum):
                return await node.get_store().apply(Create(config(generate_id())))


def config(name, data=""):
    return Config(id=name, spec=ConfigSpec(Name=name, Data=data))


def leads(node):
    state = node.get_manager_states().get(node.node_id)
    return state is not None and state.is_leader


async def set_role(at, node_id, role):
    await update_node(
        at.get_store(), node_id, lambda n: replace(n, spec=replace(n.spec, Role=role))
    )


@asynccontextmanager
async def lab(folder):
    """In it nodes ask more often, so that tests take less time."""
    lab = Lab(folder)
    version = await process.read_version(process.find_programs()[0])
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(swarm_member, "POLL_INTERVAL_S", 0.3)
        patch.setattr(swarm_member, "ETCD_RESTART_JITTER_S", 0.5)
        patch.setattr(swarm_joining, "RETRY_DELAY_S", 0.1)
        patch.setattr(roles, "RECONCILE_INTERVAL_S", 0.3)
        patch.setattr(swarm_manager, "RETRY_DELAY_S", 0.1)
        # etcd waits for peers and clients that are gone.
        patch.setattr(process, "STOP_TIMEOUT_S", 0.5)
        patch.setattr(process, "read_version", AsyncMock(return_value=version))
        try:
            yield lab
        finally:
            await asyncio.gather(*(node.close() for node in lab.nodes.values()))
            await asyncio.sleep(0.1)  # the servers' ends of TLS connections close a moment later
