"""Membership over real certificates and a real store: no containers, all nodes on loopback."""

import socket
from types import NoneType

import pytest
from msgspec.structs import replace

from integration.swarm.membership import config, set_role, write
from sampan.errors import Internal, InvalidArgument, SampanError, Unauthenticated, Unavailable
from sampan.swarm.control.cluster import SecretRotations
from sampan.swarm.membership.documents import CERTIFICATE, JOIN, MEMBERSHIP, CertificateRequest
from sampan.swarm.model import Network, Node
from sampan.swarm.peer.client import NodeUnreachable, PeerClient
from sampan.swarm.peer.credentials import NodeCredentials, make_anonymous_context
from sampan.swarm.peer.methods import PeerMethod
from sampan.swarm.states import NodeState
from sampan.swarm.store.interface import Create, NoQuorum, Remove
from sampan.wire.swarm import CertificateConfig, LockConfig
from sampan.wire.swarm_views import InitRequest, JoinRequest
from simulation.virtual import until


def node_of(node, identifier):
    return node.get_store().tables.find(Node, identifier)


async def until_each_sees(count, *managers):
    """Wait until each manager's own replica shows `count` managers: replicas lag behind writes."""
    await until(lambda: all(len(manager.get_manager_states()) == count for manager in managers))


async def test_init_join_and_restart(nodes):
    first = await nodes.init("one")
    assert first.get_info().LocalNodeState == "active"
    assert first.get_store().tables.find_named(Network, "ingress").ingress
    with pytest.raises(Unavailable, match="already part of a swarm"):
        await first.init(InitRequest(ListenAddr="127.0.0.1:2377"))
    worker = await nodes.join("worker", "one", "worker")
    assert [peer.NodeID for peer in worker.get_info().RemoteManagers] == [first.node_id]
    with pytest.raises(Unavailable, match="Worker nodes can't be used"):
        worker.get_store()
    two = await nodes.join("two", "one", "manager")
    roles = {"worker", "manager"}
    await until(lambda: {node.role for node in two.get_store().tables.all(Node)} == roles)
    for name in ("one", "worker"):
        before = nodes.nodes[name].node_id
        again = await nodes.restart(name)
        assert again.get_info().ControlAvailable == (name == "one")
        await until(lambda node=again: node.is_ready)
        assert again.node_id == before
    await until(lambda: first.node_id in two.get_manager_states())
    await write(two)


async def test_only_authorized_nodes_can_join(nodes):
    first = await nodes.init("one")
    with pytest.raises(InvalidArgument, match="invalid join token"):
        await nodes.join("x", "one", token="SWMTKN-1-none")
    good = nodes.token("one", "worker")
    for wrong, text in (
        (good[:-25] + "0" * 25, "rpc error: code = InvalidArgument desc = A valid join token"),
        (good[:9] + "0" * 50 + good[59:], "does not match fingerprint"),
    ):
        with pytest.raises(InvalidArgument, match=text):
            await nodes.join("refused", "one", token=wrong)
        assert nodes.nodes["refused"].get_info().LocalNodeState == "inactive"
    worker = await nodes.join("worker", "one", "worker")
    credentials = NodeCredentials(worker._files.tls)
    client = PeerClient(credentials.get_client_context)
    at = nodes.address("one")
    with pytest.raises(SampanError, match="not allowed for a worker"):
        await client.call(at, JOIN, {})
    anonymous = PeerClient(lambda: make_anonymous_context(None))
    with pytest.raises(Unauthenticated):
        await anonymous.call(at, MEMBERSHIP, None)
    with pytest.raises(SampanError, match="valid join token"):
        nonsense = CertificateRequest(csr="nonsense")
        await anonymous.call(at, CERTIFICATE, nonsense)
    # a worker's certificate opens no door of the store
    peer_port = first._member.manager.process.settings.peer_advertise
    with pytest.raises((NodeUnreachable, SampanError)):
        await client.call(
            peer_port, PeerMethod("/members", NoneType, bytes, http_method="GET"), None
        )
    await first.get_store().apply(Remove(node_of(first, worker.node_id)))
    with pytest.raises(Unauthenticated):
        await client.call(at, MEMBERSHIP, None)
    for connection in (client, anonymous):
        await connection.aclose()


async def test_promotion_and_demotion_follow_the_spec(nodes):
    first = await nodes.init("one")
    two = await nodes.join("two", "one", "worker")
    await set_role(first, two.node_id, "manager")
    await until(lambda: two.is_ready and two._member.role == "manager")
    await until_each_sees(2, first, two)
    # the leader itself: hands over, and is demoted by the other
    await set_role(two, first.node_id, "worker")
    await until(lambda: first._member.role == "worker" and first._member.manager is None)
    await until(lambda: list(two.get_manager_states()) == [two.node_id])
    # the last manager has nobody else to ask for its membership and its certificates
    await until(lambda: list(two._identity.state.managers) == [two.node_id])
    await write(two)
    await set_role(two, first.node_id, "manager")
    await until(lambda: first._member.role == "manager" and first.is_ready)


