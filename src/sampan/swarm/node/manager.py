"""Runs this node as a manager: etcd member, replica, peer server and leader components.

    etcd member   founded (init), or joined through another manager, first without a vote
    store         opened as soon as etcd answers, which without a quorum takes until there is one
    server        listens once the replica is there
    leader        components of the one manager that leads

With an external etcd (`factories.external`), there is no member; see external_store.py. `ready` is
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
from sampan.lib.log import fields
from sampan.swarm.allocator.subnets import make_ingress_network
from sampan.swarm.control.nodes import ManagerState
from sampan.swarm.etcd.backups import Backups, restore
from sampan.swarm.etcd.client import EtcdClient, EtcdRefused, EtcdSilent
from sampan.swarm.etcd.external import ExternalStoreThere, OwnStoreThere
from sampan.swarm.etcd.members import EtcdMembership, LastManager, Members
from sampan.swarm.etcd.process import EtcdProcess, find_programs
from sampan.swarm.etcd.quota import EtcdMaintenance
from sampan.swarm.etcd.silent_peers import SilentPeers
from sampan.swarm.leader import ComponentSupervisor, Leadership, Routine, SwarmComponent
from sampan.swarm.membership.addresses import split_address
from sampan.swarm.membership.authority import Authority, describe_issuer
from sampan.swarm.membership.defaults import make_node
from sampan.swarm.membership.documents import JOIN, PROMOTION, ManagerJoin, ManagerJoined, Promotion
from sampan.swarm.membership.external_ca import ExternalSigner
from sampan.swarm.membership.reachability import Reachability
from sampan.swarm.membership.roles import Roles
from sampan.swarm.membership.rotation import RootRotation
from sampan.swarm.membership.routes import MembershipRoutes
from sampan.swarm.model import Cluster, Manager, Node
from sampan.swarm.node.duties import Duties, ManagerContext
from sampan.swarm.node.external_store import ExternalStore
from sampan.swarm.node.identity import KeyringLock, NodeIdentity, make_member_settings
from sampan.swarm.peer.client import ManagerCaller
from sampan.swarm.peer.credentials import NodeCredentials
from sampan.swarm.peer.methods import PeerMethod, Question, Reply
from sampan.swarm.peer.server import PeerServer
from sampan.swarm.store.encryption import ObjectCipher
from sampan.swarm.store.etcd import EtcdStore
from sampan.swarm.store.interface import Create, ObjectMissing, Store, Update, update_node

log = logging.getLogger(__name__)


AGAIN_S = 0.3
REST_S, LONE_REST_S = 1.0, 10.0  # polling intervals while etcd logs no leader change


class StoreMissing(DataLoss):
    def __init__(self, folder: Path) -> None:
        super().__init__(
            f"the data of the swarm's store is missing ({folder}): restore the directory, or "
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
        duties: Duties,
        workers: Workers,
    ) -> None:
        self.ready = asyncio.Event()
        self.store: EtcdStore | None = None
        self.backups: Backups | None = None  # only with an embedded etcd
        self.process = EtcdProcess(make_member_settings(identity))
        self._identity = identity
        self._credentials = credentials
        self._caller = caller
        self._duties = duties
        self._workers = workers
        self._outside = ExternalStore(duties.external, identity.state) if duties.external else None
        if self._outside is not None:
            self._etcd = self._outside.client
            self.upkeep = EtcdMaintenance(self._outside.members, self._outside.prefix)
        else:
            self._etcd = EtcdClient([self.process.settings.endpoint], credentials.client)
            self.upkeep = EtcdMaintenance([self._etcd])
        self._members = Members(self._etcd)
        self._roster: EtcdMembership = self._outside.election if self._outside else self._members
        self._leadership: Leadership | None = None
        self._reachability: Reachability | None = None

    async def run(self, listener: socket, *, force_new_cluster: bool = False) -> None:
        """Start etcd, the replica and the server; serve until cancelled. Closes `listener`.

        Sets `ready` once serving. After `init`, also stores the first cluster objects.
        `force_new_cluster` demotes all other managers.
        """
        async with AsyncExitStack() as stack:
            stack.callback(listener.close)
            stack.push_async_callback(self._etcd.close)
            for client in self._outside.members if self._outside else ():
                stack.push_async_callback(client.close)
            await self._start_member(stack, force_new_cluster=force_new_cluster)
            keeping = ComponentSupervisor()
            stack.push_async_callback(keeping.stop)
            keeping.start([self.upkeep])  # start first: a full store can block the next steps
            store = await self._open_store(stack)
            stack.callback(self._drop_store)
            members = None if self._outside else self._members
            peer_url = self.process.settings.peer_url
            await create_first_objects(store, self._identity, members, peer_url)
            if force_new_cluster:
                await become_only_manager(store, self._identity, self._members, peer_url)
            await self._serve(stack, store, listener)
            self.ready.set()
            await asyncio.get_running_loop().create_future()

    def states(self) -> Mapping[str, ManagerState]:
        """Return each manager's state by node id; empty until this manager serves."""
        if self.store is None or self._leadership is None or self._reachability is None:
            return {}
        leader = self._leadership.leader
        reachable = self._reachability.map_reachable()
        return {
            node.id: ManagerState(
                leads=bool(leader) and node.manager.member_id == leader,
                is_reachable=reachable.get(node.id, True),
            )
            for node in self.store.tables.all(Node)
            if node.manager is not None
        }

    def reachable(self) -> Mapping[str, bool]:
        """Return whether each manager is reachable, by node id; nothing before serving begins."""
        return {} if self._reachability is None else self._reachability.map_reachable()

    async def resign(self) -> None:
        """Demote this node and remove its etcd member, if a quorum remains.

        The last manager deletes the swarm from an external etcd, and still raises LastManager.

        Raises LastManager, LossOfQuorum, NoQuorum, EtcdSilent, OutOfDate.
        """
        store = self.store
        node = store.tables.find(Node, self._identity.state.node_id) if store else None
        if store is None or node is None or node.manager is None:
            return
        try:
            self._roster.check_removal(self.reachable(), node.id)
        except LastManager:
            if self._outside is not None:
                await self._outside.ownership.erase(self._identity.state.cluster_id)
            raise
        await store.apply(Update(_set_role(None, node)))
        await self._roster.remove(node.manager.member_id)

    def _drop_store(self) -> None:
        """Mark the manager as not ready, and clear `store`."""
        self.ready.clear()
        self.store = None

    @property
    def is_alone(self) -> bool:
        """Return whether the store is open and has no other current or joining manager."""
        nodes = self.store.tables.all(Node) if self.store else ()
        return sum(bool(node.manager) or node.role == "manager" for node in nodes) == 1

    async def _rest(self) -> None:
        """Wait for a possible leader change, with a longer timeout on a single manager."""
        await self.process.rest(LONE_REST_S if self.is_alone else REST_S)

    def _is_store_silent(self) -> bool:
        return self._leadership is not None and self._leadership.status is None

    async def _start_member(self, stack: AsyncExitStack, *, force_new_cluster: bool) -> None:
        """Start this manager's etcd, joining or restoring it if needed, or use the external one.

        Deletes store data left by an interrupted `init`. Raises StoreMissing, EtcdMissing, and
        OwnStoreThere or ExternalStoreThere if the etcd settings contradict the saved state.
        """
        settings = self.process.settings
        if self._outside is not None:
            if settings.has_been_member:
                raise OwnStoreThere
            await self._start_outside(stack, self._outside)
            return
        if self._identity.state.external:
            raise ExternalStoreThere
        find_programs()
        if force_new_cluster and not settings.has_been_member:
            taken = await restore(self._identity.files.backups, settings)
            log.warning(fields("store restored", snapshot=taken))
            force_new_cluster = False  # the restore already created a new cluster
        if self._identity.state.store_joined:
            keyring = self._identity.keyring
            founds = keyring is not None and keyring.founding is not None
            if not settings.has_been_member and not founds:
                raise StoreMissing(settings.data_dir)  # etcd would create an empty store
            if settings.has_been_member and founds:
                # If killed during its first start, etcd waits forever for members that it had not
                # recorded. Nothing has used this store yet, so recreate it.
                await self._workers.run(self._identity.files.forget_store)
            await self._run_etcd(stack, force_new_cluster=force_new_cluster)
            return
        answer = await self._join_store(settings.peer_url)
        initial = {**answer.initial, settings.name: settings.peer_url}
        self.process.settings = replace(settings, initial=initial)
        await self._run_etcd(stack)
        await self._ask_until_done(PROMOTION, Promotion(member_id=answer.member_id))
        await self._identity.save(replace(self._identity.state, store_joined=True))

    async def _start_outside(self, stack: AsyncExitStack, outside: ExternalStore) -> None:
        """Join the swarm's store in an external etcd; resign from its election at the end."""
        identity = self._identity
        if not identity.state.store_joined:
            await self._join_store("")
        await identity.save(replace(identity.state, store_joined=True, external=True))
        keyring = identity.keyring
        await outside.settle(founds=keyring is not None and keyring.founding is not None)
        stack.push_async_callback(outside.election.resign)

    async def _run_etcd(self, stack: AsyncExitStack, *, force_new_cluster: bool = False) -> None:
        """Start etcd in the background; `stack` stops it."""
        crew = ComponentSupervisor()
        crew.start(
            [Routine("etcd", partial(self.process.run, force_new_cluster=force_new_cluster))]
        )
        stack.push_async_callback(crew.stop)

    async def _join_store(self, peer_url: str) -> ManagerJoined:
        """Request store membership from the managers, and save the data keys that they send."""
        wanted = ManagerJoin(
            addr=self._identity.state.advertise,
            peer_url=peer_url,
            fresh=not self.process.settings.has_been_member,
        )
        answer = await self._ask_until_done(JOIN, wanted)
        keyring = self._identity.keyring
        assert keyring is not None
        await self._identity.keep(
            replace(keyring, data_keys=answer.data_keys, unlock_key=answer.unlock_key)
        )
        return answer

    async def _ask_until_done(
        self, method: PeerMethod[Question, Reply], question: Question
    ) -> Reply:
        """Retry a call to the managers until it succeeds. Raises InvalidArgument."""
        while True:
            try:
                return await self._caller.ask(method, question)
            except InvalidArgument:
                raise  # mismatched etcd settings, which the user must see
            except SampanError as error:
                log.warning(fields("joining the store", path=method.path, reason=error.message))
                await asyncio.sleep(AGAIN_S)

    async def _open_store(self, stack: AsyncExitStack) -> EtcdStore:
        """Open and set `store`, retrying until etcd responds; `stack` closes it."""
        keyring = self._identity.keyring
        assert keyring is not None
        sealer = ObjectCipher(keyring.data_keys)
        node_id = self._identity.state.node_id
        while True:
            if self._outside is not None:
                store = EtcdStore(
                    self._etcd, sealer, node_id, self._outside.prefix, own_member=False
                )
            else:
                store = EtcdStore(self._etcd, sealer, node_id, trouble=lambda: self.process.trouble)
            try:
                self.store = await stack.enter_async_context(store.opened())
                return self.store
            except (EtcdSilent, EtcdRefused) as error:
                log.debug(fields("store not there yet", reason=error.message))
                await asyncio.sleep(AGAIN_S)

    async def _serve(self, stack: AsyncExitStack, store: EtcdStore, listener: socket) -> None:
        """Start the manager's components and its server for other nodes; `stack` stops them."""
        identity = self._identity
        assert identity.keyring is not None
        node_id = identity.state.node_id
        context = ManagerContext(node_id, store, self._caller.client, self._is_store_silent)
        side = self._duties.manager(context)
        authority = Authority(store, ExternalSigner(lambda: self._credentials.files))
        members = None if self._outside else self._members
        membership = MembershipRoutes(
            store, authority, members, identity.keyring.data_keys, self.process.quicken
        )
        server = PeerServer(self._credentials.server(), authority.admit)
        server.add([*membership.routes(), *side.routes, *self._duties.exchange])
        reachability = Reachability(store, self._caller.client, node_id)
        roles = Roles(store, self._roster, reachability, node_id)

        def make_leader_components() -> list[SwarmComponent]:
            return [roles, RootRotation(store), *self._duties.leader(context)]

        if not self.is_alone:  # the daemon may have died before saving the other managers
            self.process.quicken()
        self._reachability = reachability
        rest = None if self._outside else self._rest
        self._leadership = Leadership(self._roster, make_leader_components, roles.hand_over, rest)
        crew = ComponentSupervisor()
        stack.push_async_callback(crew.stop)
        crew.start([self._leadership, reachability, KeyringLock(store, identity), *side.components])
        if self._outside is None:
            own_port = split_address(self.process.settings.peer_listen)[1] or 0
            silence = SilentPeers(
                own_port, self._members.list, self._workers, lambda: self.is_alone
            )
            self.backups = Backups(self._etcd, identity.files.backups, self._workers)
            crew.start([silence, self.backups])
        stack.push_async_callback(server.close)
        await server.listen(listener)


