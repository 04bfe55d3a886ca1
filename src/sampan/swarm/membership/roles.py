"""Reconciles node roles and etcd membership. Runs on the leader.

Promotion sets `role`; the node then gets a new certificate and joins the store. Demotion first
removes the etcd member, if the quorum allows it, and then sets `role`. A demoted leader hands over,
and its successor completes the demotion.

Members without a node and stalled learners are removed after `STALE_MEMBER_TIMEOUT_S`. They result
from interrupted joins and forced node removals.
"""

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import suppress

from msgspec.structs import replace

from sampan.errors import SampanError
from sampan.lib.log import fields
from sampan.swarm.etcd.members import EtcdMembership
from sampan.swarm.membership.reachability import ReachabilityMonitor
from sampan.swarm.model import Node
from sampan.swarm.store.interface import Store, StoreCommit, Update

log = logging.getLogger(__name__)

RECONCILE_INTERVAL_S = 5.0
STALE_MEMBER_TIMEOUT_S = 60.0
PRUNE_INTERVAL_S = 20.0  # check interval while there are no stale members


class RoleReconciler:
    def __init__(
        self, store: Store, members: EtcdMembership, reachability: ReachabilityMonitor, node_id: str
    ) -> None:
        self._store = store
        self._members = members
        self._reachability = reachability
        self._node_id = node_id
        self._stale_members: dict[str, float] = {}  # stale member id -> time first seen
        self._next_prune_at = 0.0

    async def run(self) -> None:
        """Reconcile node roles with their specs, and prune stale etcd members, until cancelled."""
        with self._store.watch() as commits:
            while True:
                for node in self._store.tables.all(Node):
                    if node.spec.Role and node.spec.Role != node.role:
                        await self._change_role(node)
                await self._prune_members()
                await _wait_for_node_change(commits)

    async def _change_role(self, node: Node) -> None:
        """Give the node its desired role, and log failures.

        To demote itself, this leader only transfers leadership.
        """
        try:
            if node.spec.Role == "manager":
                await self._store.apply(Update(replace(node, role="manager")))
            elif node.id == self._node_id:
                await self.transfer_leadership()
                return
            else:
                await self._demote(node)
        except SampanError as error:
            log.warning(fields("role not changed", node=node.id, reason=error.message))
        else:
            log.info(fields("role changed", node=node.id, role=node.spec.Role))

    async def _demote(self, node: Node) -> None:
        """Remove the node's etcd member after a quorum check, then store the node as a worker."""
        if node.manager is not None:
            self._members.check_removal(self._reachability.map_reachable(), node.id)
            await self._members.remove(node.manager.member_id)
        await self._store.apply(Update(replace(node, role="worker", manager=None)))

    async def transfer_leadership(self) -> None:
        """Transfer leadership to a reachable manager; do nothing if none qualifies.

        Raises LastManager, LossOfQuorum or NoQuorum.
        """
        reachable = self._reachability.map_reachable()
        self._members.check_removal(reachable, self._node_id)
        for node in self._store.tables.all(Node):
            is_candidate = node.spec.Role == "manager" and node.id != self._node_id
            if is_candidate and node.manager is not None and reachable.get(node.id):
                log.info(fields("handing over", to=node.id))
                await self._members.transfer_leadership(node.manager.member_id)
                return

    async def _prune_members(self) -> None:
        """Remove etcd members that have had no node, or been learners, for too long.

        While none is stale, checks only every `PRUNE_INTERVAL_S`. Failures are logged.
        """
        node_member_ids = {
            node.manager.member_id for node in self._store.tables.all(Node) if node.manager
        }
        now = asyncio.get_running_loop().time()
        if now < self._next_prune_at and not self._stale_members:
            return
        self._next_prune_at = now + PRUNE_INTERVAL_S
        try:
            members = await self._members.list()
            stale_ids = {
                member.id
                for member in members
                if member.id not in node_member_ids or member.is_learner
            }
            self._stale_members = {
                member_id: self._stale_members.get(member_id, now) for member_id in stale_ids
            }
            for member_id, since in self._stale_members.items():
                if now - since > STALE_MEMBER_TIMEOUT_S:
                    log.warning(fields("member removed", member=member_id))
                    await self._members.remove(member_id)
        except SampanError as error:
            log.warning(fields("members not checked", reason=error.message))


async def _wait_for_node_change(commits: AsyncIterator[StoreCommit]) -> None:
    """Wait until a node changes, at most RECONCILE_INTERVAL_S."""
    with suppress(TimeoutError):
        async with asyncio.timeout(RECONCILE_INTERVAL_S):
            async for commit in commits:
                if commit.touches(Node):
                    return
