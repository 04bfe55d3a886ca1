"""This node's swarm lifecycle, as used by the API routers and daemon startup.

    inactive ---- init, join ---> active (worker or manager) ---- leave ---> inactive
       |                            ^
       +-- join, no manager yet --> pending        locked ---- unlock ---> active

`start` resumes from state.json and the keyring (membership/files.py), wherever the daemon was
killed. An unfinished join is retried with the same key, so the node id does not change. Error
messages match dockerd's.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from socket import socket

from msgspec.structs import replace

from sampan.errors import Internal, SampanError, Unavailable
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.swarm import ca
from sampan.swarm.control.cluster import Rotations, merge_specs
from sampan.swarm.control.nodes import ManagerState
from sampan.swarm.leader import ComponentSupervisor, Routine
from sampan.swarm.membership import defaults
from sampan.swarm.membership.addresses import Interface, NodeAddresses
from sampan.swarm.membership.authority import get_cluster
from sampan.swarm.membership.external_ca import ExternalSigner
from sampan.swarm.membership.files import NodeFiles
from sampan.swarm.membership.rotation import confirm, fetch_external_root, update_cluster
from sampan.swarm.model import Cluster
from sampan.swarm.node import records
from sampan.swarm.node.duties import Duties
from sampan.swarm.node.external_store import check_init
from sampan.swarm.node.identity import NodeIdentity
from sampan.swarm.node.join import announce_departure, obtain_certificate
from sampan.swarm.node.member import MemberRole
from sampan.swarm.node.refusals import (
    AlreadyInSwarm,
    CertificatesExpired,
    JoinGoesOn,
    Locked,
    LockedLeave,
    ManagerNotReady,
    NotInSwarm,
    NotLocked,
    NotManager,
    WorkerOnly,
    refuse_leaving,
)
from sampan.swarm.store.interface import Store, Update
from sampan.wire.swarm import SwarmSpec
from sampan.wire.swarm_views import InitRequest, JoinRequest, SwarmInfo

log = logging.getLogger(__name__)

WAIT_S = 20.0  # as dockerd waits for a join
ATTEMPTS = 5  # to reach a manager, before `join` says that none is there
PERIOD_S = 0.02


def _add_autolock(spec: SwarmSpec) -> SwarmSpec:
    return replace(spec, EncryptionConfig=replace(spec.EncryptionConfig, AutoLockManagers=True))


def merge_forced_settings(request: InitRequest, held: SwarmSpec) -> SwarmSpec:
    """Merge a forced `init`'s settings into the swarm's, retaining its root CA and autolock."""
    merged = merge_specs(request.Spec, held)
    authority = replace(
        held.CAConfig,
        NodeCertExpiry=merged.CAConfig.NodeCertExpiry,
        ExternalCAs=merged.CAConfig.ExternalCAs or held.CAConfig.ExternalCAs,
    )
    spec = replace(merged, CAConfig=authority, EncryptionConfig=held.EncryptionConfig)
    return _add_autolock(spec) if request.AutoLockManagers else spec


class SwarmNode:
    def __init__(
        self,
        files: NodeFiles,
        duties: Duties,
        workers: Workers,
        interfaces: Callable[[], Sequence[Interface]],
        *,
        advertise: str = "",
    ) -> None:
        """Create an inactive node.

        `interfaces` lists those through which other nodes could reach this one. `advertise` is the
        default advertise address.
        """
        self._advertise = advertise
        self._files = files
        self._duties = duties
        self._workers = workers
        self._interfaces = interfaces
        self._identity: NodeIdentity | None = None
        self._member: MemberRole | None = None
        self._crew = ComponentSupervisor()
        self._lock = asyncio.Lock()
        self._error: SampanError | None = None
        self._comes_until = 0.0  # deadline for waiting on a restarting manager
        self._signer = ExternalSigner(lambda: files.tls if self._identity is not None else None)

    async def start(self) -> None:
        """Resume the saved membership or join. Failures are logged and shown, never raised."""
        self._comes_until = asyncio.get_running_loop().time() + WAIT_S
        try:
            state = await self._workers.run(self._files.load_state)
            if state is None:
                return
            self._identity = NodeIdentity(self._files, self._workers, state)
            if state.join is not None:
                self._crew.start([Routine("join", partial(self._join, None))])
            elif await self._workers.run(lambda: self._files.is_locked):
                self._error = Locked()
            else:
                await self._resume("")
        except SampanError as error:
            log.error(fields("swarm not taken up", reason=error.message))
            self._error = error

    async def settle(self) -> None:
        """Wait until a manager that has just restarted can be used, at most WAIT_S."""
        await wait_until(
            lambda: not self._is_coming(), self._comes_until - asyncio.get_running_loop().time()
        )

    async def close(self) -> None:
        """Stop this node's components; its tasks' containers keep running."""
        await self._crew.stop()

    # --- joining and leaving

    async def init(self, request: InitRequest) -> str:
        """Create a swarm and return the node's id. Raises AlreadyInSwarm, InvalidArgument.

        With `ForceNewCluster`, an existing manager restarts as its swarm's only manager.
        """
        async with self._lock:
            if self._identity is not None and not request.ForceNewCluster:
                raise AlreadyInSwarm
            choice = defaults.choose_networks(
                request.DefaultAddrPool or (), request.SubnetSize, request.DataPathPort
            )
            where = await self._resolve_addresses(request)
            defaults.parse_availability(request.Availability)
            await check_init(self._duties.external, force_new_cluster=request.ForceNewCluster)
            if self._identity is not None:
                node_id = await self._force_new_cluster(where)
                cluster = self.cluster()
                if (spec := merge_forced_settings(request, cluster.spec)) != cluster.spec:
                    await self.update(spec, cluster.version, Rotations())
                return node_id
            spec = _add_autolock(request.Spec) if request.AutoLockManagers else request.Spec
            spec, root = await fetch_external_root(spec, self._signer)
            cluster = defaults.make_cluster(spec, choice)
            node_id = await self._begin(cluster, where, request.Availability)
            if root:
                await self._adopt(root)
            return node_id

    async def join(self, request: JoinRequest) -> None:
        """Join a swarm, waiting up to WAIT_S.

        Raises AlreadyInSwarm, InvalidArgument or a manager's error. On timeout, raises JoinGoesOn
        and continues in the background.
        """
        async with self._lock:
            if self._identity is not None:
                raise AlreadyInSwarm
            remotes = records.parse_remotes(request)
            where = await self._resolve_addresses(request, remotes[0])
            state = records.make_joiner(request, remotes, where)
            self._identity = NodeIdentity(self._files, self._workers, state)
            await self._identity.save(state)
            self._error = None
            self._crew.start([Routine("join", partial(self._join, ATTEMPTS))])
            await wait_until(lambda: self._error is not None or self.is_ready)
            if self._error is not None and self._member is None:
                failure = self._error
                await self._forget()
                raise failure
            if not self.is_ready:
                raise JoinGoesOn

    async def leave(self, *, force: bool) -> None:
        """Leave the swarm, and delete this node's tasks and membership files.

        Raises NotInSwarm, or Unavailable for a manager or locked node without `force`.
        """
        async with self._lock:
            if self._identity is None:
                raise NotInSwarm
            if not force and isinstance(self._error, Locked):
                raise LockedLeave
            manager = self._member.manager if self._member else None
            if not force and self._member is not None and self._member.role == "manager":
                raise refuse_leaving(manager.reachable() if manager else {})
            if manager is not None:
                with suppress(SampanError):
                    await manager.resign()
            await self._crew.stop()
            await announce_departure(self._identity)
            await self._forget()
            await self._duties.leave()
            log.info("left the swarm")

    async def unlock(self, key: str) -> None:
        """Decrypt the keyring and resume the membership. Raises NotLocked, WrongUnlockKey."""
        async with self._lock:
            if not isinstance(self._error, Locked):
                raise NotLocked
            await self._resume(key)
            self._error = None
            await wait_until(lambda: self.is_ready)

    # --- the cluster's settings

    async def update(self, spec: SwarmSpec, version: int, rotations: Rotations) -> None:
        """Store new swarm settings and start the requested rotations.

        Raises OutOfDate, InvalidArgument, NoQuorum or Unavailable.
        """
        store = self.store()
        new = await confirm(
            update_cluster(get_cluster(store), version, spec, rotations), self._signer
        )
        await store.apply(Update(new))

    def cluster(self) -> Cluster:
        return get_cluster(self.store())

    async def take_snapshot(self) -> None:
        """Take a snapshot of the store now, if this manager has an embedded etcd."""
        manager = self._member.manager if self._member else None
        if manager and manager.backups:
            await manager.backups.take()

    def store(self) -> Store:
        """Return the store. Raises Unavailable unless this node is a working manager."""
        if self._identity is None:
            raise NotManager
        if isinstance(self._error, Locked | CertificatesExpired):
            raise self._error
        if self._member is None or self._member.role != "manager":
            raise NotManager if self._member is None else WorkerOnly
        manager = self._member.manager
        if manager is None or manager.store is None or not manager.ready.is_set():
            raise ManagerNotReady
        return manager.store

    # --- status

    @property
    def node_id(self) -> str:
        """Return this node's id, or "" outside of a swarm."""
        return self._identity.state.node_id if self._identity else ""

    @property
    def is_ready(self) -> bool:
        """Return whether this is a worker, or a manager whose store can be used."""
        if self._member is None:
            return False
        manager = self._member.manager
        return self._member.role == "worker" or (manager is not None and manager.ready.is_set())

    def _is_coming(self) -> bool:
        """Return whether the node is a member that is still starting, without an error."""
        return self._member is not None and not (self.is_ready or self._member.error)

    def manager_states(self) -> Mapping[str, ManagerState]:
        """Return each manager's state by node id; empty if this node is not a manager."""
        manager = self._member.manager if self._member else None
        return manager.states() if manager else {}

    def is_leaderless(self) -> bool:
        """Return whether this is a manager that knows of no leader."""
        is_manager = self._member is not None and self._member.role == "manager"
        return is_manager and not any(state.leads for state in self.manager_states().values())

    def standing(self) -> SwarmInfo:
        """Return the swarm's part of /info, without the cluster."""
        if self._identity is None:
            return SwarmInfo()
        state = self._identity.state
        try:
            tables = self.store().tables
            error = ""
        except Unavailable as refusal:
            tables, error = None, refusal.message
        if self._member is not None:
            error = self._member.error or self._member.trouble
        if self._member is None and self._error is None:
            error = ""
        manager = self._member.manager if self._member else None
        warnings = list(manager.upkeep.warnings) if manager else []
        shown = records.view_standing(state, tables, self._get_local_state(), error)
        is_manager = tables is not None or (state.store_joined and self._is_coming())
        return replace(shown, ControlAvailable=is_manager, Warnings=warnings or None)

    def _get_local_state(self) -> str:
        if isinstance(self._error, Locked):
            return "locked"
        if self._error is not None or (self._member is not None and self._member.error):
            return "error"
        return "active" if self._member is not None else "pending"

    # --- steps

    async def _resolve_addresses(
        self, request: InitRequest | JoinRequest, remote: str = ""
    ) -> NodeAddresses:
        if not request.AdvertiseAddr:
            request = replace(request, AdvertiseAddr=self._advertise)
        return await self._workers.run(
            lambda: records.resolve_addresses(self._interfaces(), request, remote)
        )

    async def _begin(self, cluster: Cluster, where: NodeAddresses, availability: str) -> str:
        """Found the swarm with this node as its first manager, and return the node's id.

        Deletes the membership files on failure or cancellation.
        """
        state, keyring = records.make_founder(cluster, where, availability)
        listener = records.open_listener(where)
        try:
            identity = NodeIdentity(self._files, self._workers, state)
            await identity.keep(keyring)
            await identity.save(state)  # from here on, a restart resumes the init
            self._identity = identity
            self._error = None
            await self._run(listener)
        except BaseException:
            listener.close()
            await self._forget()
            raise
        return state.node_id

    async def _adopt(self, root: str) -> None:
        """Rotate a new swarm to an external CA's root; leave the swarm if that fails."""
        try:
            cluster = self.cluster()
            wanted = replace(cluster.spec.CAConfig, SigningCACert=root)
            await self.update(replace(cluster.spec, CAConfig=wanted), cluster.version, Rotations())
            await wait_until(lambda: not self.cluster().next_ca_certificate)
        except SampanError:
            await self._forget()
            await self._duties.leave()
            raise

    async def _force_new_cluster(self, where: NodeAddresses) -> str:
        """Restart this manager as the only one, with the data of its own etcd member."""
        identity = self._identity
        assert identity is not None
        if self._member is None or self._member.role != "manager" or identity.keyring is None:
            self.store()  # raises the specific reason
            raise NotManager
        await self._crew.stop()
        try:
            listener = records.open_listener(where)
        except Internal:
            self._member = MemberRole(identity, self._duties, self._workers)
            self._crew.start([self._member])  # at its previous address
            raise
        try:
            await identity.save(records.make_lone_manager(identity.state, where))
        except BaseException:
            listener.close()
            raise
        await self._run(listener, force_new_cluster=True)
        return identity.state.node_id

    async def _run(self, listener: socket | None, *, force_new_cluster: bool = False) -> None:
        """Start the member, and wait until a manager can be used. Raises Internal."""
        identity = self._identity
        assert identity is not None
        member = MemberRole(identity, self._duties, self._workers)
        member.listener = listener
        member.force_new_cluster = force_new_cluster
        self._member = member
        self._crew.start([member])
        await wait_until(lambda: self.is_ready or bool(member.error))
        if not self.is_ready:
            words = member.manager.process.last_words if member.manager else ""
            raise Internal(member.error or f"the swarm's store failed to start: {words}")

    async def _resume(self, unlock_key: str) -> None:
        """Load the keyring, write the TLS files and start the member.

        Raises WrongUnlockKey, DataLoss, CertificatesExpired, or Internal if the keyring is missing.
        """
        identity = self._identity
        assert identity is not None
        keyring = await self._workers.run(self._files.load_keyring, unlock_key)
        if keyring is None:
            raise Internal("the node's certificate is missing")
        if ca.read_expiry(keyring.certificate.encode()) < datetime.now(UTC):
            raise CertificatesExpired
        await self._workers.run(self._files.expose, keyring)
        identity.keyring = keyring
        self._member = MemberRole(identity, self._duties, self._workers)
        self._crew.start([self._member])

    async def _join(self, attempts: int | None) -> None:
        """Get a certificate and start the member; record and log the error on failure."""
        assert self._identity is not None
        try:
            issued = await obtain_certificate(self._identity, attempts)
        except SampanError as error:
            log.error(fields("not joined", reason=error.message))
            self._error = error
            return
        # Polls the join addresses first.
        member = MemberRole(self._identity, self._duties, self._workers)
        if issued.managers:
            await self._identity.save(replace(self._identity.state, managers=issued.managers))
        self._member = member
        self._crew.start([member])

    async def _forget(self) -> None:
        """Stop all swarm components, and delete this node's membership files."""
        await self._crew.stop()
        await self._workers.run(self._files.forget)
        self._identity = self._member = self._error = None


async def wait_until(condition: Callable[[], bool], limit_s: float | None = None) -> None:
    """Poll `condition` until it holds; return without an error after the timeout (default: 20 s)."""
    with suppress(TimeoutError):
        async with asyncio.timeout(WAIT_S if limit_s is None else limit_s):
            while not condition():  # noqa: ASYNC110 - made of several parts' states
                await asyncio.sleep(PERIOD_S)
