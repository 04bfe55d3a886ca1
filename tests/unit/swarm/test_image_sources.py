"""From which node a task gets its image."""

import pytest

from sampan.errors import Denied, NotFound
from sampan.swarm.image_sources import ImageQuery, ImageSources, check_private_access, find_sources
from sampan.swarm.model import Service
from sampan.swarm.states import NodeState, TaskState
from simulation.objects import node, spec, task
from simulation.store import MemoryStore

FIXED = f"app:1@sha256:{'0' * 64}"


class Store(MemoryStore):
    def __init__(self):
        super().__init__()
        for number in range(1, 5):
            self.node(f"n{number}")
        self.service("s")

    def node(self, name, state=NodeState.READY, addr="192.0.2.1:7946"):
        self.tables.put(node(name, state, exchange_addr=addr))

    def service(self, name, auth=""):
        self.tables.put(Service(id=name, spec=spec(name, image=FIXED), registry_auth=auth))

    def task(self, at, state, *, service="s", image=FIXED, version=1):
        where = {"service_id": service, "spec_version": version, "node_id": at}
        self.tables.put(made := task(f"{service}-{at}", state, image=image, **where))
        return made

    def sources(self, asking):
        sources = find_sources(self.tables, asking)
        return {source.node for source in sources.nodes}, sources.is_pulling


@pytest.fixture
def swarm():
    return Store()


def test_the_first_node_pulls_from_the_registry_and_the_others_wait(swarm):
    first, second = (swarm.task(name, TaskState.PREPARING) for name in ("n1", "n2"))
    assert swarm.sources(first) == (set(), False)
    assert swarm.sources(second) == ({"n1"}, True)


def test_any_node_with_the_image_is_a_source(swarm):
    swarm.task("n1", TaskState.RUNNING)
    swarm.task("n2", TaskState.READY)
    swarm.task("n3", TaskState.PREPARING)
    assert swarm.sources(swarm.task("n4", TaskState.PREPARING)) == ({"n1", "n2"}, False)


def test_when_the_first_node_fails_the_next_node_pulls(swarm):
    swarm.task("n1", TaskState.REJECTED)
    assert swarm.sources(swarm.task("n2", TaskState.PREPARING)) == (set(), False)


@pytest.mark.parametrize("missing", [{"state": NodeState.DOWN}, {"addr": ""}])
def test_nodes_that_cannot_serve_the_image_are_excluded(swarm, missing):
    swarm.node("n1", **missing)
    swarm.task("n1", TaskState.RUNNING)
    assert swarm.sources(swarm.task("n2", TaskState.PREPARING)) == (set(), False)


def test_a_tagged_image_is_shared_only_within_one_version_of_one_service(swarm):
    swarm.task("n1", TaskState.RUNNING, image="app:1")
    swarm.service("other")
    swarm.task("n2", TaskState.RUNNING, image="app:1", service="other", version=2)
    new = swarm.task("n3", TaskState.PREPARING, image="app:1", version=2)
    assert swarm.sources(new) == (set(), False)
    swarm.task("n4", TaskState.RUNNING, image="app:1", version=2)
    assert swarm.sources(new) == ({"n4"}, False)


def test_a_private_image_is_shared_only_with_holders_of_its_credentials(swarm):
    swarm.service("private", auth="secret")
    swarm.service("same", auth="secret")
    swarm.task("n1", TaskState.RUNNING, service="private")
    assert swarm.sources(swarm.task("n2", TaskState.PREPARING)) == (set(), False)
    same = swarm.task("n3", TaskState.PREPARING, service="same")
    assert swarm.sources(same) == ({"n1"}, False)
    sources = ImageSources(swarm)
    assert sources.get_allowed_image("n1", ImageQuery(task=same.id, node="n3")) == FIXED
    with pytest.raises(Denied):
        sources.get_allowed_image("n1", ImageQuery(task="s-n2", node="n2"))
    with pytest.raises(Denied):
        sources.get_allowed_image("n1", ImageQuery(task=same.id, node="n2"))
    with pytest.raises(NotFound):
        sources.find("n2", ImageQuery(task=same.id))


def test_managers_serve_a_private_image_only_with_its_credentials(swarm):
    open_task = swarm.task("n1", TaskState.PREPARING)
    check_private_access(swarm.tables, open_task)
    swarm.service("private", auth="secret")
    check_private_access(swarm.tables, swarm.task("n2", TaskState.PREPARING, service="private"))
    with pytest.raises(Denied):
        check_private_access(swarm.tables, open_task)
