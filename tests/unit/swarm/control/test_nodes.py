"""Nodes, as managers change and show them."""

import asyncio

import pytest
from msgspec.structs import replace

from sampan.errors import InvalidArgument, SampanError
from sampan.swarm.control.nodes import ManagerState
from sampan.swarm.model import Manager, Node, NodeDescription, NodeStatus
from sampan.swarm.states import NodeState
from sampan.swarm.store.interface import update_node
from sampan.wire.filters import Filters
from sampan.wire.swarm import NodeSpec
from unit.swarm.control.conftest import shown

PRECONDITION = "rpc error: code = FailedPrecondition desc = "


def test_a_node_is_shown_as_dockerd_shows_it(manager):
    description = NodeDescription(hostname="vm", os="linux", architecture="x86_64")
    manager.node(
        "n1",
        "manager",
        description=description,
        status=NodeStatus(state=NodeState.READY, addr="127.0.0.1"),
        manager=Manager(addr="127.0.0.1:2377"),
    )
    manager.managers.found = {"n1": ManagerState(leads=True, is_reachable=True)}
    view = shown(manager.control.nodes.inspect("vm"))
    assert view["Spec"] == {"Labels": {}, "Role": "manager", "Availability": "active"}
    assert view["Status"] == {"State": "ready", "Addr": "127.0.0.1"}
    assert view["ManagerStatus"] == {
        "Leader": True,
        "Reachability": "reachable",
        "Addr": "127.0.0.1:2377",
    }
    manager.node("n2")
    assert "ManagerStatus" not in shown(manager.control.nodes.inspect("n2"))


def change(manager, name, **members):
    version = manager.store.tables.find(Node, name).version
    given = {"Role": "worker", "Availability": "active", **members}
    manager.do(manager.control.nodes.update(name, version, NodeSpec(**given)))


def test_the_last_manager_stays_one(manager):
    manager.node("n1", "manager")
    with pytest.raises(InvalidArgument) as caught:
        change(manager, "n1")
    text = "attempting to demote the last manager of the swarm"
    assert caught.value.message == PRECONDITION + text


def test_a_demotion_may_not_lose_the_quorum(manager):
    for name in ("n1", "n2", "n3"):
        manager.node(name, "manager")
    manager.managers.found = {
        "n1": ManagerState(leads=True, is_reachable=True),
        "n2": ManagerState(leads=False, is_reachable=True),
        "n3": ManagerState(leads=False, is_reachable=False),
    }
    with pytest.raises(InvalidArgument, match="loss of quorum"):
        change(manager, "n2")
    change(manager, "n3")


def test_nodes_take_only_known_words(manager):
    manager.node("n1")
    with pytest.raises(InvalidArgument, match='invalid Role: "xx"'):
        change(manager, "n1", Role="xx")
    with pytest.raises(InvalidArgument, match='invalid Availability: "xx"'):
        change(manager, "n1", Availability="xx")
    change(manager, "n1", Availability="drain", Labels={"a": "b"})
    assert manager.store.tables.find(Node, "n1").spec.Availability == "drain"


def test_a_node_leaves_the_list_when_it_is_gone_or_forced(manager):
    manager.node("n1", "manager", manager=Manager(addr="x"))
    manager.node("n2", status=NodeStatus(state=NodeState.READY))
    manager.node("n3", status=NodeStatus(state=NodeState.DOWN))
    nodes = manager.control.nodes
    with pytest.raises(InvalidArgument, match="must be demoted to worker before removal"):
        manager.do(nodes.remove("n1", force=True))
    with pytest.raises(InvalidArgument, match="node n2 is not down and can't be removed"):
        manager.do(nodes.remove("n2"))
    manager.do(nodes.remove("n2", force=True))
    manager.do(nodes.remove("n3"))
    assert [each.ID for each in nodes.list(Filters())] == ["n1"]


def test_the_removal_of_a_node_waits_for_its_demotion(manager):
    manager.put(Node(id="n1", spec=NodeSpec(Role="worker"), role="manager"))

    async def both():
        removal = asyncio.create_task(manager.control.nodes.remove("n1", force=True))
        await asyncio.sleep(0)
        await update_node(manager.store, "n1", lambda node: replace(node, role="worker"))
        await removal

    manager.do(both())
    assert manager.store.tables.all(Node) == []


def test_wrong_values_of_node_filters_are_told(manager):
    with pytest.raises(SampanError, match="Invalid role filter: 'x'"):
        manager.control.nodes.list(Filters({"role": ("x",)}))