async def test_the_root_ca_is_rotated_in_a_running_swarm(nodes):
    first, _, _ = await nodes.three()
    before = first.get_cluster()
    await nodes.rotate(first, CertificateConfig())
    assert first.get_cluster().manager_token_secret != before.manager_token_secret
    assert first.get_cluster().worker_token_secret != before.worker_token_secret
    await nodes.join("late", "two", "worker")


async def test_a_locked_manager_waits_for_its_key(nodes):
    first = await nodes.init("one", AutoLockManagers=True)
    key = first.get_cluster().unlock_key
    locked = await nodes.restart("one")
    assert locked.get_info().LocalNodeState == "locked"
    with pytest.raises(Unavailable, match="needs to be unlocked"):
        locked.get_store()
    with pytest.raises(Unauthenticated, match="invalid key provided"):
        await locked.unlock(key[:-4] + ("AAAA" if key[-4:] != "AAAA" else "BBBB"))
    await locked.unlock(key)
    cluster = locked.get_cluster()
    spec = replace(cluster.spec, EncryptionConfig=LockConfig(AutoLockManagers=False))
    await locked.update(spec, cluster.version, SecretRotations())
    await until(lambda: not locked._files.is_locked)
    open_again = await nodes.restart("one")
    await until(lambda: open_again.is_ready)
    assert open_again.get_cluster().unlock_key == ""


async def test_lost_quorum_is_reported_and_fixed_by_force_new_cluster(nodes):
    first, worker, two = await nodes.three()
    await two.close()
    with pytest.raises(NoQuorum, match="does not have a leader"):
        await first.get_store().apply(Create(config("refused")))
    again = await nodes.restart("one")  # etcd serves nobody until there's a quorum
    with pytest.raises(Unavailable, match="Manager is being prepared"):
        again.get_store()
    await nodes.force("one", AutoLockManagers=True)
    assert again.get_cluster().unlock_key
    await until(lambda: again._files.is_locked)
    await write(again)
    await until(lambda: list(again.get_manager_states()) == [again.node_id])
    assert node_of(again, worker.node_id) is not None


async def test_leaving(nodes):
    first = await nodes.init("one")
    two = await nodes.join("two", "one", "manager")
    three = await nodes.join("three", "one", "manager")
    await until_each_sees(3, first, two, three)
    with pytest.raises(Unavailable, match="participating as a manager"):
        await three.leave(force=False)
    await three.leave(force=True)
    await until_each_sees(2, first, two)
    with pytest.raises(Unavailable, match="leaves 1 managers out of 2"):
        await two.leave(force=False)
    assert three.get_info().LocalNodeState == "inactive"
    with pytest.raises(Unavailable, match="not part of a swarm"):
        await three.leave(force=True)
    worker = await nodes.join("three", "two", "worker")
    assert worker.is_ready
    identifier = worker.node_id
    await until(lambda: node_of(two, identifier))
    assert node_of(two, identifier).status.state != NodeState.DOWN
    await worker.leave(force=False)
    # These nodes run no dispatcher, so only the worker's own announcement can mark it as down.
    await until(lambda: node_of(two, identifier).status.state == NodeState.DOWN)


async def test_leaving_without_a_manager_in_reach(nodes):
    first = await nodes.init("one")
    worker = await nodes.join("worker", "one", "worker")
    await first.close()
    await worker.leave(force=False)
    assert worker.get_info().LocalNodeState == "inactive"


async def test_joining_an_unreachable_address(nodes):
    nodes.ports["nobody"] = 1
    token = f"SWMTKN-1-{'0' * 50}-{'0' * 25}"
    with pytest.raises(Unavailable, match=r"127\.0\.0\.1:1 can't be reached"):
        await nodes.join("lost", "nobody", token=token)
    assert nodes.nodes["lost"].get_info().LocalNodeState == "inactive"


async def test_nodes_that_speak_ipv6(nodes):
    first = nodes.new("one")
    at = f"[::1]:{nodes.ports['one']}"
    await first.init(InitRequest(ListenAddr=at, AdvertiseAddr="::1"))
    two = nodes.new("two")
    own = f"[::1]:{nodes.ports['two']}"
    token = nodes.token("one", "manager")
    await two.join(JoinRequest(ListenAddr=own, RemoteAddrs=[at], JoinToken=token))
    assert two.get_info().NodeAddr == "::1"
    await write(two)


async def test_a_port_in_use_is_reported_immediately(nodes):
    first = nodes.new("one")
    why = f"^listen tcp {nodes.address('one')}: bind: address already in use$"
    with (
        socket.create_server(("127.0.0.1", nodes.ports["one"])),
        pytest.raises(Internal, match=why),
    ):
        await nodes.init("one")
    assert first.get_info().LocalNodeState == "inactive"
    await nodes.init("one")
