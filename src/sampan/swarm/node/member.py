"""Runs this node as a swarm member once it has a certificate.

Every two seconds, it polls a manager for its role, the roots and the managers. It renews its
certificate after a role change, after a root rotation, and at 50% to 80% of the lifetime. A role
change then starts or stops the manager. An old root is dropped when the managers drop it.

The certificate determines the role, including after a crash during a change. The agent always runs.
Nothing changes while no manager is reachable.
"""

import asyncio
import logging
from datetime import UTC, datetime
from random import SystemRandom
from socket import socket

from msgspec.structs import replace

from sampan.errors import SampanError, Unauthenticated, Unavailable
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.swarm import ca
from sampan.swarm.leader import ComponentSupervisor, FunctionComponent
from sampan.swarm.membership.addresses import join_address, split_address
from sampan.swarm.membership.documents import (
    CERTIFICATE,
    MEMBERSHIP,
    CertificateRequest,
    MembershipState,
)
from sampan.swarm.membership.files import Keyring
from sampan.swarm.model import Node
from sampan.swarm.node.exchange import ExchangeServer
from sampan.swarm.node.identity import NodeIdentity, get_store_addresses
from sampan.swarm.node.manager import ManagerRole
from sampan.swarm.node.role_factories import AgentContext, RoleFactories
from sampan.swarm.peer.client import KnownManagers, ManagerCaller, PeerClient
from sampan.swarm.peer.credentials import NodeCredentials
from sampan.swarm.peer.server import bind_listener

log = logging.getLogger(__name__)

RNG = SystemRandom()
POLL_INTERVAL_S = 2.0
ETCD_RESTART_JITTER_S = 8.0  # managers restart their members at a random time within this
LOOPBACK_BY_WILDCARD = {"0.0.0.0": "127.0.0.1", "::": "::1"}


