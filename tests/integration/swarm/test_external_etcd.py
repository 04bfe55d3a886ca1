"""Managers that use an etcd of somebody else's: as nodes without containers, and as daemons."""

import socket
from contextlib import ExitStack, asynccontextmanager

import pytest

from integration.swarm.doors import Relay
from integration.swarm.external import ask_for_passwords, connect, etcdctl, plain_etcd
from integration.swarm.faults import SLEEP, Swarm
from integration.swarm.faults import until as until_true
from integration.swarm.lab import Lab
from integration.swarm.membership import config, leads, set_role
from integration.swarm.membership import lab as open_lab
from sampan.errors import Conflict, InvalidArgument, SampanError
from sampan.swarm import ca
from sampan.swarm.etcd.client import select_prefix
from sampan.swarm.etcd.external import ExternalEtcd
from sampan.swarm.model import Cluster, Config, Node
from sampan.swarm.node import node as swarm
from sampan.swarm.store.interface import Create
from simulation.virtual import until

DEAD = "http://127.0.0.1:1"  # nobody listens there


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory):
    with plain_etcd(tmp_path_factory.mktemp("etcd")) as endpoint:
        yield endpoint


@pytest.fixture
@asynccontextmanager
async def lab(tmp_path, endpoint):
    async with open_lab(tmp_path) as lab:
        lab.etcd = ExternalEtcd((endpoint,), f"/{tmp_path.name}/")
        yield lab


async def keys(endpoint, prefix):
    async with connect(endpoint) as client:
        return (await client.call("/v3/kv/range", select_prefix(prefix))).get("kvs")


async def test_the_second_manager_leads_after_the_first(lab, endpoint, tmp_path):
    lab.etcd = ExternalEtcd((DEAD, endpoint), "/first/")
    first = await lab.init("one")
    await until(lambda: leads(first))
    two = await lab.join("two", "one", "manager")
    await first.get_store().apply(Create(config("before")))
    assert not (tmp_path / "one" / "data" / "etcd").exists()
    await until(lambda: two.get_store().tables.find(Config, "before"))
    assert not leads(two)
    await lab.nodes["one"].close()
    await until(lambda: leads(two))
    await two.get_store().apply(Create(config("after")))
    again = await lab.restart("one")
    await until(lambda: again.is_ready and again.get_store().tables.find(Config, "after"))
    assert not leads(again)


async def test_a_leader_is_demoted_and_the_last_manager_deletes_all_data_on_leaving(lab, endpoint):
    first = await lab.init("one")
    two = await lab.join("two", "one", "manager")
    await until(lambda: leads(first))
    await set_role(two, first.node_id, "worker")
    await until(lambda: two.get_store().tables.find(Node, first.node_id).role == "worker")
    await until(lambda: leads(two))
    await until(lambda: not first.get_manager_states())
    await until(lambda: not first.is_leaderless() and not two.is_leaderless())
    assert await keys(endpoint, lab.etcd.prefix)
    await two.leave(force=True)
    assert not await keys(endpoint, lab.etcd.prefix)
    await lab.init("three")


async def test_one_prefix_is_one_swarm(lab, endpoint):
    first = await lab.init("one")
    with pytest.raises(Conflict, match=f"already holds a swarm under {lab.etcd.prefix}"):
        await lab.init("two")
    assert lab.nodes["two"].get_info().LocalNodeState == "inactive"
    with pytest.raises(InvalidArgument, match="can't be used with an external etcd"):
        await lab.init("two", ForceNewCluster=True)
    lab.etcd = ExternalEtcd((endpoint,), f"{lab.etcd.prefix}too/")
    other = await lab.init("two")
    assert other.get_store().tables.count(Cluster) == first.get_store().tables.count(Cluster) == 1


async def test_a_manager_with_a_different_store_gets_an_error(lab, endpoint, monkeypatch):
    await lab.init("one")
    monkeypatch.setattr(swarm, "WAIT_TIMEOUT_S", 0.5)
    for name, etcd, why in (
        ("two", None, "managers use an external etcd"),
        ("three", ExternalEtcd((endpoint,), "/nobody/"), "doesn't hold the swarm"),
    ):
        lab.etcd = etcd
        with pytest.raises(swarm.JoinStillPending):
            await lab.join(name, "one", "manager")
        await until(lambda name=name, why=why: why in lab.nodes[name].get_info().Error)


async def test_a_manager_keeps_its_store_type(lab):
    etcd, lab.etcd = lab.etcd, None
    await lab.init("own")
    lab.etcd = etcd
    await lab.init("outside")
    own = await lab.restart("own")
    await until(lambda: "stores the swarm in its own etcd" in own.get_info().Error)
    lab.etcd = None
    outside = await lab.restart("outside")
    await until(lambda: "stores the swarm in an external etcd" in outside.get_info().Error)


