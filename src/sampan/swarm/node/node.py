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
from sampan.swarm.control.cluster import SecretRotations, merge_specs
from sampan.swarm.control.nodes import ManagerState
from sampan.swarm.leader import ComponentSupervisor, FunctionComponent
from sampan.swarm.membership import defaults
from sampan.swarm.membership.addresses import HostInterface, NodeAddresses
from sampan.swarm.membership.authority import get_cluster
from sampan.swarm.membership.external_ca import ExternalSigner
from sampan.swarm.membership.files import MembershipFiles
from sampan.swarm.membership.rotation import (
    fetch_external_root,
    update_cluster,
    verify_external_cas,
)
from sampan.swarm.model import Cluster
from sampan.swarm.node import records
from sampan.swarm.node.external_store import check_init
from sampan.swarm.node.identity import NodeIdentity
from sampan.swarm.node.join import announce_departure, obtain_certificate
from sampan.swarm.node.member import MemberRole
from sampan.swarm.node.membership_errors import (
    AlreadyInSwarm,
    CertificatesExpired,
    JoinStillPending,
    LeaveWhileLocked,
    ManagerNotReady,
    NodeIsWorker,
    NotInSwarm,
    NotLocked,
    NotManager,
    SwarmLocked,
    make_leave_error,
)
from sampan.swarm.node.role_factories import RoleFactories
from sampan.swarm.store.interface import Store, Update
from sampan.wire.swarm import SwarmSpec
from sampan.wire.swarm_views import InitRequest, JoinRequest, SwarmInfo

log = logging.getLogger(__name__)

WAIT_TIMEOUT_S = 20.0  # as dockerd waits for a join
JOIN_ATTEMPTS = 5  # to reach a manager, before `join` says that none is there
POLL_INTERVAL_S = 0.02


def _add_autolock(spec: SwarmSpec) -> SwarmSpec:
    return replace(spec, EncryptionConfig=replace(spec.EncryptionConfig, AutoLockManagers=True))


def merge_forced_settings(request: InitRequest, stored: SwarmSpec) -> SwarmSpec:
    """Merge a forced `init`'s settings into the swarm's.

    Of the CA settings, only the certificate expiry and the external CAs can change. Autolock can be
    enabled, but not disabled.
    """
    merged = merge_specs(request.Spec, stored)
    ca_config = replace(
        stored.CAConfig,
        NodeCertExpiry=merged.CAConfig.NodeCertExpiry,
        ExternalCAs=merged.CAConfig.ExternalCAs or stored.CAConfig.ExternalCAs,
    )
    spec = replace(merged, CAConfig=ca_config, EncryptionConfig=stored.EncryptionConfig)
    return _add_autolock(spec) if request.AutoLockManagers else spec


