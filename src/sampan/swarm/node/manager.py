"""Runs this node as a manager: etcd member, replica, peer server and leader components.

    etcd member   created (init), or joined through another manager, first without a vote
    store         opened as soon as etcd answers, which without a quorum takes until there is one
    server        listens once the replica is there
    leader        components of the one manager that leads

With `factories.external_etcd`, there is no member; see external_store.py. `ready` is
set once the store is usable. `run` can be cancelled or killed at any point: a joining manager saves
`store_joined` only once its member can vote, and every earlier step is idempotent.
"""

import asyncio
import logging
from collections.abc import Mapping
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path
from socket import socket

from msgspec.structs import replace

from sampan.errors import DataLoss, InvalidArgument, SampanError
from sampan.lib.concurrency.workers import Workers
from sampan.lib.go import gotime
from sampan.lib.log import fields
from sampan.swarm.allocator.subnets import make_ingress_network
from sampan.swarm.control.nodes import ManagerState
from sampan.swarm.etcd.backups import EtcdBackups, restore
from sampan.swarm.etcd.client import EtcdClient, EtcdRejected, EtcdUnavailable
from sampan.swarm.etcd.external import EmbeddedEtcdInUse, ExternalEtcdInUse
from sampan.swarm.etcd.members import EmbeddedEtcdMembers, EtcdMembership, LastManager
from sampan.swarm.etcd.process import EtcdProcess, find_programs
from sampan.swarm.etcd.quota import EtcdMaintenance
from sampan.swarm.etcd.silent_peers import DeadPeerMonitor
from sampan.swarm.leader import ComponentSupervisor, FunctionComponent, Leadership, SwarmComponent
from sampan.swarm.membership.addresses import split_address
from sampan.swarm.membership.authority import NodeCertificateAuthority, describe_issuer
from sampan.swarm.membership.defaults import make_node
from sampan.swarm.membership.documents import (
    JOIN,
    PROMOTION,
    ManagerJoinRequest,
    ManagerJoinResponse,
    PromotionRequest,
)
from sampan.swarm.membership.external_ca import ExternalSigner
from sampan.swarm.membership.reachability import ReachabilityMonitor
from sampan.swarm.membership.roles import RoleReconciler
from sampan.swarm.membership.rotation import RootRotation
from sampan.swarm.membership.routes import MembershipRoutes
from sampan.swarm.model import Cluster, Manager, Node
from sampan.swarm.node.external_store import ExternalStore
from sampan.swarm.node.identity import KeyringLock, NodeIdentity, make_member_settings
from sampan.swarm.node.role_factories import ManagerContext, RoleFactories
from sampan.swarm.peer.client import ManagerCaller
from sampan.swarm.peer.credentials import NodeCredentials
from sampan.swarm.peer.methods import PeerMethod, Reply, RequestBody
from sampan.swarm.peer.server import PeerServer
from sampan.swarm.releases.recovery import cancel_recovered_changes
from sampan.swarm.store.encryption import ObjectCipher
from sampan.swarm.store.etcd import EtcdStore
from sampan.swarm.store.interface import Create, ObjectMissing, Store, Update, update_node

log = logging.getLogger(__name__)


RETRY_DELAY_S = 0.3
# Polling intervals while etcd logs no leader change.
IDLE_POLL_INTERVAL_S = 1.0
SINGLE_MANAGER_POLL_INTERVAL_S = 10.0


class StoreMissing(DataLoss):
    def __init__(self, directory: Path) -> None:
        super().__init__(
            f"the data of the swarm's store is missing ({directory}): restore the directory, or "
            "restore the newest backup with `docker swarm init --force-new-cluster`, or, if "
            "there are other managers, leave the swarm and join again"
        )


