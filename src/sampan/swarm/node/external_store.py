"""A manager's use of an external etcd: no local member, no backups, and an elected leader.

`init` claims the prefix, which must be free (`ensure_ownership`). `join` gets the data keys from
another manager and verifies the prefix's owner. The last manager to leave deletes the swarm's
objects.
"""

import asyncio
import logging

from msgspec.structs import replace

from sampan.lib.log import fields
from sampan.swarm.etcd.client import EtcdSilent
from sampan.swarm.etcd.election import Election
from sampan.swarm.etcd.external import ExternalEtcd, NoForce, PrefixOwnership
from sampan.swarm.membership.files import MemberState

log = logging.getLogger(__name__)

AGAIN_S = 0.3


class ExternalStore:
    """A manager's access to an external etcd. The caller closes `client` and `endpoint_clients`."""

    def __init__(self, etcd: ExternalEtcd, state: MemberState) -> None:
        self.client = etcd.client()
        self.members = [
            replace(etcd, endpoints=(endpoint,)).client() for endpoint in etcd.endpoints
        ]
        self.election = Election(self.client, state.node_id, etcd.prefix)
        self.prefix = etcd.prefix
        self._state = state
        self.ownership = PrefixOwnership(self.client, etcd.prefix)

    async def settle(self, *, founds: bool) -> None:
        """Claim the prefix (`is_founder`) or verify its owner, retrying until etcd responds.

        Raises PrefixInUse, NotThisSwarm or EtcdRefused.
        """
        step = self.ownership.claim if founds else self.ownership.check
        while True:
            try:
                await step(self._state.cluster_id)
                return
            except EtcdSilent as error:
                log.warning(fields("external etcd not there yet", reason=error.message))
                await asyncio.sleep(AGAIN_S)


async def check_init(etcd: ExternalEtcd | None, *, force_new_cluster: bool) -> None:
    """Check that a swarm may be created. Raises NoForce, PrefixInUse, EtcdSilent, EtcdRefused."""
    if etcd is None:
        return
    if force_new_cluster:
        raise NoForce
    client = etcd.client()
    try:
        for left in reversed(range(len(etcd.endpoints))):  # each once, until one answers
            try:
                await PrefixOwnership(client, etcd.prefix).check_free()
                return
            except EtcdSilent:
                if not left:
                    raise
    finally:
        await client.close()
