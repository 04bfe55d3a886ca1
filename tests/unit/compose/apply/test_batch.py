"""Which plans the engine carries out at one request, and what is told of it."""

import pytest

from sampan.client.errors import EngineError
from sampan.compose.apply.batch import follow_batch, plan_batch
from sampan.compose.apply.containers import ProjectContainers
from sampan.compose.model.attributes import DependsOn, FileReference
from sampan.compose.model.model import FileObject
from sampan.compose.plan.observe import ObservedProject
from unit.compose.plan.test_plan import container_of, project_of, service_of, up

STARTED = DependsOn(condition="service_started")


def pairs_of(project, observed=None, **options):
    return plan_batch(project, up(project, observed or ObservedProject(), **options))


@pytest.fixture
def pairs():
    return pairs_of(project_of(service_of("web", depends_on={"db": STARTED}), service_of("db")))


def test_new_containers_are_batched_with_dependencies_first(pairs):
    actual = [(pair.create.name, pair.after) for pair in pairs]
    assert actual == [("p-db-1", frozenset()), ("p-web-1", {"p-db-1"})]


@pytest.mark.parametrize(
    "changes",
    [
        {"depends_on": {"db": DependsOn(condition="service_healthy")}},
        {"network_mode": "service:db", "networks": {}},
        {"links": ("db",)},
        {"secrets": (FileReference(source="token"),)},
    ],
)
def test_containers_that_need_intermediate_steps_are_not_batched(changes):
    secrets = {"token": FileObject(name="token", content="x")}
    project = project_of(service_of("db"), service_of("web", **changes), secrets=secrets)
    assert not pairs_of(project)


def test_existing_or_unstarted_containers_are_not_batched():
    project = project_of(service_of("web"))
    stopped = container_of(service_of("web"), state="exited", config_hash="other")
    assert not pairs_of(project, ObservedProject(containers=(stopped,)))
    assert not pairs_of(project, start=False)


class Progress(list):
    def report(self, event):
        self.append(f"{event.subject.removeprefix('Container p-')} {event.text}")


def made(name):
    return {"Name": name, "Id": f"id of {name}", "Warnings": ["careful"]}


def test_batch_progress_matches_unbatched_progress(pairs):
    progress = Progress()
    containers = ProjectContainers(())
    names = ("p-db-1", "p-web-1")
    news = [*map(made, names), *({"Name": name, "Started": True} for name in names)]
    assert follow_batch(iter(news), pairs, progress, containers) == ["careful", "careful"]
    assert progress[:4] == ["db-1 Creating", "web-1 Creating", "db-1 Created", "db-1 Starting"]
    assert progress[4:] == ["web-1 Created", "db-1 Started", "web-1 Starting", "web-1 Started"]
    assert containers.map_ids() == {"db": ["id of p-db-1"], "web": ["id of p-web-1"]}


def test_a_failure_is_raised_after_the_batch_has_finished(pairs):
    progress = Progress()
    failure = {"Name": "p-db-1", "Error": {"Status": 409, "Message": "no"}}
    news = iter([made("p-db-1"), failure, made("p-web-1")])
    with pytest.raises(EngineError, match="no"):
        follow_batch(news, pairs, progress, ProjectContainers(()))
    assert progress[-2:] == ["db-1 Error", "web-1 Created"]