class ManagerRole:
    def __init__(
        self,
        *,
        identity: NodeIdentity,
        credentials: NodeCredentials,
        caller: ManagerCaller,
        factories: RoleFactories,
        workers: Workers,
    ) -> None:
        self.ready = asyncio.Event()
        self.store: EtcdStore | None = None
        self.backups: EtcdBackups | None = None  # only with an embedded etcd
        self.process = EtcdProcess(make_member_settings(identity))
        self._identity = identity
        self._credentials = credentials
        self._caller = caller
        self._factories = factories
        self._workers = workers
        self._external = (
            ExternalStore(factories.external_etcd, identity.state)
            if factories.external_etcd
            else None
        )
        if self._external is not None:
            self._etcd = self._external.client
            self.maintenance = EtcdMaintenance(
                self._external.endpoint_clients, self._external.prefix
            )
        else:
            self._etcd = EtcdClient(
                [self.process.settings.endpoint], credentials.get_client_context
            )
            self.maintenance = EtcdMaintenance([self._etcd])
        self._members = EmbeddedEtcdMembers(self._etcd)
        self._membership: EtcdMembership = (
            self._external.election if self._external else self._members
        )
        self._leadership: Leadership | None = None
        self._reachability: ReachabilityMonitor | None = None

    async def run(self, listener: socket, *, force_new_cluster: bool = False) -> None:
        """Start etcd, the replica and the server; serve until cancelled. Closes `listener`.

        Sets `ready` once serving. After `init`, also stores the first cluster objects.
        `force_new_cluster` demotes all other managers.
        """
        async with AsyncExitStack() as stack:
            stack.callback(listener.close)
            stack.push_async_callback(self._etcd.close)
            for client in self._external.endpoint_clients if self._external else ():
                stack.push_async_callback(client.close)
            await self._start_member(stack, force_new_cluster=force_new_cluster)
            supervisor = ComponentSupervisor()
            stack.push_async_callback(supervisor.stop)
            # Start first: a full store can block the next steps.
            supervisor.start([self.maintenance])
            store = await self._open_store(stack)
            stack.callback(self._drop_store)
            members = None if self._external else self._members
            peer_url = self.process.settings.peer_url
            await create_first_objects(store, self._identity, members, peer_url)
            if force_new_cluster:
                await cancel_recovered_changes(store, gotime.now_ns())
                await become_only_manager(store, self._identity, self._members, peer_url)
            await self._serve(stack, store, listener)
            self.ready.set()
            await asyncio.get_running_loop().create_future()

    def get_manager_states(self) -> Mapping[str, ManagerState]:
        """Return each manager's state by node id; empty until this manager serves."""
        if self.store is None or self._leadership is None or self._reachability is None:
            return {}
        leader = self._leadership.leader_id
        reachable = self._reachability.map_reachable()
        return {
            node.id: ManagerState(
                is_leader=bool(leader) and node.manager.member_id == leader,
                is_reachable=reachable.get(node.id, True),
            )
            for node in self.store.tables.all(Node)
            if node.manager is not None
        }

    def map_reachable(self) -> Mapping[str, bool]:
        """Return whether each manager is reachable, by node id; nothing before serving begins."""
        return {} if self._reachability is None else self._reachability.map_reachable()

    async def resign(self) -> None:
        """Demote this node and remove its etcd member, if a quorum remains.

        Does nothing unless the store is open and lists this node as a manager. The last manager
        deletes the swarm from an external etcd, and still raises LastManager.

        Raises LastManager, LossOfQuorum, NoQuorum, EtcdUnavailable, OutOfDate.
        """
        store = self.store
        node = store.tables.find(Node, self._identity.state.node_id) if store else None
        if store is None or node is None or node.manager is None:
            return
        try:
            self._membership.check_removal(self.map_reachable(), node.id)
        except LastManager:
            if self._external is not None:
                await self._external.ownership.erase(self._identity.state.cluster_id)
            raise
        await store.apply(Update(_set_role(None, node)))
        await self._membership.remove(node.manager.member_id)

    def _drop_store(self) -> None:
        """Mark the manager as not ready, and clear `store`."""
        self.ready.clear()
        self.store = None

    @property
    def is_alone(self) -> bool:
        """Return whether the store is open and has no other current or joining manager."""
        nodes = self.store.tables.all(Node) if self.store else ()
        return sum(bool(node.manager) or node.role == "manager" for node in nodes) == 1

    async def _wait_for_leader_event(self) -> None:
        """Wait for a possible leader change, with a longer timeout on a single manager."""
        await self.process.wait_for_leader_event(
            SINGLE_MANAGER_POLL_INTERVAL_S if self.is_alone else IDLE_POLL_INTERVAL_S
        )

    def _is_store_unresponsive(self) -> bool:
        """Return whether leadership is being tracked and has no current status from etcd."""
        return self._leadership is not None and self._leadership.status is None

    async def _start_member(self, stack: AsyncExitStack, *, force_new_cluster: bool) -> None:
        """Start this manager's etcd, joining or restoring it if needed, or use the external one.

        Deletes store data left by an interrupted `init`. Raises StoreMissing, EtcdMissing, and
        EmbeddedEtcdInUse or ExternalEtcdInUse if the etcd settings contradict the saved state.
        """
        settings = self.process.settings
        if self._external is not None:
            if settings.has_been_member:
                raise EmbeddedEtcdInUse
            await self._start_external(stack, self._external)
            return
        if self._identity.state.external:
            raise ExternalEtcdInUse
        find_programs()
        if force_new_cluster and not settings.has_been_member:
            snapshot = await restore(self._identity.files.backups_dir, settings)
            log.warning(fields("store restored", snapshot=snapshot))
            force_new_cluster = False  # the restore already created a new cluster
        if self._identity.state.store_joined:
            keyring = self._identity.keyring
            is_initializing = keyring is not None and keyring.initial_cluster is not None
            if not settings.has_been_member and not is_initializing:
                raise StoreMissing(settings.data_dir)  # etcd would create an empty store
            if settings.has_been_member and is_initializing:
                # If killed during its first start, etcd waits forever for members that it had not
                # recorded. Nothing has used this store yet, so recreate it.
                await self._workers.run(self._identity.files.delete_store)
            await self._run_etcd(stack, force_new_cluster=force_new_cluster)
            return
        response = await self._join_store(settings.peer_url)
        initial = {**response.initial, settings.name: settings.peer_url}
        self.process.settings = replace(settings, initial_cluster=initial)
        await self._run_etcd(stack)
        await self._call_with_retries(PROMOTION, PromotionRequest(member_id=response.member_id))
        await self._identity.save_state(replace(self._identity.state, store_joined=True))

    async def _start_external(self, stack: AsyncExitStack, external: ExternalStore) -> None:
        """Join the store in an external etcd, save that state, and claim or verify the prefix.

        `stack` resigns from the election.
        """
        identity = self._identity
        if not identity.state.store_joined:
            await self._join_store("")
        await identity.save_state(replace(identity.state, store_joined=True, external=True))
        keyring = identity.keyring
        await external.ensure_ownership(
            is_initializing=keyring is not None and keyring.initial_cluster is not None
        )
        stack.push_async_callback(external.election.resign)

    async def _run_etcd(self, stack: AsyncExitStack, *, force_new_cluster: bool = False) -> None:
        """Start etcd in the background; `stack` stops it."""
        supervisor = ComponentSupervisor()
        supervisor.start(
            [
                FunctionComponent(
                    "etcd", partial(self.process.run, force_new_cluster=force_new_cluster)
                )
            ]
        )
        stack.push_async_callback(supervisor.stop)

    async def _join_store(self, peer_url: str) -> ManagerJoinResponse:
        """Request store membership until a manager responds; save the data keys and unlock key."""
        request = ManagerJoinRequest(
            addr=self._identity.state.advertise,
            peer_url=peer_url,
            fresh=not self.process.settings.has_been_member,
        )
        response = await self._call_with_retries(JOIN, request)
        keyring = self._identity.keyring
        assert keyring is not None
        await self._identity.save_keyring(
            replace(keyring, data_keys=response.data_keys, unlock_key=response.unlock_key)
        )
        return response

    async def _call_with_retries(
        self, method: PeerMethod[RequestBody, Reply], request: RequestBody
    ) -> Reply:
        """Retry a call to the managers until it succeeds, logging each failure.

        Only InvalidArgument is raised.
        """
        while True:
            try:
                return await self._caller.call(method, request)
            except InvalidArgument:
                raise  # mismatched etcd settings, which the user must see
            except SampanError as error:
                log.warning(fields("joining the store", path=method.path, reason=error.message))
                await asyncio.sleep(RETRY_DELAY_S)

    async def _open_store(self, stack: AsyncExitStack) -> EtcdStore:
        """Open and set `store`, retrying until etcd responds; `stack` closes it."""
        keyring = self._identity.keyring
        assert keyring is not None
        cipher = ObjectCipher(keyring.data_keys)
        node_id = self._identity.state.node_id
        while True:
            if self._external is not None:
                store = EtcdStore(
                    self._etcd, cipher, node_id, self._external.prefix, is_local_member=False
                )
            else:
                store = EtcdStore(
                    self._etcd, cipher, node_id, describe_outage=lambda: self.process.failure_reason
                )
            try:
                self.store = await stack.enter_async_context(store.opened())
                return self.store
            except (EtcdUnavailable, EtcdRejected) as error:
                log.debug(fields("store not there yet", reason=error.message))
                await asyncio.sleep(RETRY_DELAY_S)

    async def _serve(self, stack: AsyncExitStack, store: EtcdStore, listener: socket) -> None:
        """Start the manager's components and its server for other nodes; `stack` stops them.

        Those are leadership, reachability, autolock and the factory's services, and with an
        embedded etcd also backups and the dead-peer monitor. With several managers, restarts a
        single-member etcd with cluster timing.
        """
        identity = self._identity
        assert identity.keyring is not None
        node_id = identity.state.node_id
        context = ManagerContext(node_id, store, self._caller.client, self._is_store_unresponsive)
        services = self._factories.manager(context)
        authority = NodeCertificateAuthority(store, ExternalSigner(lambda: self._credentials.files))
        members = None if self._external else self._members
        membership = MembershipRoutes(
            store,
            authority,
            members,
            identity.keyring.data_keys,
            self.process.switch_to_cluster_timing,
        )
        server = PeerServer(self._credentials.get_server_context(), authority.authenticate)
        server.add_routes(
            [*membership.routes(), *services.routes, *self._factories.exchange_routes]
        )
        reachability = ReachabilityMonitor(store, self._caller.client, node_id)
        roles = RoleReconciler(store, self._membership, reachability, node_id)

        def make_leader_components() -> list[SwarmComponent]:
            return [roles, RootRotation(store), *self._factories.leader(context)]

        if not self.is_alone:  # the daemon may have died before saving the other managers
            self.process.switch_to_cluster_timing()
        self._reachability = reachability
        idle_wait = None if self._external else self._wait_for_leader_event
        self._leadership = Leadership(
            self._membership, make_leader_components, roles.transfer_leadership, idle_wait
        )
        supervisor = ComponentSupervisor()
        stack.push_async_callback(supervisor.stop)
        supervisor.start(
            [self._leadership, reachability, KeyringLock(store, identity), *services.components]
        )
        if self._external is None:
            own_port = split_address(self.process.settings.peer_listen)[1] or 0
            peer_monitor = DeadPeerMonitor(
                own_port, self._members.list, self._workers, lambda: self.is_alone
            )
            self.backups = EtcdBackups(self._etcd, identity.files.backups_dir, self._workers)
            supervisor.start([peer_monitor, self.backups])
        stack.push_async_callback(server.close)
        await server.listen(listener)


