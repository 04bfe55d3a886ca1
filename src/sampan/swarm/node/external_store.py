"""A manager's use of an external etcd: no local member, no backups, and an elected leader.

`init` claims the prefix, which must be free (`ensure_ownership`). `join` gets the data keys from
another manager and verifies the prefix's owner. The last manager to leave deletes the swarm's
objects.
"""

import asyncio
import logging

from msgspec.structs import replace

from sampan.lib.log import fields
from sampan.swarm.etcd.client import EtcdUnavailable
from sampan.swarm.etcd.election import Election
from sampan.swarm.etcd.external import ExternalEtcd, ForceNewClusterUnsupported, PrefixOwnership
from sampan.swarm.membership.files import MemberState

log = logging.getLogger(__name__)

RETRY_DELAY_S = 0.3


class ExternalStore:
    """A manager's access to an external etcd. The caller closes `client` and `endpoint_clients`."""

    def __init__(self, etcd: ExternalEtcd, state: MemberState) -> None:
        self.client = etcd.create_client()
        self.endpoint_clients = [
            replace(etcd, endpoints=(endpoint,)).create_client() for endpoint in etcd.endpoints
        ]
        self.election = Election(self.client, state.node_id, etcd.prefix)
        self.prefix = etcd.prefix
        self._state = state
        self.ownership = PrefixOwnership(self.client, etcd.prefix)

    async def ensure_ownership(self, *, is_initializing: bool) -> None:
        """Claim the prefix (`is_initializing`) or verify its owner; retry until etcd responds.

        Raises PrefixInUse, PrefixOwnerMismatch or EtcdRejected.
        """
        step = self.ownership.claim if is_initializing else self.ownership.check_owner
        while True:
            try:
                await step(self._state.cluster_id)
                return
            except EtcdUnavailable as error:
                log.warning(fields("external etcd not there yet", reason=error.message))
                await asyncio.sleep(RETRY_DELAY_S)


async def check_init(etcd: ExternalEtcd | None, *, force_new_cluster: bool) -> None:
    """Check that a swarm may be created in the external etcd; do nothing without one.

    Tries each endpoint once. Raises ForceNewClusterUnsupported, PrefixInUse, EtcdUnavailable,
    EtcdRejected.
    """
    if etcd is None:
        return
    if force_new_cluster:
        raise ForceNewClusterUnsupported
    client = etcd.create_client()
    try:
        for remaining in reversed(range(len(etcd.endpoints))):  # each once, until one answers
            try:
                await PrefixOwnership(client, etcd.prefix).check_free()
                return
            except EtcdUnavailable:
                if not remaining:
                    raise
    finally:
        await client.close()