class MemberRole:
    """Runs the agent and, by role, the manager.

    `docker info` shows `error`; "" if there is none.
    """

    def __init__(self, identity: NodeIdentity, factories: RoleFactories, workers: Workers) -> None:
        self.error = ""
        self.manager: ManagerRole | None = None
        self.listener: socket | None = None  # bound beforehand, for the first start as a manager
        self.force_new_cluster = False
        self._identity = identity
        self._factories = factories
        self._workers = workers
        self._credentials = NodeCredentials(identity.files.tls)
        self._client = PeerClient(self._credentials.get_client_context)
        self._caller = ManagerCaller(self._client, KnownManagers(self._list_managers()))
        self._membership_caller = ManagerCaller(
            self._client, KnownManagers(self._list_managers_to_poll())
        )
        self._agent_supervisor = ComponentSupervisor()
        self._manager_supervisor = ComponentSupervisor()
        self._exchange_supervisor = ComponentSupervisor()
        self._renew_at = self._choose_renewal_time()
        self._synced_revision = 0  # the store revision at a single manager's last poll

    @property
    def _keyring(self) -> Keyring:
        assert self._identity.keyring is not None
        return self._identity.keyring

    @property
    def role(self) -> str:
        return ca.read_identity(self._keyring.certificate.encode()).role

    @property
    def etcd_failure_reason(self) -> str:
        """Return why the local etcd member is not running, or "". It may still recover."""
        return self.manager.process.failure_reason if self.manager is not None else ""

    async def run(self) -> None:
        """Start this node's parts and follow changes of its membership, until cancelled.

        A worker first deletes any leftover etcd data and snapshots.
        """
        try:
            if self.role == "manager":
                self._manager_supervisor.start([FunctionComponent("manager", self._run_manager)])
            else:
                await self._workers.run(self._identity.files.delete_store)
                self._start_exchange()
            self._agent_supervisor.start([self._factories.agent(self._make_agent_context())])
            while True:
                await asyncio.sleep(POLL_INTERVAL_S * RNG.uniform(0.8, 1.2))
                await self._poll_membership()
        finally:
            await self._agent_supervisor.stop()
            await self._exchange_supervisor.stop()
            await self._manager_supervisor.stop()
            await self._client.aclose()

    def _start_exchange(self) -> None:
        """Start the server by which this worker exchanges data directly with other nodes."""
        self._exchange_supervisor.start(
            [ExchangeServer(self._identity, self._credentials, self._factories.exchange_routes)]
        )

    def _make_agent_context(self) -> AgentContext:
        state = self._identity.state
        return AgentContext(
            node_id=state.node_id,
            caller=self._caller,
            directory=self._identity.files.worker_dir,
            address=split_address(state.advertise)[0],
            data_path_addr=state.data_path,
            exchange_addr=get_store_addresses(state)[1],
        )

    async def _run_manager(self) -> None:
        """Run the manager, recording a failure in `error` before re-raising it.

        Consumes `listener` and `force_new_cluster`, so a restart uses neither.
        """
        self.manager = manager = ManagerRole(
            identity=self._identity,
            credentials=self._credentials,
            caller=self._caller,
            factories=self._factories,
            workers=self._workers,
        )
        state = self._identity.state
        force_new_cluster, self.force_new_cluster = self.force_new_cluster, False
        listener, self.listener = self.listener, None
        try:
            listener = listener or bind_listener(state.listen_host, state.listen_port)
            await manager.run(listener, force_new_cluster=force_new_cluster)
        except (SampanError, OSError) as error:
            self.error = error.message if isinstance(error, SampanError) else str(error)
            raise

    def _list_managers(self) -> list[str]:
        return list(self._identity.state.managers.values())

    def _list_managers_to_poll(self) -> list[str]:
        """Return the other managers' addresses, or the local address if there is no other."""
        state = self._identity.state
        host = LOOPBACK_BY_WILDCARD.get(state.listen_host, state.listen_host)
        local_address = join_address(host, state.listen_port)
        # The saved list may name only previous managers, who can't report their own demotion.
        stored = self._read_stored_managers()
        if list(stored) == [state.node_id]:
            return [local_address]
        managers = [*state.managers.items(), *stored.items()]
        return [addr for node_id, addr in managers if node_id != state.node_id] or [local_address]

    def _read_stored_managers(self) -> dict[str, str]:
        """Return the managers' addresses by node id, if this node has a replica of the store."""
        store = self.manager.store if self.manager else None
        nodes = store.tables.all(Node) if store else ()
        return {node.id: node.manager.addr for node in nodes if node.manager}

    async def _poll_membership(self) -> None:
        """Fetch and apply this node's membership; a success clears `error`.

        Unauthenticated is recorded in `error`; other failures are only logged. A single manager
        skips the poll while its store is unchanged and no renewal is due.
        """
        store = self.manager.store if self.manager and self.manager.is_alone else None
        revision = store.tables.revision if store else 0
        if revision and revision == self._synced_revision and datetime.now(UTC) < self._renew_at:
            return  # it would poll itself, and nothing has changed
        self._membership_caller.managers.replace(self._list_managers_to_poll())
        try:
            membership = await self._membership_caller.call(MEMBERSHIP, None)
            await self._apply_membership(membership)
            self.error = ""
            self._synced_revision = revision
        except Unauthenticated as error:
            self.error = error.message
        except Unavailable as error:
            log.debug(fields("no news of the swarm", reason=error.message))
        except (SampanError, OSError) as error:
            log.warning(fields("swarm membership not kept up", reason=error))

    async def _apply_membership(self, membership: MembershipState) -> None:
        """Adopt the current managers, root CAs and role, renewing the certificate if needed.

        A manager restarts etcd when a root is dropped. After a renewal, calls a manager again so
        that it sees the new certificate.
        """
        identity = self._identity
        if membership.managers and membership.managers != identity.state.managers:
            await identity.save_state(replace(identity.state, managers=membership.managers))
        self._caller.managers.replace(self._list_managers())
        self._membership_caller.managers.replace(self._list_managers_to_poll())
        keyring = self._keyring
        if membership.roots != keyring.roots:
            await identity.save_keyring(replace(keyring, roots=membership.roots))
            self._credentials.refresh()
            if self.manager is not None and has_lost_root(keyring.roots, membership.roots):
                await self._restart_etcd()
        old_role = self.role
        if old_role != membership.role or self._must_renew(membership):
            await self._renew_certificate()
            if old_role != self.role:
                await self._change_role()
            # A rotation waits to see the new certificate.
            await self._membership_caller.call(MEMBERSHIP, None)

    def _must_renew(self, membership: MembershipState) -> bool:
        """Return whether this node's certificate is from an old root CA or due for renewal."""
        keyring = self._keyring
        by_old_root = membership.issuer != _find_issuer_key(keyring.roots, keyring.certificate)
        return by_old_root or datetime.now(UTC) >= self._renew_at

    async def _renew_certificate(self) -> None:
        """Get and store a certificate for a new key, reload TLS, and schedule the next renewal.

        The certificate is backdated; the keyring also gets the returned roots and the renewal time.
        """
        keyring = self._keyring
        state = self._identity.state
        key = ca.generate_key().decode()
        csr = ca.make_csr(key.encode()).decode()
        address = split_address(state.advertise)[0]
        request = CertificateRequest(csr=csr, address=address, backdated=True)
        issued = await self._membership_caller.call(CERTIFICATE, request)
        keyring = replace(keyring, renewed_s=int(datetime.now(UTC).timestamp()))
        await self._identity.save_keyring(
            replace(keyring, certificate=issued.certificate, key=key, roots=issued.roots)
        )
        self._credentials.refresh()
        self._renew_at = self._choose_renewal_time()
        log.info(fields("certificate renewed", node=issued.node_id, role=issued.role))

    async def _change_role(self) -> None:
        """Start the manager after a promotion; after a demotion stop it and erase its store.

        A demotion also drops the data keys and unlock key. The exchange server runs only on a
        worker.
        """
        identity = self._identity
        if self.role == "manager":
            await self._exchange_supervisor.stop()  # the store takes its port
            self._manager_supervisor.start([FunctionComponent("manager", self._run_manager)])
            return
        await self._manager_supervisor.stop()
        self.manager = None
        await self._workers.run(identity.files.delete_store)
        await identity.save_state(
            replace(identity.state, store_joined=False, is_bootstrapped=False, external=False)
        )
        await identity.save_keyring(replace(self._keyring, data_keys=(), unlock_key=""))
        self._start_exchange()

    async def _restart_etcd(self) -> None:
        """Restart etcd, which reads the roots only at its start.

        With several managers, first waits a random time up to `ETCD_RESTART_JITTER_S`.
        """
        if len(self._identity.state.managers) > 1:
            await asyncio.sleep(RNG.uniform(0, ETCD_RESTART_JITTER_S))
        if self.manager is not None:
            self.manager.process.restart()

    def _choose_renewal_time(self) -> datetime:
        """Choose the time at which this node's certificate is to be renewed."""
        return ca.choose_renewal_time(
            self._keyring.certificate.encode(), RNG, self._keyring.renewed_s
        )


def _find_issuer_key(roots: str, certificate: str) -> str:
    """Return the public key of the trusted root that signed the certificate, or ""."""
    for root in split_roots(roots):
        if ca.is_signed_by(certificate.encode(), root.encode()):
            return ca.describe_root(root.encode())[1]
    return ""


def has_lost_root(before: str, after: str) -> bool:
    """Return whether a root of `before` is missing in `after`, as when a rotation has ended.

    An etcd that still trusts the old root alone would refuse the other managers permanently.
    """
    return not set(split_roots(before)) <= set(split_roots(after))


PEM_FOOTER = "-----END CERTIFICATE-----\n"


def split_roots(roots: str) -> list[str]:
    """Split a PEM bundle into its certificates."""
    return [part + PEM_FOOTER for part in roots.split(PEM_FOOTER) if part.strip()]
