"""The domain labels of services: what is refused, and what the entry nodes are told."""

from base64 import b64encode

import pytest
import trustme
from msgspec.structs import replace

from sampan.errors import Conflict, InvalidArgument, SampanError
from sampan.lib.concurrency.clock import SystemClock
from sampan.swarm.domains.entry_nodes import explain_skipped
from sampan.swarm.domains.restrictions import RestrictionKeeper, release_restrictions
from sampan.swarm.model import Config, Manager, Network, Node, NodeDescription, Secret, TaskStatus
from sampan.swarm.networkmap import NetworkStates
from sampan.swarm.scheduler.filters import FilterPipeline
from sampan.swarm.scheduler.nodeset import NodeInfo
from sampan.swarm.states import NodeState, TaskState
from sampan.wire.extensions.features import FEATURES
from sampan.wire.extensions.labels import (
    DOMAIN,
    DOMAIN_CERTIFICATE,
    DOMAIN_CONFIG,
    DOMAIN_KEEPALIVE,
    DOMAIN_LOGIN,
    DOMAIN_REDIRECT,
    ENTRY,
)
from sampan.wire.services import StackCheck
from sampan.wire.swarm import ConfigSpec, SecretSpec
from simulation import objects

SHOP = {DOMAIN: "shop.test"}
LOGIN = "ann:" + b64encode(b"$2b$10$" + b"a" * 53).decode()


@pytest.fixture(autouse=True)
def swarm(manager):
    manager.network("ingress", ingress=True, vni=1)
    add_node(manager, 1)
    add_node(manager, 2, "worker")


def add_node(manager, number, role="manager", features=FEATURES):
    node = objects.node(
        f"n{number}",
        NodeState.READY,
        role=role,
        manager=Manager(addr="") if role == "manager" else None,
        description=NodeDescription(hostname=f"n{number}", features=features),
        data_path_addr=f"192.0.2.{number}",
    )
    manager.put(node)
    return node


def set_entry(manager, name, value):
    node = manager.store.tables.find(Node, name)
    spec = replace(node.spec, Labels={ENTRY: value})
    manager.do(manager.control.nodes.update(name, node.version, spec))


def add_task(manager, number, state=TaskState.RUNNING, image_port=0):
    task = objects.task(
        f"t{number}",
        status=TaskStatus(state=state, domain_port=image_port),
        service_id=manager.web.id,
        service_labels=manager.web.spec.Labels,
        node_id="n2",
        networks=(objects.place("ingressid", f"10.0.0.{number}/24"),),
    )
    manager.put(task)
    return task


def get_networks(manager, node="n1"):
    return NetworkStates(manager.store.tables).get_node_networks(node, data_path_port=4789)


def get_site(manager):
    return get_networks(manager).domains.sites["shop.test"]


def store_restrictions(manager):
    for changes in list(RestrictionKeeper(manager.store, SystemClock()).plan("")):
        manager.do(manager.store.apply(*changes))


@pytest.mark.parametrize(
    ("parts", "message"),
    [
        ({"Labels": {DOMAIN: "*.shop.test"}}, "is invalid"),
        ({"Labels": {DOMAIN_LOGIN: LOGIN}}, "no effect without"),
        ({"Labels": {DOMAIN_CONFIG: "rules"}}, "no effect without"),
        ({"Labels": SHOP | {DOMAIN_CONFIG: ""}}, "is invalid"),
        ({"Labels": SHOP | {f"{DOMAIN}.confg": "rules"}}, f"did you mean {DOMAIN_CONFIG}"),
        ({"Labels": SHOP | {DOMAIN_LOGIN: "ann:plain"}}, "is invalid"),
        ({"Labels": SHOP | {DOMAIN_KEEPALIVE: "true"}}, "reused connections"),
        ({"Labels": SHOP | {DOMAIN_REDIRECT: "shop.test"}}, "is in both"),
        ({"Labels": SHOP, "Env": [f"{DOMAIN_LOGIN}={LOGIN}"]}, "protects nothing"),
        ({"Labels": SHOP, "Mode": objects.job()}, "on a job"),
        ({"Labels": SHOP, "on": ["host"]}, "host network"),
        ({"Labels": SHOP, "ports": [objects.port(80, 443)]}, "publishes port 443"),
    ],
)
def test_unusable_labels_are_refused_before_any_change(manager, parts, message):
    with pytest.raises(InvalidArgument, match=message):
        manager.control.services.check_stack(StackCheck(Services=[objects.spec(**parts)]))
    with pytest.raises(InvalidArgument, match=message):
        manager.service(**parts)


def test_container_labels_become_service_labels(manager):
    manager.service(ContainerSpec={"Image": "nginx", "Labels": SHOP | {"tier": "web"}})
    assert manager.web.spec.Labels == SHOP
    assert manager.web.spec.TaskTemplate.ContainerSpec.Labels == {"tier": "web"}


def test_a_domain_keeps_its_stack_its_ports_and_the_ingress_network(manager):
    manager.service(Labels=SHOP | {"com.docker.stack.namespace": "shop"})
    with pytest.raises(InvalidArgument, match="belongs to service web"):
        manager.service(name="other", Labels={DOMAIN: "shop.test/api"})
    with pytest.raises(InvalidArgument, match="publishes port 80"):
        manager.service(name="other", ports=[objects.port(80, 80)])
    with pytest.raises(SampanError, match="depends on it"):
        manager.do(manager.control.networks.remove(manager.store.tables.all(Network)[0]))
    add_task(manager, 1)
    manager.update()
    with pytest.raises(SampanError, match="until service web has replaced"):
        manager.do(manager.control.networks.remove(manager.store.tables.all(Network)[0]))


