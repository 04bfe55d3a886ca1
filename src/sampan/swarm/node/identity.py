"""This node's identity in the swarm, on disk and in memory.

`NodeIdentity` is the state and the keyring (see membership/files); `KeyringLock` keeps the keyring
encrypted as the cluster says; `make_member_settings` configures the manager's embedded etcd member.
"""

from msgspec.structs import replace

from sampan.lib.concurrency.workers import Workers
from sampan.swarm.etcd.process import MemberSettings, find_free_port
from sampan.swarm.membership.addresses import join_address, split_address
from sampan.swarm.membership.authority import get_cluster
from sampan.swarm.membership.files import Keyring, MembershipFiles, MemberState
from sampan.swarm.model import Cluster
from sampan.swarm.store.interface import Store

PEER_PORT_OFFSET = 7946 - 2377  # 7946: a port that swarms have open between nodes already


class NodeIdentity:
    """The node's state and keyring on disk and in memory, changed by one call each."""

    def __init__(self, files: MembershipFiles, workers: Workers, state: MemberState) -> None:
        self.files = files
        self.state = state
        self.keyring: Keyring | None = None
        self._workers = workers

    async def save_state(self, state: MemberState) -> None:
        """Write the state to disk, then update it in memory."""
        await self._workers.run(self.files.save_state, state)
        self.state = state

    async def save_keyring(self, keyring: Keyring) -> None:
        """Save the keyring, then use it."""
        await self._workers.run(self.files.save_keyring, keyring)
        self.keyring = keyring


class KeyringLock:
    """Keeps the local keyring encrypted according to the cluster's autolock setting."""

    def __init__(self, store: Store, identity: NodeIdentity) -> None:
        self._store = store
        self._identity = identity

    async def run(self) -> None:
        """Sync the keyring's encryption now and after each cluster change, until cancelled."""
        with self._store.watch() as commits:
            await self._sync()
            async for commit in commits:
                if commit.touches(Cluster):
                    await self._sync()

    async def _sync(self) -> None:
        """Rewrite the keyring if the cluster's unlock key has changed."""
        unlock_key = get_cluster(self._store).unlock_key
        keyring = self._identity.keyring
        if keyring is not None and keyring.unlock_key != unlock_key:
            await self._identity.save_keyring(replace(keyring, unlock_key=unlock_key))


def get_store_addresses(state: MemberState) -> tuple[str, str]:
    """Return the address at which this node's etcd member listens, and the one that others use."""
    host, port = split_address(state.advertise)
    return (
        join_address(state.listen_host, _derive_store_port(state.listen_port)),
        join_address(host, _derive_store_port(port or 0)),
    )


def _derive_store_port(port: int) -> int:
    """Derive etcd's peer port from the swarm's port, by an offset that wraps around."""
    return (port + PEER_PORT_OFFSET - 1024) % (65536 - 1024) + 1024


def make_member_settings(identity: NodeIdentity) -> MemberSettings:
    """Build the local etcd member's settings, choosing a free client port.

    The member joins an existing cluster unless this node created the store. It gets single-member
    timing if it has joined and knows no other manager.
    """
    state = identity.state
    peer_listen, peer_advertise = get_store_addresses(state)
    return MemberSettings(
        name=state.node_id,
        data_dir=identity.files.etcd_dir,
        client_port=find_free_port(),
        peer_listen=peer_listen,
        peer_advertise=peer_advertise,
        joins=not state.is_bootstrapped,
        token=state.cluster_id,
        is_alone=state.store_joined and set(state.managers) == {state.node_id},
        tls=identity.files.tls,
    )