async def create_first_objects(
    store: Store, identity: NodeIdentity, members: EmbeddedEtcdMembers | None, peer_url: str
) -> None:
    """After `init`, store the cluster, this node and the ingress network.

    Idempotent. Then removes the pending cluster from the keyring. `members` is None with an
    external etcd.
    """
    assert identity.keyring is not None
    cluster = identity.keyring.initial_cluster
    if cluster is None:
        return
    if not store.tables.count(Cluster):
        node = make_node(identity.state.node_id, "manager", identity.state.availability)
        manager = Manager(addr=identity.state.advertise, member_id=identity.state.node_id)
        if members is not None:
            member_id = (await members.fetch_status()).member
            manager = replace(manager, member_id=member_id, peer_url=peer_url)
        node = replace(node, manager=manager, tls=describe_issuer(cluster))
        await store.apply(Create(cluster), Create(node), Create(make_ingress_network()))
    await identity.save_keyring(replace(identity.keyring, initial_cluster=None))


async def become_only_manager(
    store: Store, identity: NodeIdentity, members: EmbeddedEtcdMembers, peer_url: str
) -> None:
    """After `init --force-new-cluster`, store this node as manager and all others as workers.

    Also updates the etcd member's peer URL if it has changed.
    """
    state = identity.state
    status = await members.fetch_status()
    if any(member.peer_url != peer_url for member in await members.list()):
        await members.update_peer_url(status.member, peer_url)
    manager = Manager(addr=state.advertise, member_id=status.member, peer_url=peer_url)
    for node in store.tables.all(Node):
        with suppress(ObjectMissing):
            change = partial(_set_role, manager if node.id == state.node_id else None)
            await update_node(store, node.id, change)


def _set_role(manager: Manager | None, node: Node) -> Node:
    """Return the node as that manager, or as a worker if `manager` is None."""
    if manager is None and node.role != "manager" and node.manager is None:
        return node
    role = "worker" if manager is None else "manager"
    return replace(node, role=role, manager=manager, spec=replace(node.spec, Role=role))