def test_only_the_first_domain_warns_about_unencrypted_requests(manager):
    first, second = (
        manager.do(manager.control.services.create(objects.spec(name, Labels={DOMAIN: domain})))
        for name, domain in (("web", "shop.test"), ("blog", "blog.test"))
    )
    assert "--opt encrypted" in first.Warnings[0]
    assert not second.Warnings
    assert not manager.update(Labels=SHOP).Warnings


def test_the_entry_label_adds_and_removes_nodes(manager):
    manager.service(Labels=SHOP)
    assert get_networks(manager, "n2").domains is None
    with pytest.raises(InvalidArgument, match="needs an entry node"):
        set_entry(manager, "n1", "false")
    with pytest.raises(InvalidArgument, match="use true or false"):
        set_entry(manager, "n2", "ture")
    set_entry(manager, "n2", "true")
    assert get_networks(manager, "n2").domains.peers == ("192.0.2.1",)
    with pytest.raises(InvalidArgument, match="its own CA"):
        manager.service(name="wiki", Labels={DOMAIN: "wiki.internal"})
    set_entry(manager, "n1", "false")
    assert not get_networks(manager).routes


def test_a_sixth_entry_node_is_refused_or_skipped(manager):
    manager.service(Labels=SHOP)
    for number in range(3, 7):
        add_node(manager, number)
    with pytest.raises(InvalidArgument, match="6 entry nodes are too many"):
        set_entry(manager, "n2", "true")
    joined = add_node(manager, 7)
    assert get_networks(manager, "n7").domains is None
    assert "already has 5" in explain_skipped(joined)
    manager.update(Labels=SHOP, image="nginx:2")
    with pytest.raises(InvalidArgument, match="too many"):
        manager.update(Labels={DOMAIN: "new.test"})


def test_an_older_node_gets_neither_routes_nor_tasks(manager):
    manager.service(Labels=SHOP)
    task = add_task(manager, 1)
    old = add_node(manager, 3, features=())
    networks = get_networks(manager, "n3")
    assert (networks.routes, networks.ingress, networks.domains) == ((), (), None)
    assert "too old" in explain_skipped(old)
    assert "too old" in FilterPipeline(task, manager.store.tables).explain([NodeInfo(old)])
    with pytest.raises(InvalidArgument, match="upgrade or demote n3"):
        manager.service(name="blog", Labels={DOMAIN: "blog.test"})


def test_each_ready_task_keeps_its_own_port_and_login_during_an_update(manager):
    manager.service(Labels=SHOP | {DOMAIN_LOGIN: LOGIN})
    add_task(manager, 1, image_port=3000)
    manager.update(Labels={DOMAIN: "shop.test:8000"})
    add_task(manager, 2)
    add_task(manager, 3, TaskState.STARTING)
    assert get_networks(manager).routes[0].backends == (("10.0.0.1", 3000), ("10.0.0.2", 8000))
    assert get_site(manager).routes[0].login == LOGIN


def test_requests_wait_only_if_a_task_is_expected(manager):
    manager.service(Labels=SHOP)
    assert get_site(manager).routes[0].is_expected
    manager.update(Labels=SHOP, replicas=0)
    assert not get_site(manager).routes[0].is_expected


def test_restrictions_outlast_their_service_until_released(manager):
    labels = {DOMAIN: "shop.test/admin", DOMAIN_LOGIN: LOGIN, DOMAIN_CONFIG: "rules"}
    with pytest.raises(InvalidArgument, match="config rules doesn't exist"):
        manager.service(name="admin", Labels=labels)
    manager.put(Config(id="c1", spec=ConfigSpec(Name="rules", Data=b64encode(b"abort").decode())))
    manager.service(name="admin", Labels=labels)
    manager.service(Labels=SHOP)
    store_restrictions(manager)
    with pytest.raises(SampanError, match="in use by the following service: admin"):
        manager.do(manager.control.configs.remove("rules"))
    with pytest.raises(Conflict):
        manager.do(release_restrictions(manager.store, "shop.test/admin"))

    manager.do(manager.control.services.remove("admin"))
    store_restrictions(manager)
    assert get_site(manager).snippet == "abort"
    manager.do(manager.control.configs.remove("rules"))
    assert "sampan domains release shop.test" in get_site(manager).error
    assert manager.do(release_restrictions(manager.store, "shop.test"))
    assert not get_site(manager).error
    assert [route.login for route in get_site(manager).routes] == [None, LOGIN]

    manager.service(name="admin", Labels={DOMAIN: "shop.test/admin"})
    assert [route.login for route in get_site(manager).routes] == [None, None]


def test_a_certificate_needs_its_key_and_must_cover_the_domain(manager):
    leaf = trustme.CA().issue_cert("shop.test")
    for name, pem in (("crt", leaf.cert_chain_pems[0]), ("key", leaf.private_key_pem)):
        data = b64encode(pem.bytes()).decode()
        manager.put(Secret(id=name, spec=SecretSpec(Name=f"shop_{name}", Data=data)))
    labels = SHOP | {"com.docker.stack.namespace": "shop", DOMAIN_CERTIFICATE: "crt, key"}
    with pytest.raises(InvalidArgument, match="unencrypted key"):
        manager.service(Labels=labels | {DOMAIN_CERTIFICATE: "crt"})
    with pytest.raises(InvalidArgument, match="doesn't cover www"):
        manager.service(Labels=labels | {DOMAIN_REDIRECT: "www.shop.test"})
    manager.service(Labels=labels)
    assert "PRIVATE KEY" in get_site(manager).certificate
