"""The order of an atomic stack's deploy, and what each kind of failure leaves."""

from asyncio import sleep

import pytest
from msgspec.structs import replace

from sampan.errors import InvalidArgument
from sampan.recorder.swarm.timeline import extend_service_timeline
from sampan.swarm.model import Manager, Service
from sampan.swarm.states import NodeState, TaskState
from sampan.wire.projects.stacks import StackDeployRequest
from sampan.wire.recorder.records import RecordedFact, SubjectTimeline
from simulation.agents import Behaviour
from simulation.objects import GLOBAL, GLOBAL_JOB, change, job, port
from simulation.stacks import NAME, database, migration, service


def cron(image):
    return service(
        "cron", image, Mode=job(), UpdateConfig=None, Labels={"org.sampan.schedule": "0 0 29 2 *"}
    )


def app(migrate, web):
    return migration(migrate), service("web", web, 2, needs=["migrate"])


async def test_services_start_in_dependency_order_and_an_unchanged_deploy_does_nothing(stack):
    web = service("web", needs=["migrate"], Mode=GLOBAL)
    services = web, cron("v1"), migration(needs=["db"]), database(stack.nodes[0])
    await stack.deploy(*services)
    order = [task.service_name for task in stack.started.values()]
    assert order == ["shop_db", "shop_migrate", *["shop_web"] * 3]
    assert {event.Subject: event.Text for event in stack.events} == {
        "Service shop_db": "Ready",
        "Service shop_migrate": "Completed",
        "Service shop_web": "Ready",
        "Service shop_cron": "Scheduled",
    }
    revision = stack.tables.revision
    await stack.deploy(*services)
    assert (stack.tables.revision, stack.states) == (revision, ["active"])


async def test_updates_keep_one_replica_on_each_node(stack):
    for version in ("v1", "v2", "v3"):
        await stack.deploy(database(stack.nodes[0]), service("web", version, len(stack.nodes)))
        assert {task.node_id for task in stack["web"].running} == set(stack.nodes)


async def test_why_names_the_failed_change_instead_of_the_last_local_update(stack):
    await stack.deploy(service("web"))
    await stack.fail(service("web", "broken"))
    tables = stack.swarm.store.tables
    failure = RecordedFact(Subject="shop_web", Kind="swarm", Time=1, What="failed to update")
    local = SubjectTimeline(Subject="shop_web", Headline=failure, IsOpen=True, Context="new image")
    story = extend_service_timeline(local, tables.find_named(Service, "shop_web"), tables, 0, 0)
    assert story.Context.startswith("in change 2, service web didn't become ready")
    assert story.Lines[-1].endswith("last words")


async def test_a_failure_restores_all_services_and_their_scale(stack):
    await stack.deploy(service("api"), service("web", "v1", 2), service("old"), cron("v1"))
    serving = {task.id for task in stack["web"].running}
    web = service("web", "broken", 3, needs=["api", "new"])
    error = await stack.fail(service("api", "v2", 2), service("new"), web, cron("v2"), Prune=True)
    assert error.startswith("service web didn't become ready: its task on node-")
    assert error.endswith("last words\nshop was rolled back to release 1")
    assert stack.images == dict.fromkeys(["api", "web", "old", "cron"], "v1")
    assert stack["api"].images == {"v1": 1}
    assert {task.id for task in stack["web"].wanted} == serving
    assert stack.states == ["active", "failed", "done"]
    assert (stack.view.Problem, stack.view.Modified) == ("", [])
    preview = await stack.api.preview_deploy(NAME, StackDeployRequest(Services=[web]))
    assert preview.Warnings[0].startswith("this version failed in change 2")


@pytest.mark.parametrize("versions", [("broken", "v2"), ("v2", "broken")])
async def test_no_rollback_follows_a_migration_and_a_rollback_runs_none(stack, versions):
    await stack.swarm.keep_history(1)
    await stack.deploy(*app("v1", "v1"))
    assert "because the migration migrate has begun" in await stack.fail(*app(*versions))
    assert "between releases 1 and 2; changed: migrate; unchanged: web" in stack.view.Problem
    assert (stack["web"].images, stack.states) == ({"v1": 2}, ["done", "failed"])
    assert "between releases 1 and 3" in await stack.fail(service("web", "broken"))
    await stack.roll_back()
    await sleep(30)
    assert stack.images == {"migrate": "v1", "web": "v1"}
    assert (stack.view.Problem, stack.view.Modified) == ("", [])
    await stack.deploy(*app("v3", "v3"))
    assert stack.list_starts("migrate") == ["v1", versions[0], "v3"]


async def test_a_migration_that_never_started_is_rolled_back_and_does_not_start_later(stack):
    await stack.deploy(*app("v1", "v1"))
    assert "rolled back to release 1" in await stack.fail(*app("missing", "v2"))
    error = await stack.fail(migration("v2", Placement={"Constraints": ["node.labels.a==b"]}))
    assert "no suitable node" in error
    assert "rolled back to release 1" in error
    await stack.swarm.add_nodes(1, a="b")
    await sleep(30)
    assert stack.list_starts("migrate") == ["v1"]


