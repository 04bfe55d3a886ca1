"""The swarm itself: its settings, join tokens and unlock key."""

from typing import Protocol

from msgspec import Struct
from msgspec.structs import asdict, replace

from sampan.errors import Internal
from sampan.swarm import tokens
from sampan.swarm.control import views
from sampan.swarm.control.lookup import check_version
from sampan.swarm.control.rpc_errors import OutOfSequence
from sampan.swarm.model import Cluster
from sampan.swarm.store.interface import OutOfDate, Store
from sampan.wire.swarm import RaftConfig, SwarmSpec
from sampan.wire.swarm_views import ClusterInfo, JoinTokens, SwarmView, UnlockKey


class SecretRotations(Struct, frozen=True):
    """The secrets that an update of the swarm replaces."""

    worker_token: bool = False
    manager_token: bool = False
    unlock_key: bool = False


class ClusterSettings(Protocol):
    """Applies changes of the swarm's settings: tokens, keys, the rotation of the CA."""

    async def update(self, spec: SwarmSpec, version: int, rotations: SecretRotations) -> None:
        """Store a complete spec and rotate the secrets. Raises OutOfDate or InvalidArgument."""
        ...


class Clusters:
    """The API's operations on the swarm itself."""

    def __init__(self, store: Store, settings: ClusterSettings) -> None:
        self._store = store
        self._settings = settings

    def _get(self) -> Cluster:
        """Return the cluster record. Raises Internal if it is not stored yet."""
        if (cluster := self._store.tables.cluster) is None:
            raise Internal("the swarm's cluster record isn't available yet; try again")
        return cluster

    def get_info(self) -> ClusterInfo:
        """Return the swarm's API view without join tokens.

        Raises Internal if it isn't stored yet.
        """
        return views.view_cluster(self._get())

    def inspect(self) -> SwarmView:
        """Return the swarm's API view, including both join tokens."""
        cluster = self._get()
        digest = tokens.compute_ca_digest(cluster.ca_certificate.encode())
        return SwarmView(
            **asdict(views.view_cluster(cluster)),
            JoinTokens=JoinTokens(
                Worker=str(tokens.JoinToken(digest, cluster.worker_token_secret)),
                Manager=str(tokens.JoinToken(digest, cluster.manager_token_secret)),
            ),
        )

    def get_unlock_key(self) -> UnlockKey:
        """Return the key that unlocks the swarm's managers."""
        return UnlockKey(UnlockKey=self._get().unlock_key)

    async def update(
        self,
        version: int,
        spec: SwarmSpec,
        *,
        rotate_worker_token: bool = False,
        rotate_manager_token: bool = False,
        rotate_unlock_key: bool = False,
    ) -> None:
        """Merge a client's spec into the stored spec, and rotate the chosen secrets.

        Raises InvalidArgument for an invalid spec, and OutOfSequence for a stale version.
        """
        cluster = self._get()
        merged = merge_specs(spec, cluster.spec)
        check_version(cluster, version)
        try:
            rotations = SecretRotations(
                rotate_worker_token, rotate_manager_token, rotate_unlock_key
            )
            await self._settings.update(merged, version, rotations)
        except OutOfDate as error:
            raise OutOfSequence from error


def merge_specs(requested: SwarmSpec, stored: SwarmSpec) -> SwarmSpec:
    """Merge a client's spec into the stored spec; zero and absent fields keep the stored value.

    AutoLockManagers has no "absent", and of the CA's settings only the expiry is kept.
    """
    expiry = requested.CAConfig.NodeCertExpiry or stored.CAConfig.NodeCertExpiry
    external = requested.CAConfig.ExternalCAs or None
    has_limit = requested.Orchestration.TaskHistoryRetentionLimit is not None
    return replace(
        requested,
        Name=requested.Name or stored.Name,
        Labels=requested.Labels or stored.Labels or {},
        Orchestration=(requested if has_limit else stored).Orchestration,
        Raft=_merge_raft(requested.Raft, stored.Raft),
        Dispatcher=(requested if requested.Dispatcher.HeartbeatPeriod else stored).Dispatcher,
        TaskDefaults=(requested if requested.TaskDefaults.LogDriver else stored).TaskDefaults,
        CAConfig=replace(requested.CAConfig, NodeCertExpiry=expiry, ExternalCAs=external),
    )


def _merge_raft(requested: RaftConfig, stored: RaftConfig) -> RaftConfig:
    """Return the requested settings, with the stored value for each one that is 0.

    `KeepOldSnapshots` may be 0, and is taken from `stored` only if it is None.
    """
    keep = requested.KeepOldSnapshots
    entries = requested.LogEntriesForSlowFollowers
    return RaftConfig(
        SnapshotInterval=requested.SnapshotInterval or stored.SnapshotInterval,
        KeepOldSnapshots=stored.KeepOldSnapshots if keep is None else keep,
        LogEntriesForSlowFollowers=entries or stored.LogEntriesForSlowFollowers,
        ElectionTick=requested.ElectionTick or stored.ElectionTick,
        HeartbeatTick=requested.HeartbeatTick or stored.HeartbeatTick,
    )