async def test_an_unresponsive_endpoint_triggers_failover(lab, endpoint):
    ways = [socket.create_server(("127.0.0.1", 0)) for _ in range(2)]
    port = int(endpoint.rpartition(":")[2])
    lab.etcd = ExternalEtcd(
        tuple(f"http://127.0.0.1:{w.getsockname()[1]}" for w in ways), "/quiet/"
    )
    with Relay(ways[:1], port) as first, Relay(ways[1:], port):
        node = await lab.init("one")
        await until(lambda: leads(node))
        first.is_silent = True
        await node.get_store().apply(Create(config("written")))
        assert node.get_store().tables.find(Config, "written")
        await node.close()


async def test_transactions_fit_the_default_operation_limit_of_etcd(lab):
    store = (await lab.init("one")).get_store()
    changes = [Create(config(f"many{number}")) for number in range(store.max_changes)]
    await store.apply(*changes)
    assert store.tables.find_named(Config, "many0")


def signed(folder):
    """An etcd's CA, and a certificate by it for both ends."""
    root = ca.generate_root()
    key = ca.generate_key()
    identity = ca.NodeSubject(node_id="etcd", role="manager", cluster_id="x")
    certificate = ca.sign(root, ca.make_csr(key), identity, addresses=("127.0.0.1",))
    files = [folder / name for name in ("ca.pem", "cert.pem", "key.pem")]
    for path, content in zip(files, (root.certificate, certificate, key), strict=True):
        path.write_bytes(content)
    return [str(path) for path in files]


async def test_mutual_tls(nodes, tmp_path):
    authority, certificate, key = signed(tmp_path)
    where = {"cert": certificate, "key": key, "trusted-ca": authority}
    options = [f"--{name}-file={path}" for name, path in where.items()]
    with plain_etcd(tmp_path / "etcd", options=(*options, "--client-cert-auth")) as endpoint:
        nodes.etcd = ExternalEtcd((endpoint,), "/tls/", authority)
        with pytest.raises(SampanError):
            await nodes.init("one")
        nodes.etcd = ExternalEtcd((endpoint,), "/tls/", authority, certificate, key)
        first = await nodes.init("one")
        await first.get_store().apply(Create(config("written")))
        await first.close()


async def test_password_authentication_survives_token_expiry(nodes, tmp_path):
    password = tmp_path / "password"
    with plain_etcd(tmp_path / "etcd") as endpoint:
        ask_for_passwords(endpoint, "/users/")
        nodes.etcd = ExternalEtcd(
            (endpoint,), "/users/", user="sampan", password_file=str(password)
        )
        password.write_text("wrong\n")
        with pytest.raises(SampanError, match="invalid user ID or password"):
            await nodes.init("one")
        assert nodes.nodes["one"].get_info().LocalNodeState == "inactive"
        password.write_text("ahoy\n")
        first = await nodes.init("one")
        await until(lambda: leads(first))
        await first.get_store().apply(Create(config("before")))
        # new users end all tokens, and this one's password is another one now
        etcdctl(endpoint, "user passwd --interactive=false sampan", user="root:r", stdin="new\n")
        etcdctl(endpoint, "user add late:x", "user grant-role late sampan", user="root:r")
        password.write_text("new")
        await first.get_store().apply(Create(config("after")))
        await until(lambda: first.get_store().tables.find(Config, "after"))
        await first.close()


@pytest.fixture
def daemons(tmp_path):
    """Two, and an etcd on the first one's machine."""
    with ExitStack() as stack, Lab(2, "--swarm-etcd-endpoint", "http://10.99.0.1:2379") as lab:
        first = lab.nodes[0]
        etcd = plain_etcd(tmp_path / "etcd", first.address, 2379, netns=first.netns)
        yield lab, stack.enter_context(etcd)  # it outlives the lab, whose managers leave


def test_daemons_survive_the_loss_of_the_leader(daemons):
    lab, endpoint = daemons
    first, second = lab.nodes
    health = ("busybox", "wget", "-qO-", f"{endpoint}/health")
    until_true(lambda: "true" in first.run(*health).stdout)
    swarm = Swarm.form(lab, managers=2)
    assert not first.find_store()
    swarm.create(first, "before", "--network", "host", *SLEEP)
    swarm.until_running(second, "before")
    assert swarm.leader([second]) is first
    first.kill()
    until_true(lambda: swarm.leader([second]) is second)
    swarm.create(second, "after", "--constraint", "node.hostname==node2", *SLEEP)
    swarm.until_running(second, "after")