async def test_a_migration_on_a_lost_node_fails_and_is_not_repeated(stack):
    await stack.deploy(*app("v1", "v1"))
    deploy = await stack.begin(*app("v2", "v2"))
    await stack.until_started("migrate", "v2")
    node_id = stack["migrate"].wanted[0].node_id
    await stack.swarm.node_state(node_id, NodeState.DOWN)
    assert "its outcome is unknown" in await stack.await_result(deploy)
    await stack.new_leader()
    with pytest.raises(InvalidArgument, match="may still be running on node-"):
        await stack.begin(*app("v2", "v2"))
    await stack.swarm.node_state(node_id, NodeState.READY)
    await sleep(30)
    assert stack.list_starts("migrate") == ["v1", "v2"]
    await stack.deploy(*app("v2", "v2"))
    assert stack.list_starts("migrate") == ["v1", "v2", "v2"]


async def test_a_stop_first_update_is_reverted_only_if_it_fails_itself(stack):
    node_id = stack.nodes[0]
    await stack.deploy(database(node_id), service("web"))
    assert (await stack.fail(database(node_id, "broken"))).endswith("shop remains at release 1")
    assert stack["db"].images == {"v1": 1}
    await stack.fail(database(node_id, "v2"), service("web", "broken", needs=["db"]))
    assert "the new version of db has not run side by side" in stack.view.Problem
    assert stack.images == {"db": "v2", "web": "v1"}


async def test_a_previous_version_that_no_longer_starts_is_reported(stack):
    await stack.deploy(database(stack.nodes[0]))
    stack.swarm.behave(is_ready=False)
    error = await stack.fail(database(stack.nodes[0], "v2"))
    assert "the previous version of db is not ready either" in error
    assert "not ready: db" in stack.view.Problem
    stack.swarm.behave()
    await stack.roll_back()
    assert (stack["db"].images, stack.view.Problem) == ({"v1": 1}, "")


@pytest.mark.parametrize("condition", ["any", "none"])
async def test_repeating_a_failed_first_deploy_succeeds_only_if_the_service_works(stack, condition):
    web = service("web", "broken", RestartPolicy={"Condition": condition})
    await stack.fail(web)
    await stack.fail(web)
    assert (stack.images, stack.view.Problem) == ({"web": "broken"}, "")
    stack.swarm.behave()
    await stack.deploy(web)
    assert len(stack["web"].running) == 1


async def test_a_service_may_complete_if_it_is_not_restarted(stack):
    stack.swarm.agents.behave = lambda _: Behaviour(runs_for_s=0.3, ends=TaskState.COMPLETE)
    for image in ("v1", "v2"):
        await stack.deploy(service("setup", image, RestartPolicy={"Condition": "on-failure"}))
    await stack.roll_back()
    assert "exited (0)" in await stack.fail(service("web"))


async def test_a_renamed_service_starts_after_the_old_one_has_left_its_volume(stack):
    await stack.deploy(database(stack.nodes[0]))
    old = stack["db"]
    deploy = await stack.begin(database(stack.nodes[0], "broken", "store"), Prune=True)
    await stack.until_started("store", "broken")
    assert old.tasks() == []
    assert "may have taken over the data of db" in await stack.await_result(deploy)
    await stack.roll_back()
    assert stack.images == {"db": "v1"}


async def test_a_published_port_moves_only_from_a_service_that_is_removed(stack):
    ports = [port(80, 8080)]
    await stack.deploy(service("web", ports=ports))
    with pytest.raises(InvalidArgument, match="first deploy web without that port"):
        await stack.begin(service("proxy", ports=ports), service("web"))
    await stack.deploy(service("proxy", ports=ports), Prune=True)
    assert stack["proxy"].record.endpoint.ports[0].PublishedPort == 8080
    await stack.roll_back()
    assert stack["web"].record.endpoint.ports[0].PublishedPort == 8080


async def test_all_refusals_come_at_once_and_nothing_changes(stack):
    await stack.services.create(service("taken", ports=[port(80, 8080)]).Spec)
    node = stack.swarm.node(stack.nodes[0])
    older = replace(node.description, features=())
    await change(stack.swarm.store, node, description=older, manager=Manager(addr="a:1"))
    services = [
        service("fine"),
        service("taken"),
        service("web", ports=[port(80, 8080)], needs=["web"]),
        service("db", Labels={"org.sampan.update.snapshot": "true"}),
        service("everywhere", Mode=GLOBAL_JOB),
        service("placed", Placement={"Constraints": ["nonsense"]}),
        service("scaled", Labels={"org.sampan.scale.cpu": "much"}),
        service("lost", on=["nowhere"]),
    ]
    preview = await stack.api.preview_deploy(NAME, StackDeployRequest(Services=services))
    with pytest.raises(InvalidArgument, match="network nowhere not found") as refused:
        await stack.begin(*services)
    assert refused.value.message.splitlines()[:-1] == preview.Refusals
    for words in (
        "upgrade or demote node-0",
        "shop_taken already exists",
        "port '8080'",
        "cycle",
        "no snapshots",
        "replicated-job",
        "service placed: ",
        "service scaled: ",
    ):
        assert words in refused.value.message
    assert (list(stack.images), stack.api.list()) == (["taken"], [])
    with pytest.raises(InvalidArgument, match="1 MiB"):
        await stack.begin(service("big", Env=["A=" + "a" * (1 << 20)]))


async def test_new_credentials_make_no_release_and_survive_a_rollback(stack):
    for image, token in (("app:1", "first"), ("app:2", "second"), ("app:2", "third")):
        await stack.deploy(replace(service("web", image), RegistryAuth=token))
    await stack.roll_back()
    assert (stack["web"].record.registry_auth, stack.view.Release) == ("third", 3)