async def create_first_objects(
    store: Store, identity: NodeIdentity, members: Members | None, peer_url: str
) -> None:
    """After `init`, store the cluster, this node and the ingress network.

    Idempotent. Then removes the pending cluster from the keyring. `members` is None with an
    external etcd.
    """
    assert identity.keyring is not None
    cluster = identity.keyring.founding
    if cluster is None:
        return
    if not store.tables.count(Cluster):
        node = make_node(identity.state.node_id, "manager", identity.state.availability)
        manager = Manager(addr=identity.state.advertise, member_id=identity.state.node_id)
        if members is not None:
            member_id = (await members.status()).member
            manager = replace(manager, member_id=member_id, peer_url=peer_url)
        node = replace(node, manager=manager, tls=describe_issuer(cluster))
        await store.apply(Create(cluster), Create(node), Create(make_ingress_network()))
    await identity.keep(replace(identity.keyring, founding=None))


async def become_only_manager(
    store: Store, identity: NodeIdentity, members: Members, peer_url: str
) -> None:
    """After `init --force-new-cluster`, store this node as manager and all others as workers."""
    own = identity.state
    status = await members.status()
    if any(member.peer_url != peer_url for member in await members.list()):
        await members.relocate(status.member, peer_url)
    manager = Manager(addr=own.advertise, member_id=status.member, peer_url=peer_url)
    for node in store.tables.all(Node):
        with suppress(ObjectMissing):
            change = partial(_set_role, manager if node.id == own.node_id else None)
            await update_node(store, node.id, change)


def _set_role(manager: Manager | None, node: Node) -> Node:
    """Return the node as that manager, or as a worker if `manager` is None."""
    if manager is None and node.role != "manager" and node.manager is None:
        return node
    role = "worker" if manager is None else "manager"
    return replace(node, role=role, manager=manager, spec=replace(node.spec, Role=role))
