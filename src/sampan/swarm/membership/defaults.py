"""The defaults of a new swarm and a new node, and the checks of `swarm init`."""

import ipaddress
from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from sampan.errors import InvalidArgument
from sampan.lib.units import NANOS
from sampan.swarm import ca, tokens
from sampan.swarm.control.cluster import merge_specs
from sampan.swarm.control.rpc_errors import RpcInvalidArgument
from sampan.swarm.membership.external_ca import check_external_cas
from sampan.swarm.model import DEFAULT_POOLS, DOCKER_PREFIX_LENGTH, Cluster, Node, generate_id
from sampan.wire.swarm import (
    CertificateConfig,
    DispatcherConfig,
    NodeSpec,
    OrchestrationConfig,
    RaftConfig,
    SwarmSpec,
)

LISTEN_PORT = 2377
DATA_PATH_PORT = 4789
CLUSTER_NAME = "default"
MAX_SUBNET_PREFIX_LENGTH = 29
MIN_CERT_EXPIRY_NS = 3600 * NANOS
DEFAULT_SPEC = SwarmSpec(
    Name=CLUSTER_NAME,
    Labels={},
    Orchestration=OrchestrationConfig(TaskHistoryRetentionLimit=5),
    Raft=RaftConfig(
        SnapshotInterval=10_000,
        KeepOldSnapshots=0,
        LogEntriesForSlowFollowers=500,
        ElectionTick=10,
        HeartbeatTick=1,
    ),
    Dispatcher=DispatcherConfig(HeartbeatPeriod=5 * NANOS),
    CAConfig=CertificateConfig(NodeCertExpiry=90 * 24 * 3600 * NANOS),
)
AVAILABILITIES = ("active", "pause", "drain")


class SwarmNetworkOptions(Struct, frozen=True):
    """The settings of `swarm init` for the swarm's networks."""

    pools: tuple[str, ...] = DEFAULT_POOLS
    subnet_size: int = DOCKER_PREFIX_LENGTH
    data_path_port: int = DATA_PATH_PORT


def parse_network_options(
    pools: Sequence[str], subnet_size: int, data_path_port: int
) -> SwarmNetworkOptions:
    """Check the settings and fill in defaults.

    Raises InvalidArgument with dockerd's messages. The subnet size must be at most /29 and fit each
    pool, and the port must be from 1024 to 49151.
    """
    size = subnet_size or DOCKER_PREFIX_LENGTH
    if size > MAX_SUBNET_PREFIX_LENGTH:
        raise InvalidArgument(f"subnet size is out of range: {size}")
    for pool in pools:
        try:
            network = ipaddress.ip_network(pool.strip(), strict=False)
        except ValueError:
            raise InvalidArgument(
                f"invalid base pool {pool}: invalid CIDR address: {pool}"
            ) from None
        if size < network.prefixlen:
            raise InvalidArgument(
                f'invalid CIDR: "{pool}". Subnet size is too small for pool: {size}'
            )
    port = data_path_port or DATA_PATH_PORT
    if not 1024 <= port <= 49151:
        raise InvalidArgument(f"Datapath port number is not in valid range (1024-49151) : {port}")
    return SwarmNetworkOptions(tuple(pool.strip() for pool in pools) or DEFAULT_POOLS, size, port)


def check_settings(spec: SwarmSpec) -> None:
    """Check a complete spec.

    Raises InvalidArgument with swarmkit's messages. The name must be "default", certificates must
    last an hour, the heartbeat period must be at least 1 s, the election tick must exceed the
    heartbeat tick, and external CAs must be valid.
    """
    check_external_cas(spec.CAConfig.ExternalCAs or ())
    if spec.Name != CLUSTER_NAME:
        raise RpcInvalidArgument("modification of cluster name is not allowed")
    if spec.CAConfig.NodeCertExpiry < MIN_CERT_EXPIRY_NS:
        raise RpcInvalidArgument("minimum certificate expiry time is: 1h0m0s")
    if spec.Dispatcher.HeartbeatPeriod < 0:
        raise RpcInvalidArgument("heartbeat time period cannot be a negative duration")
    if spec.Dispatcher.HeartbeatPeriod < NANOS:
        raise RpcInvalidArgument("invalid heartbeat period: it must be at least 1 second")
    if spec.Raft.ElectionTick <= spec.Raft.HeartbeatTick:
        raise RpcInvalidArgument("the election tick must be greater than the heartbeat tick")


def make_cluster(spec: SwarmSpec, options: SwarmNetworkOptions) -> Cluster:
    """Return a new cluster with the root from the spec, or a new one.

    Raises InvalidArgument. Merges the spec with the defaults, and removes its signing key.
    Generates the join secrets and, with autolock, an unlock key.
    """
    merged = merge_specs(spec, DEFAULT_SPEC)
    ca_config = spec.CAConfig
    check_settings(merged)
    if ca_config.SigningCACert:
        root = ca.parse_root(ca_config.SigningCACert, ca_config.SigningCAKey)
    else:
        root = ca.generate_root()
    autolock = spec.EncryptionConfig.AutoLockManagers
    return Cluster(
        id=generate_id(),
        spec=replace(merged, CAConfig=replace(merged.CAConfig, SigningCAKey="")),
        worker_token_secret=tokens.generate_secret(),
        manager_token_secret=tokens.generate_secret(),
        ca_certificate=root.certificate.decode(),
        ca_key=root.key.decode(),
        unlock_key=tokens.generate_unlock_key() if autolock else "",
        address_pools=options.pools,
        subnet_size=options.subnet_size,
        data_path_port=options.data_path_port,
    )


def make_node(node_id: str, role: str, availability: str) -> Node:
    """Return a new node whose desired and actual role is `role`.

    The availability defaults to "active"; an invalid one raises InvalidArgument.
    """
    return Node(
        id=node_id,
        spec=NodeSpec(Role=role, Availability=parse_availability(availability), Labels={}),
        role=role,
    )


def parse_availability(text: str) -> str:
    """Return the availability; "active" for "". Raises InvalidArgument."""
    availability = text or AVAILABILITIES[0]
    if availability not in AVAILABILITIES:
        raise InvalidArgument(f'invalid Availability: "{text}"')
    return availability
