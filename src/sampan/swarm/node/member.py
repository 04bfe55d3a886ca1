"""This node as a member of a swarm, from its certificate on.

Every two seconds it asks a manager what it should be and know (its role, the roots, the managers),
and makes itself that:

    role changed          new certificate; then start or stop the manager part
    root is rotated       new certificate from the next root; drop the old root when told so
    half to 80 % of life  new certificate

What the certificate says is the role: after a crash in the middle of a change the next start goes
on from there. The agent runs all the time; with no manager in reach nothing changes.
"""

import asyncio
import logging
from datetime import UTC, datetime
from random import SystemRandom
from socket import socket

from msgspec.structs import replace

from sampan.errors import SampanError, Unauthenticated, Unavailable
from sampan.lib.log import fields
from sampan.lib.workers import Workers
from sampan.swarm import ca
from sampan.swarm.leader import Crew, Routine
from sampan.swarm.membership.addresses import joined, split
from sampan.swarm.membership.documents import (
    CERTIFICATE,
    MEMBERSHIP,
    CertificateRequest,
    Membership,
)
from sampan.swarm.membership.files import Keyring
from sampan.swarm.node.duties import AgentContext, Duties
from sampan.swarm.node.exchange import Exchange
from sampan.swarm.node.identity import NodeIdentity, store_addresses
from sampan.swarm.node.manager import ManagerRole
from sampan.swarm.peer.client import ManagerCaller, Managers, PeerClient
from sampan.swarm.peer.credentials import Credentials
from sampan.swarm.peer.server import bound

log = logging.getLogger(__name__)

CHANCE = SystemRandom()
PERIOD_S = 2.0
ETCD_RESTART_S = 8.0  # managers restart their members at different moments within this
LOOPBACK = {"0.0.0.0": "127.0.0.1", "::": "::1"}


