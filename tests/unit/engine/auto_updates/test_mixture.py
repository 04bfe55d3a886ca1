"""When a release counts as half installed, and which command undoes it."""

import pytest
from msgspec.structs import replace

from sampan.engine.auto_updates.mixture import (
    BegunRelease,
    describe_mixture,
    find_mixture,
    is_settled,
    plan_rollback,
)
from sampan.engine.containers.record import RunState
from sampan.wire.containers import CreateRequest
from sampan.wire.replacement import FailedUpdate, ProjectChange, ReplacedContainer
from unit.engine.containers.samples import container

SERVICE = "com.docker.compose.service"
BEGUN = BegunRelease(
    project="shop",
    repository="example/shop",
    tag="1.2",
    begun_s=100,
    images=["new"],
    formers=dict.fromkeys(("migrate", "web", "worker"), "old"),
    migrations=["migrate"],
    has_snapshots=True,
)


def make_replicas(*, stopped=(), **images):
    replicas = []
    for service, image in images.items():
        state = RunState(pid=0 if service in {"migrate", *stopped} else 7, started_ns=1)
        replica = container(service, Labels={SERVICE: service}, state=state)
        replicas.append(replace(replica, id=service, image_id=image))
    return replicas


def make_change(number, replaced, failed=(), command="auto-update", time_s=100):
    formers = [
        ReplacedContainer(Id="", Name="", Images=[], Config=CreateRequest(Labels={SERVICE: name}))
        for name in replaced
    ]
    failures = [FailedUpdate(Service=name, Reason="") for name in failed]
    return ProjectChange(
        Number=number, Time=time_s, Command=command, Replaced=formers, Failed=failures
    )


def list_behind(begun, replicas):
    mixture = find_mixture(begun, replicas)
    return [replica.name for replica in mixture.behind] if mixture else []


@pytest.mark.parametrize(
    ("migrate", "web", "worker", "behind"),
    [
        ("old", "old", "old", []),
        ("new", "new", "new", []),
        ("new", "old", "new", ["web"]),
        ("new", "old", "old", ["web", "worker"]),
        ("old", "old", "new", ["web"]),
        ("new", "the owner's", "new", []),
    ],
)
def test_services_are_behind_if_others_or_the_data_are_ahead(migrate, web, worker, behind):
    assert list_behind(BEGUN, make_replicas(migrate=migrate, web=web, worker=worker)) == behind


def test_a_failed_migration_counts_until_its_container_is_replaced():
    replicas = make_replicas(migrate="old", web="old", worker="old")
    assert list_behind(replace(BEGUN, failed_migration="migrate"), replicas) == ["web", "worker"]
    assert list_behind(replace(BEGUN, failed_migration="gone"), replicas) == []


def test_a_second_release_must_reach_those_that_had_the_first():
    begun = replace(BEGUN, images=["new", "newer"])
    assert list_behind(begun, make_replicas(migrate="newer", web="newer", worker="new")) == [
        "worker"
    ]
    assert plan_rollback(begun, [make_change(1, ["migrate"])]) is None


def test_a_service_that_was_stopped_counts_once_it_runs():
    begun = replace(BEGUN, waiting=["worker"])
    images = {"migrate": "new", "web": "new", "worker": "old"}
    resting = make_replicas(**images, stopped=["worker"])
    assert list_behind(begun, resting) == []
    assert not is_settled(begun, resting)
    assert list_behind(begun, make_replicas(**images)) == ["worker"]


def test_a_release_is_remembered_while_the_project_is_down():
    assert not is_settled(BEGUN, [])
    assert is_settled(BEGUN, make_replicas(migrate="new", web="new", worker="new"))


@pytest.mark.parametrize(
    ("later", "words"),
    [
        ([], "rollback --with-data"),
        ([make_change(3, ["db"])], "rollback --with-data migrate web"),
        ([make_change(3, ["worker"])], "rollback --with-data migrate web worker"),
        ([make_change(3, ["web"], command="up")], ""),
    ],
)
def test_the_command_undoes_this_release_and_nothing_else(later, words):
    earlier = make_change(1, ["migrate", "web", "worker"], time_s=50)
    changes = [earlier, make_change(2, ["migrate"], ["web"]), *later]
    assert " ".join(plan_rollback(BEGUN, changes) or ()) == words


def test_without_snapshots_nothing_is_promised_for_the_data():
    begun = replace(BEGUN, has_snapshots=False)
    mixture = find_mixture(begun, make_replicas(migrate="new", web="old", worker="new"))
    finding = describe_mixture(begun, mixture, [make_change(1, ["migrate", "worker"], ["web"])])
    assert finding.command == "sampan compose -p shop rollback"
    assert "no snapshot has the earlier data" in finding.detail
