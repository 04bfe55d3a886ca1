"""Nodes, as managers change and show them."""

import asyncio

import pytest
from msgspec.structs import replace

from sampan.errors import InvalidArgument, SampanError
from sampan.swarm.control.nodes import ManagerState
from sampan.swarm.model import Manager, Node, NodeDescription, NodeStatus
from sampan.swarm.states import NodeState
from sampan.swarm.store.interface import Update, update_node
from sampan.wire.swarm import NodeSpec
from simulation.objects import node
from unit.swarm.control.conftest import PRECONDITION, refused, shown, where


def test_a_node_is_shown_as_dockerd_shows_it(manager):
    parts = {"description": NodeDescription(hostname="vm"), "manager": Manager(addr="[::1]:2377")}
    status = NodeStatus(state=NodeState.READY, addr="127.0.0.1")
    manager.put(node("n1", role="manager", status=status, **parts), node("n2"))
    manager.parts.states = {"n1": ManagerState(is_leader=True, is_reachable=True)}
    view = shown(manager.control.nodes.inspect("vm"))
    assert view["Spec"] == {"Labels": {}, "Role": "manager", "Availability": "active"}
    assert view["Status"] == {"State": "ready", "Addr": "127.0.0.1"}
    assert view["ManagerStatus"] == {
        "Leader": True,
        "Reachability": "reachable",
        "Addr": "[::1]:2377",
    }
    assert "ManagerStatus" not in shown(manager.control.nodes.inspect("n2"))


def change(manager, name, version=0, **members):
    version = version or manager.store.tables.find(Node, name).version
    given = {"Role": "worker", "Availability": "active", **members}
    manager.do(manager.control.nodes.update(name, version, NodeSpec(**given)))


def test_the_last_manager_cannot_be_demoted(manager):
    manager.put(node("n1", role="manager"))
    why = f"{PRECONDITION}attempting to demote the last manager of the swarm"
    with refused(why, InvalidArgument):
        change(manager, "n1")


def test_a_demotion_may_not_lose_the_quorum(manager):
    for name in ("n1", "n2", "n3"):
        manager.put(node(name, role="manager"))
        manager.parts.states[name] = ManagerState(is_leader=name == "n1", is_reachable=name != "n3")
    with pytest.raises(InvalidArgument, match="loss of quorum"):
        change(manager, "n2")
    change(manager, "n3")


def test_invalid_roles_and_availabilities_are_refused(manager):
    manager.put(node("n1"))
    with pytest.raises(InvalidArgument, match='invalid Role: "xx"'):
        change(manager, "n1", Role="xx")
    with pytest.raises(InvalidArgument, match='invalid Availability: "xx"'):
        change(manager, "n1", Availability="xx")
    change(manager, "n1", Availability="drain", Labels={"a": "b"})
    assert manager.store.tables.find(Node, "n1").spec.Availability == "drain"


def test_a_node_leaves_the_list_when_it_is_gone_or_forced(manager):
    manager.put(node("n1", role="manager", manager=Manager(addr="x")))
    manager.put(node("n2", NodeState.READY), node("n3", NodeState.DOWN))
    nodes = manager.control.nodes
    with pytest.raises(InvalidArgument, match="must be demoted to worker before removal"):
        manager.do(nodes.remove("n1", force=True))
    with pytest.raises(InvalidArgument, match="node n2 is not down and can't be removed"):
        manager.do(nodes.remove("n2"))
    manager.do(nodes.remove("n2", force=True))
    manager.do(nodes.remove("n3"))
    assert [view.ID for view in nodes.list(where())] == ["n1"]


def test_the_removal_of_a_node_waits_for_its_demotion(manager):
    manager.put(Node(id="n1", spec=NodeSpec(Role="worker"), role="manager"))

    async def both():
        removal = asyncio.create_task(manager.control.nodes.remove("n1", force=True))
        await asyncio.sleep(0)
        await update_node(manager.store, "n1", lambda stored: replace(stored, role="worker"))
        await removal

    manager.do(both())
    assert manager.store.tables.all(Node) == []


def test_invalid_node_filter_values_are_reported(manager):
    with pytest.raises(SampanError, match="Invalid role filter: 'x'"):
        manager.control.nodes.list(where(role="x"))


def test_a_node_status_change_causes_no_version_conflict(manager):
    manager.put(node("n1"))
    seen = manager.store.tables.find(Node, "n1")
    manager.do(manager.store.apply(Update(seen)))  # as the dispatcher does
    change(manager, "n1", seen.version, Availability="drain")
    with pytest.raises(SampanError, match="update out of sequence"):
        change(manager, "n1", seen.version, Availability="drain")