class MemberRole:
    """`error` is what `docker info` shows; "" when all is well."""

    def __init__(self, identity: NodeIdentity, duties: Duties, workers: Workers) -> None:
        self.error = ""
        self.manager: ManagerRole | None = None
        self.listener: socket | None = None  # bound beforehand, for the first start as a manager
        self.force_new_cluster = False
        self._identity = identity
        self._duties = duties
        self._workers = workers
        self._credentials = Credentials(identity.files.tls)
        self._client = PeerClient(self._credentials.client)
        self._caller = ManagerCaller(self._client, Managers(self._known()))
        self._asked = ManagerCaller(self._client, Managers(self._to_ask()))
        self._agent, self._managing, self._exchange = Crew(), Crew(), Crew()
        self._renew_at = self._renewal()

    @property
    def _keyring(self) -> Keyring:
        assert self._identity.keyring is not None
        return self._identity.keyring

    @property
    def role(self) -> str:
        return ca.identity_of(self._keyring.certificate.encode()).role

    @property
    def trouble(self) -> str:
        """Why the own part of the store doesn't run; it may come back by itself."""
        return self.manager.process.trouble if self.manager is not None else ""

    async def run(self) -> None:
        """Until cancelled."""
        try:
            if self.role == "manager":
                self._managing.start([Routine("manager", self._manage)])
            else:
                await self._workers.run(self._identity.files.forget_store)
                self._open_exchange()
            self._agent.start([self._duties.agent(self._agent_context())])
            while True:
                await asyncio.sleep(PERIOD_S * CHANCE.uniform(0.8, 1.2))
                await self._keep_up()
        finally:
            await self._agent.stop()
            await self._exchange.stop()
            await self._managing.stop()
            await self._client.aclose()

    def _open_exchange(self) -> None:
        self._exchange.start([Exchange(self._identity, self._credentials, self._duties.exchange)])

    def _agent_context(self) -> AgentContext:
        state = self._identity.state
        return AgentContext(
            node_id=state.node_id,
            caller=self._caller,
            folder=self._identity.files.worker,
            address=split(state.advertise)[0],
            data_path_addr=state.data_path,
            exchange_addr=store_addresses(state)[1],
        )

    async def _manage(self) -> None:
        """Run the manager part; after a failure it is started anew, without listener and force."""
        self.manager = manager = ManagerRole(
            identity=self._identity,
            credentials=self._credentials,
            caller=self._caller,
            duties=self._duties,
            workers=self._workers,
        )
        state = self._identity.state
        forced, self.force_new_cluster = self.force_new_cluster, False
        listener, self.listener = self.listener, None
        try:
            listener = listener or bound(state.listen_host, state.listen_port)
            await manager.run(listener, force_new_cluster=forced)
        except (SampanError, OSError) as error:
            self.error = error.message if isinstance(error, SampanError) else str(error)
            raise

    def _known(self) -> list[str]:
        return list(self._identity.state.managers.values())

    def _to_ask(self) -> list[str]:
        """Other managers; the own one only where there's no other."""
        state = self._identity.state
        others = [addr for name, addr in state.managers.items() if name != state.node_id]
        host = LOOPBACK.get(state.listen_host, state.listen_host)
        return others or [joined(host, state.listen_port)]

    async def _keep_up(self) -> None:
        try:
            membership = await self._asked.ask(MEMBERSHIP, None)
            await self._follow(membership)
            self.error = ""
        except Unauthenticated as error:
            self.error = error.message
        except Unavailable as error:
            log.debug(fields("no news of the swarm", reason=error.message))
        except (SampanError, OSError) as error:
            log.warning(fields("swarm membership not kept up", reason=error))

    async def _follow(self, membership: Membership) -> None:
        identity = self._identity
        if membership.managers and membership.managers != identity.state.managers:
            await identity.save(replace(identity.state, managers=membership.managers))
            self._caller.managers.replace(self._known())
            self._asked.managers.replace(self._to_ask())
        keyring = self._keyring
        if membership.roots != keyring.roots:
            await identity.keep(replace(keyring, roots=membership.roots))
            self._credentials.refresh()
            if self.manager is not None and loses_root(keyring.roots, membership.roots):
                await self._restart_etcd()
        before = self.role
        if before != membership.role or self._must_renew(membership):
            await self._renew()
        if before != self.role:
            await self._change_role()

    def _must_renew(self, membership: Membership) -> bool:
        keyring = self._keyring
        by_old_root = membership.issuer != _issuer(keyring.roots, keyring.certificate)
        return by_old_root or datetime.now(UTC) >= self._renew_at

    async def _renew(self) -> None:
        keyring, state = self._keyring, self._identity.state
        key = ca.new_key().decode()
        csr, address = ca.request(key.encode()).decode(), split(state.advertise)[0]
        issued = await self._asked.ask(CERTIFICATE, CertificateRequest(csr=csr, address=address))
        await self._identity.keep(
            replace(keyring, certificate=issued.certificate, key=key, roots=issued.roots)
        )
        self._credentials.refresh()
        self._renew_at = self._renewal()
        log.info(fields("certificate renewed", node=issued.node_id, role=issued.role))

    async def _change_role(self) -> None:
        identity = self._identity
        if self.role == "manager":
            await self._exchange.stop()  # the store takes its port
            self._managing.start([Routine("manager", self._manage)])
            return
        await self._managing.stop()
        self.manager = None
        await self._workers.run(identity.files.forget_store)
        await identity.save(
            replace(identity.state, store_joined=False, founded=False, external=False)
        )
        await identity.keep(replace(self._keyring, data_keys=(), unlock_key=""))
        self._open_exchange()

    async def _restart_etcd(self) -> None:
        """It reads the roots at its start only."""
        await asyncio.sleep(CHANCE.uniform(0, ETCD_RESTART_S))
        if self.manager is not None:
            self.manager.process.restart()

    def _renewal(self) -> datetime:
        return ca.renew_at(self._keyring.certificate.encode(), CHANCE)


def _issuer(roots: str, certificate: str) -> str:
    """Public key of the root that signed it, of those trusted."""
    for root in split_roots(roots):
        if ca.is_signed_by(certificate.encode(), root.encode()):
            return ca.shown(root.encode())[1]
    return ""


def loses_root(before: str, after: str) -> bool:
    """A rotation has ended; another one may have brought a new root meanwhile.

    An etcd that still trusts the old root alone would refuse the other managers for good.
    """
    return not set(split_roots(before)) <= set(split_roots(after))


END = "-----END CERTIFICATE-----\n"


def split_roots(roots: str) -> list[str]:
    return [part + END for part in roots.split(END) if part.strip()]
