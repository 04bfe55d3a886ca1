"""Builds a node's initial state and keyring for init or join, and their /info view."""

from collections.abc import Sequence
from socket import gaierror, socket

from msgspec.structs import replace

from sampan.errors import Internal, InvalidArgument, SystemFailed
from sampan.swarm import ca, tokens
from sampan.swarm.membership import addresses, defaults
from sampan.swarm.membership.addresses import HostInterface, NodeAddresses
from sampan.swarm.membership.authority import derive_node_id, issue_certificate
from sampan.swarm.membership.files import Keyring, MemberState, PendingJoin
from sampan.swarm.model import Cluster, Node
from sampan.swarm.peer.server import bind_listener
from sampan.swarm.store.encryption import generate_data_key
from sampan.swarm.store.tables import Tables
from sampan.wire.swarm_views import InitRequest, JoinRequest, Peer, SwarmInfo


def resolve_addresses(
    interfaces: Sequence[HostInterface], request: InitRequest | JoinRequest, remote: str = ""
) -> NodeAddresses:
    """Resolve a request's addresses; by default advertise the one that leads to `remote`. Blocks.

    Raises InvalidArgument.
    """
    node_addresses = addresses.resolve_addresses(
        interfaces,
        listen=request.ListenAddr,
        advertise=request.AdvertiseAddr,
        data_path=request.DataPathAddr,
        autodetect=not remote,
    )
    if node_addresses.advertise:
        return node_addresses
    try:
        source_address = addresses.find_source_address(remote)
    except gaierror as error:
        raise InvalidArgument(f"{remote} can't be reached: lookup: no such host") from error
    except OSError as error:
        reason = SystemFailed(error).message
        raise InvalidArgument(f"{remote} can't be reached: {reason}") from error
    advertise = addresses.join_address(source_address, node_addresses.listen_port)
    return NodeAddresses(
        node_addresses.listen_host,
        node_addresses.listen_port,
        advertise,
        node_addresses.data_path or source_address,
    )


def make_init_state(
    cluster: Cluster, node_addresses: NodeAddresses, availability: str
) -> tuple[MemberState, Keyring]:
    """Return the state and keyring of a swarm's first manager.

    Generates its key, which determines the node id, its certificate and a data key.
    """
    key = ca.generate_key().decode()
    csr = ca.make_csr(key.encode()).decode()
    node_id = derive_node_id(csr)
    state = replace(
        _make_state(node_addresses),
        node_id=node_id,
        cluster_id=cluster.id,
        role="manager",
        managers={node_id: node_addresses.advertise},
        is_bootstrapped=True,
        store_joined=True,
        availability=availability,
    )
    keyring = Keyring(
        certificate=issue_certificate(
            cluster, node_id, "manager", csr, node_addresses.advertise_host
        ),
        key=key,
        roots=cluster.ca_certificate,
        data_keys=(generate_data_key(),),
        unlock_key=cluster.unlock_key,
        initial_cluster=cluster,
    )
    return state, keyring


def parse_remotes(request: JoinRequest) -> tuple[str, ...]:
    """Return the managers' addresses from a join request.

    Raises InvalidArgument if there is none, or if an address or the join token is malformed.
    """
    remotes = tuple(addresses.parse_remote(text) for text in request.RemoteAddrs or ())
    if not remotes:
        raise InvalidArgument("at least 1 RemoteAddr is required to join")
    tokens.parse_token(request.JoinToken)
    return remotes


def make_join_state(
    request: JoinRequest, remotes: tuple[str, ...], node_addresses: NodeAddresses
) -> MemberState:
    """Return the state of a node that is about to join, with a new key.

    The remotes serve as its known managers. Raises InvalidArgument for an invalid availability.
    """
    pending = PendingJoin(
        remotes=remotes,
        token=request.JoinToken,
        availability=defaults.parse_availability(request.Availability),
        key=ca.generate_key().decode(),
    )
    return replace(
        _make_state(node_addresses), join=pending, managers={text: text for text in remotes}
    )


def make_single_manager_state(state: MemberState, node_addresses: NodeAddresses) -> MemberState:
    """Return the state of a sole remaining manager at the given addresses."""
    return replace(
        state,
        listen_host=node_addresses.listen_host,
        listen_port=node_addresses.listen_port,
        advertise=node_addresses.advertise,
        data_path=node_addresses.data_path,
        managers={state.node_id: node_addresses.advertise},
        store_joined=True,
    )


def view_swarm_info(
    state: MemberState, tables: Tables | None, local_state: str, error: str
) -> SwarmInfo:
    """Return the swarm section of /info, without the cluster.

    Without `tables` (on a worker), the node and manager counts are 0.
    """
    nodes = tables.all(Node) if tables else ()
    return SwarmInfo(
        NodeID=state.node_id,
        NodeAddr=addresses.split_address(state.advertise)[0] if state.advertise else "",
        LocalNodeState=local_state,
        Error=error,
        RemoteManagers=[
            Peer(NodeID="" if node_id == addr else node_id, Addr=addr)
            for node_id, addr in sorted(state.managers.items())
        ],
        Nodes=len(nodes),
        Managers=sum(node.manager is not None for node in nodes),
    )


def _make_state(node_addresses: NodeAddresses) -> MemberState:
    return MemberState(
        listen_host=node_addresses.listen_host,
        listen_port=node_addresses.listen_port,
        advertise=node_addresses.advertise,
        data_path=node_addresses.data_path,
    )


def open_listener(node_addresses: NodeAddresses) -> socket:
    """Return a socket that listens at the node's address. Raises Internal."""
    try:
        return bind_listener(node_addresses.listen_host, node_addresses.listen_port)
    except OSError as error:
        address = addresses.join_address(node_addresses.listen_host, node_addresses.listen_port)
        reason = SystemFailed(error).message  # socket's own text has Python's addresses in it
        raise Internal(f"listen tcp {address}: bind: {reason}") from error