class SwarmNode:
    def __init__(
        self,
        files: MembershipFiles,
        factories: RoleFactories,
        workers: Workers,
        interfaces: Callable[[], Sequence[HostInterface]],
        *,
        advertise: str = "",
    ) -> None:
        """Create an inactive node.

        `interfaces` lists those through which other nodes could reach this one. `advertise` is the
        default advertise address.
        """
        self._advertise = advertise
        self._files = files
        self._factories = factories
        self._workers = workers
        self._interfaces = interfaces
        self._identity: NodeIdentity | None = None
        self._member: MemberRole | None = None
        self._supervisor = ComponentSupervisor()
        self._lock = asyncio.Lock()
        self._error: SampanError | None = None
        self._startup_deadline = 0.0  # deadline for waiting on a restarting manager
        self._signer = ExternalSigner(lambda: files.tls if self._identity is not None else None)

    async def start(self) -> None:
        """Resume the saved membership or join; a locked node waits for `unlock`.

        Does not wait for the components to become ready. A SampanError is logged and shown in
        `get_info`, not raised.
        """
        self._startup_deadline = asyncio.get_running_loop().time() + WAIT_TIMEOUT_S
        try:
            state = await self._workers.run(self._files.load_state)
            if state is None:
                return
            self._identity = NodeIdentity(self._files, self._workers, state)
            if state.join is not None:
                self._supervisor.start([FunctionComponent("join", partial(self._join, None))])
            elif await self._workers.run(lambda: self._files.is_locked):
                self._error = SwarmLocked()
            else:
                await self._resume("")
        except SampanError as error:
            log.error(fields("swarm not taken up", reason=error.message))
            self._error = error

    async def wait_for_manager(self) -> None:
        """Wait until a manager that has just restarted can be used, at most WAIT_TIMEOUT_S."""
        await wait_until(
            lambda: not self._is_starting(),
            self._startup_deadline - asyncio.get_running_loop().time(),
        )

    async def close(self) -> None:
        """Stop this node's components; its tasks' containers keep running."""
        await self._supervisor.stop()

    # --- joining and leaving

    async def init(self, request: InitRequest) -> str:
        """Create a swarm and return the node's id once the manager is usable.

        With `ForceNewCluster`, an existing manager restarts as its swarm's only manager, and the
        request's settings are merged into the swarm's. Raises AlreadyInSwarm, InvalidArgument, or
        Internal if the listener or the store fails to start.
        """
        async with self._lock:
            if self._identity is not None and not request.ForceNewCluster:
                raise AlreadyInSwarm
            network_options = defaults.parse_network_options(
                request.DefaultAddrPool or (), request.SubnetSize, request.DataPathPort
            )
            node_addresses = await self._resolve_addresses(request)
            defaults.parse_availability(request.Availability)
            await check_init(
                self._factories.external_etcd, force_new_cluster=request.ForceNewCluster
            )
            if self._identity is not None:
                node_id = await self._force_new_cluster(node_addresses)
                cluster = self.get_cluster()
                if (spec := merge_forced_settings(request, cluster.spec)) != cluster.spec:
                    await self.update(spec, cluster.version, SecretRotations())
                return node_id
            spec = _add_autolock(request.Spec) if request.AutoLockManagers else request.Spec
            spec, root = await fetch_external_root(spec, self._signer)
            cluster = defaults.make_cluster(spec, network_options)
            node_id = await self._create_swarm(cluster, node_addresses, request.Availability)
            if root:
                await self._rotate_to_external_root(root)
            return node_id

    async def join(self, request: JoinRequest) -> None:
        """Join a swarm, waiting up to WAIT_TIMEOUT_S.

        Raises AlreadyInSwarm, InvalidArgument or a manager's error; a failed join leaves the node
        inactive. On timeout, raises JoinStillPending and continues in the background.
        """
        async with self._lock:
            if self._identity is not None:
                raise AlreadyInSwarm
            remotes = records.parse_remotes(request)
            node_addresses = await self._resolve_addresses(request, remotes[0])
            state = records.make_join_state(request, remotes, node_addresses)
            self._identity = NodeIdentity(self._files, self._workers, state)
            await self._identity.save_state(state)
            self._error = None
            self._supervisor.start([FunctionComponent("join", partial(self._join, JOIN_ATTEMPTS))])
            await wait_until(lambda: self._error is not None or self.is_ready)
            if self._error is not None and self._member is None:
                failure = self._error
                await self._reset()
                raise failure
            if not self.is_ready:
                raise JoinStillPending

    async def leave(self, *, force: bool) -> None:
        """Leave the swarm, and delete this node's tasks and membership files.

        A manager first tries to resign, and the departure is announced to the managers. Raises
        NotInSwarm, or Unavailable for a manager or locked node without `force`.
        """
        async with self._lock:
            if self._identity is None:
                raise NotInSwarm
            if not force and isinstance(self._error, SwarmLocked):
                raise LeaveWhileLocked
            manager = self._member.manager if self._member else None
            if not force and self._member is not None and self._member.role == "manager":
                raise make_leave_error(manager.map_reachable() if manager else {})
            if manager is not None:
                with suppress(SampanError):
                    await manager.resign()
            await self._supervisor.stop()
            await announce_departure(self._identity)
            await self._reset()
            await self._factories.leave()
            log.info("left the swarm")

    async def unlock(self, key: str) -> None:
        """Decrypt the keyring, resume the membership and wait up to WAIT_TIMEOUT_S for it.

        Raises NotLocked, or the errors of `_resume`, such as WrongUnlockKey.
        """
        async with self._lock:
            if not isinstance(self._error, SwarmLocked):
                raise NotLocked
            await self._resume(key)
            self._error = None
            await wait_until(lambda: self.is_ready)

    # --- the cluster's settings

    async def update(self, spec: SwarmSpec, version: int, rotations: SecretRotations) -> None:
        """Store new swarm settings and start the requested rotations.

        Raises OutOfDate, InvalidArgument, NoQuorum or Unavailable.
        """
        store = self.get_store()
        new = await verify_external_cas(
            update_cluster(get_cluster(store), version, spec, rotations), self._signer
        )
        await store.apply(Update(new))

    def get_cluster(self) -> Cluster:
        """Return the cluster record. Raises Unavailable unless this is a working manager."""
        return get_cluster(self.get_store())

    async def take_snapshot(self) -> None:
        """Take a snapshot of the store now, if this manager has an embedded etcd."""
        manager = self._member.manager if self._member else None
        if manager and manager.backups:
            await manager.backups.take_snapshot()

    def get_store(self) -> Store:
        """Return the store. Raises Unavailable unless this node is a working manager."""
        if self._identity is None:
            raise NotManager
        if isinstance(self._error, SwarmLocked | CertificatesExpired):
            raise self._error
        if self._member is None or self._member.role != "manager":
            raise NotManager if self._member is None else NodeIsWorker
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

    def _is_starting(self) -> bool:
        """Return whether the node is a member that is still starting, without an error."""
        return self._member is not None and not (self.is_ready or self._member.error)

    def get_manager_states(self) -> Mapping[str, ManagerState]:
        """Return each manager's state by node id; empty if this node is not a manager."""
        manager = self._member.manager if self._member else None
        return manager.get_manager_states() if manager else {}

    def is_leaderless(self) -> bool:
        """Return whether this is a manager that knows of no leader."""
        is_manager = self._member is not None and self._member.role == "manager"
        return is_manager and not any(
            state.is_leader for state in self.get_manager_states().values()
        )

    def get_info(self) -> SwarmInfo:
        """Return the swarm's part of /info, without the cluster.

        Includes the node's error and a manager's maintenance warnings. `ControlAvailable` is also
        true for a manager that is still starting.
        """
        if self._identity is None:
            return SwarmInfo()
        state = self._identity.state
        try:
            tables = self.get_store().tables
            error = ""
        except Unavailable as failure:
            tables = None
            error = failure.message
        if self._member is not None:
            error = self._member.error or self._member.etcd_failure_reason
        if self._member is None and self._error is None:
            error = ""
        manager = self._member.manager if self._member else None
        warnings = list(manager.maintenance.warnings) if manager else []
        info = records.view_swarm_info(state, tables, self._get_local_state(), error)
        is_manager = tables is not None or (state.store_joined and self._is_starting())
        return replace(info, ControlAvailable=is_manager, Warnings=warnings or None)

    def _get_local_state(self) -> str:
        """Return a member's `LocalNodeState`: "locked", "error", "active" or "pending"."""
        if isinstance(self._error, SwarmLocked):
            return "locked"
        if self._error is not None or (self._member is not None and self._member.error):
            return "error"
        return "active" if self._member is not None else "pending"

    # --- steps

    async def _resolve_addresses(
        self, request: InitRequest | JoinRequest, remote: str = ""
    ) -> NodeAddresses:
        """Resolve the request's addresses; the daemon's advertise address is the default."""
        if not request.AdvertiseAddr:
            request = replace(request, AdvertiseAddr=self._advertise)
        return await self._workers.run(
            lambda: records.resolve_addresses(self._interfaces(), request, remote)
        )

    async def _create_swarm(
        self, cluster: Cluster, node_addresses: NodeAddresses, availability: str
    ) -> str:
        """Create the swarm with this node as its first manager, and return the node's id.

        Deletes the membership files on failure or cancellation.
        """
        state, keyring = records.make_init_state(cluster, node_addresses, availability)
        listener = records.open_listener(node_addresses)
        try:
            identity = NodeIdentity(self._files, self._workers, state)
            await identity.save_keyring(keyring)
            await identity.save_state(state)  # from here on, a restart resumes the init
            self._identity = identity
            self._error = None
            await self._start_member(listener)
        except BaseException:
            listener.close()
            await self._reset()
            raise
        return state.node_id

    async def _rotate_to_external_root(self, root: str) -> None:
        """Rotate a new swarm to an external CA's root, and wait up to WAIT_TIMEOUT_S for it.

        On a SampanError, leaves the swarm and raises the error.
        """
        try:
            cluster = self.get_cluster()
            ca_config = replace(cluster.spec.CAConfig, SigningCACert=root)
            await self.update(
                replace(cluster.spec, CAConfig=ca_config), cluster.version, SecretRotations()
            )
            await wait_until(lambda: not self.get_cluster().next_ca_certificate)
        except SampanError:
            await self._reset()
            await self._factories.leave()
            raise

    async def _force_new_cluster(self, node_addresses: NodeAddresses) -> str:
        """Restart this manager as the only one, with its own etcd data; return the node's id.

        Raises Unavailable if the node is not a manager. If the new address cannot be bound,
        restarts at the previous address and raises Internal.
        """
        identity = self._identity
        assert identity is not None
        if self._member is None or self._member.role != "manager" or identity.keyring is None:
            self.get_store()  # raises the specific reason
            raise NotManager
        await self._supervisor.stop()
        try:
            listener = records.open_listener(node_addresses)
        except Internal:
            self._member = MemberRole(identity, self._factories, self._workers)
            self._supervisor.start([self._member])  # at its previous address
            raise
        try:
            await identity.save_state(
                records.make_single_manager_state(identity.state, node_addresses)
            )
        except BaseException:
            listener.close()
            raise
        await self._start_member(listener, force_new_cluster=True)
        return identity.state.node_id

    async def _start_member(
        self, listener: socket | None, *, force_new_cluster: bool = False
    ) -> None:
        """Start the member and wait until it is ready. Raises Internal on failure or timeout."""
        identity = self._identity
        assert identity is not None
        member = MemberRole(identity, self._factories, self._workers)
        member.listener = listener
        member.force_new_cluster = force_new_cluster
        self._member = member
        self._supervisor.start([member])
        await wait_until(lambda: self.is_ready or bool(member.error))
        if not self.is_ready:
            output = member.manager.process.error_output if member.manager else ""
            raise Internal(member.error or f"the swarm's store failed to start: {output}")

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
        await self._workers.run(self._files.write_tls_files, keyring)
        identity.keyring = keyring
        self._member = MemberRole(identity, self._factories, self._workers)
        self._supervisor.start([self._member])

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
        member = MemberRole(self._identity, self._factories, self._workers)
        if issued.managers:
            await self._identity.save_state(replace(self._identity.state, managers=issued.managers))
        self._member = member
        self._supervisor.start([member])

    async def _reset(self) -> None:
        """Stop all swarm components, and delete this node's membership files."""
        await self._supervisor.stop()
        await self._workers.run(self._files.delete_all)
        self._identity = self._member = self._error = None


async def wait_until(condition: Callable[[], bool], timeout_s: float | None = None) -> None:
    """Poll `condition` until it holds; return without error after the timeout (default: 20 s)."""
    with suppress(TimeoutError):
        async with asyncio.timeout(WAIT_TIMEOUT_S if timeout_s is None else timeout_s):
            while not condition():  # noqa: ASYNC110 - made of several parts' states
                await asyncio.sleep(POLL_INTERVAL_S)
