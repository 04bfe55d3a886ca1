"""What `up` and `down` decide: pure, on made-up projects and observations."""

from pathlib import Path

import pytest

from sampan.compose.apply.references import hash_resolved_service, resolve_references
from sampan.compose.model.attributes import BindOptions, DependsOn, VolumeMount
from sampan.compose.model.hashes import hash_network
from sampan.compose.model.labels import CONFIG_HASH, NETWORK, PROJECT, VERSION
from sampan.compose.model.model import ComposeNetwork, ComposeService, ComposeVolume, Project
from sampan.compose.plan.actions import ActionKind, ProjectPlan, Subject
from sampan.compose.plan.down import DownOptions, RemovalCandidates, plan_down
from sampan.compose.plan.observe import (
    ObservedContainer,
    ObservedImage,
    ObservedNetwork,
    ObservedProject,
    ObservedVolume,
)
from sampan.compose.plan.ordering import DependencyCycle
from sampan.compose.plan.plan import PlanOptions, Recreate, plan_up
from sampan.errors import Conflict, InvalidArgument, NotFound
from sampan.lib.records import replace

IMAGE = "sha256:1"
OTHER = "sha256:2"
DEFAULT = ComposeNetwork(name="p_default")


def project_of(*services, **changes):
    parts = {
        "services": {service.name: service for service in services},
        "networks": {"default": DEFAULT},
    }
    return Project(name="p", working_dir=Path("/w"), **parts | changes)


def service_of(name, **changes):
    usual = {"image": "busybox", "networks": {"default": None}}
    return ComposeService(name=name, **usual | changes)


def container_of(service, number=1, **changes):
    plain = ObservedContainer(
        id=f"{service.name}{number}".ljust(64, "0"),
        name=f"p-{service.name}-{number}",
        service=service.name,
        number=number,
        state="running",
        config_hash=hash_resolved_service(service),
        image_label=IMAGE,
        networks=frozenset({"net-id"}),
    )
    return replace(plain, **changes)


def observed_of(*containers, **changes):
    labels = {PROJECT: "p", NETWORK: "default", CONFIG_HASH: hash_network(DEFAULT)}
    network = ObservedNetwork(name="p_default", id="net-id", labels=labels)
    plain = ObservedProject(
        containers=containers,
        networks={"p_default": network},
        images={"busybox": ObservedImage(id=IMAGE)},
    )
    return replace(plain, **changes)


def up(project, observed, **options):
    return plan_up(project, observed, PlanOptions(**options))


def steps(plan):
    return ", ".join(f"{action.kind} {action.name}" for action in plan.actions)


def reason(plan, kind):
    return next(action.reason for action in plan.actions if action.kind is kind)


WEB = service_of("web")


def test_everything_is_created_before_anything_starts():
    web = service_of("web", depends_on={"db": DependsOn(condition="service_started")})
    plan = up(project_of(web, service_of("db")), ObservedProject())
    creations = "create p_default, create p-db-1, create p-web-1"
    assert steps(plan) == f"{creations}, start p-db-1, start p-web-1"
    assert {"create container p-db-1", "start container p-db-1"} <= plan.actions[-1].after


def test_starts_wait_for_containers_that_may_hold_their_ports():
    old = service_of("old")
    new = service_of("new")
    left = container_of(old)
    project = project_of(new, service_of("changed", command=["x"]))
    observed = observed_of(left, container_of(service_of("changed")))
    for options, awaited in (
        (PlanOptions(remove_orphans=True), "remove container p-old-1"),
        (PlanOptions(), "recreate container p-changed-1"),
    ):
        starts = [
            action
            for action in plan_up(project, observed, options).actions
            if action.kind == "start"
        ]
        assert len(starts) == 2
        assert all(awaited in start.after for start in starts)


@pytest.mark.parametrize(
    ("change", "options", "kinds", "told"),
    [
        ({}, {}, "keep", ""),
        ({"state": "exited"}, {}, "keep start", "it is exited"),
        ({"config_hash": "other"}, {}, "recreate start", "its configuration changed"),
        ({"image_label": "sha256:0"}, {}, "recreate start", "its image changed"),
        ({"networks": frozenset({"x"})}, {}, "recreate start", "it isn't on network default"),
        ({"config_hash": "other"}, {"recreate": Recreate.NEVER}, "keep", ""),
        ({}, {"recreate": Recreate.FORCE}, "recreate start", "recreation is forced"),
        ({"name": "0123456789ab_p-web-1"}, {}, "rename keep", None),  # a replacement broken off
    ],
)
def test_the_planned_action_and_reason_for_a_container(change, options, kinds, told):
    plan = up(project_of(WEB), observed_of(container_of(WEB, **change)), **options)
    assert steps(plan) == ", ".join(f"{kind} p-web-1" for kind in kinds.split())
    assert told in {plan.changes[0].reason if plan.changes else "", None}


def test_a_missing_mount_recreates_and_a_changed_volume_is_replaced_on_demand_only():
    mount = VolumeMount(type="volume", source="v", target="/v")
    web = service_of("web", volumes=(mount,))
    project = project_of(web, volumes={"v": ComposeVolume(name="p_v")})
    volumes = {"p_v": ObservedVolume(name="p_v", labels={PROJECT: "p", CONFIG_HASH: "old"})}
    plan = up(project, observed_of(container_of(web), volumes=volumes))
    assert reason(plan, ActionKind.RECREATE) == "volume v isn't mounted"
    observed = observed_of(container_of(web, volumes=frozenset({"p_v"})), volumes=volumes)
    assert up(project, observed).changes == ()
    assert "`up -y` recreates it" in up(project, observed).warnings[0]
    assert "recreate p_v" in steps(up(project, observed, recreate_volumes=True))


def test_a_container_is_replaced_when_an_image_that_it_mounts_was_rebuilt():
    web = service_of("web", volumes=(VolumeMount(type="image", source="site", target="/x"),))
    images = {"busybox": ObservedImage(id=IMAGE), "site": ObservedImage(id=OTHER)}

    def plan(*mounted: str) -> ProjectPlan:
        observed = observed_of(container_of(web, volumes=frozenset(mounted)), images=images)
        return up(project_of(web), observed)

    assert reason(plan("sha256:0"), ActionKind.RECREATE) == "image site, which it mounts, changed"
    assert steps(plan(OTHER)) == "keep p-web-1"
    assert steps(plan("site")) == "keep p-web-1"  # its client didn't say which build


def test_force_recreate_skips_dependencies_of_the_named_services():
    db = service_of("db")
    web = service_of("web", depends_on={"db": DependsOn(condition="service_started")})
    options = PlanOptions(selected=frozenset({"web"}), recreate=Recreate.FORCE)
    plan = plan_up(project_of(db, web), observed_of(container_of(db), container_of(web)), options)
    assert "keep p-db-1" in steps(plan)
    assert "recreate p-web-1" in steps(plan)


def test_scaling_down_removes_outdated_and_high_numbers_first():
    web = service_of("web", scale=1)
    observed = observed_of(
        container_of(web, 1, config_hash="old"), container_of(web, 2), container_of(web, 3)
    )
    plan = up(project_of(web), observed)
    assert steps(plan) == "remove p-web-3, remove p-web-1, keep p-web-2"


def test_scaling_up_continues_after_the_highest_number():
    web = service_of("web", scale=3)
    plan = up(project_of(web), observed_of(container_of(web, 4)), start=False)
    assert steps(plan) == "keep p-web-4, create p-web-5, create p-web-6"


def test_a_container_name_allows_one_container():
    web = service_of("web", scale=2, container_name="only")
    with pytest.raises(InvalidArgument, match=r'"web" service .* custom container name "only"'):
        up(project_of(web), observed_of())


def test_sharing_a_namespace_recreates_only_with_a_replaced_container():
    main = service_of("main")
    side = service_of("side", network_mode="service:main", networks={})
    known = resolve_references(side, {"main": [container_of(main).id]})
    beside = container_of(side, config_hash=hash_resolved_service(known))
    project = project_of(main, side)
    assert up(project, observed_of(container_of(main), beside)).changes == ()
    observed = observed_of(container_of(main, config_hash="old"), beside)
    plan = up(project, observed, start=False)
    side_action = next(action for action in plan.actions if action.key == "side")
    assert side_action.reason == "it shares namespaces or volumes with main, which is replaced"
    assert "recreate container p-main-1" in side_action.after


def test_restart_true_stops_before_and_starts_after_the_replacement():
    db = service_of("db")
    how = DependsOn(condition="service_started", restart=True)
    web = service_of("web", depends_on={"db": how})
    observed = observed_of(container_of(db, config_hash="old"), container_of(web))
    plan = up(project_of(db, web), observed)
    assert steps(plan) == "stop p-web-1, recreate p-db-1, start p-db-1, start p-web-1"
    assert "stop container p-web-1" in plan.actions[1].after


def test_a_service_of_another_profile_is_no_orphan():
    web = service_of("web")
    hidden = service_of("hidden")
    project = project_of(web, disabled_services={"hidden": hidden})
    plan = up(project, observed_of(container_of(web), container_of(hidden)))
    assert plan.orphans == ()


def test_containers_stop_while_their_network_is_replaced():
    side = service_of("side", network_mode="service:web", networks={})
    known = container_of(WEB)
    beside = container_of(side, networks=frozenset())
    shared = resolve_references(side, {"web": [known.id]})
    beside = replace(beside, config_hash=hash_resolved_service(shared))
    project = project_of(WEB, side, networks={"default": replace(DEFAULT, internal=True)})
    plan = up(project, observed_of(known, beside))
    stops = "stop p-web-1, stop p-side-1"
    assert steps(plan) == f"{stops}, recreate p_default, start p-web-1, start p-side-1"
    assert plan.actions[2].after == {"stop container p-web-1", "stop container p-side-1"}
    assert plan.actions[2].id in plan.actions[3].after


def test_foreign_networks_are_used_with_a_warning_and_wrong_ones_refused():
    foreign = ObservedNetwork(name="p_default", id="net-id", labels={})
    plan = up(project_of(WEB), ObservedProject(networks={"p_default": foreign}), start=False)
    assert "was not created by compose" in plan.warnings[0]
    wrong = ObservedNetwork(name="p_default", id="x", labels={PROJECT: "p", NETWORK: "other"})
    with pytest.raises(Conflict, match='set to "other"'):
        up(project_of(WEB), ObservedProject(networks={"p_default": wrong}))


@pytest.mark.parametrize(
    ("version", "kind"), [("5.5.1", "keep"), ("", "keep"), ("2.40.3", "recreate")]
)
def test_a_bind_mount_is_hashed_as_by_the_compose_version_that_created_it(version, kind):
    def make_service(bind):
        mount = VolumeMount(type="bind", source="/site", target="/site", bind=bind)
        return service_of("web", volumes=(mount,))

    container = container_of(make_service(BindOptions()), labels={VERSION: version})
    project = project_of(make_service(BindOptions(create_host_path=True)))
    assert up(project, observed_of(container)).actions[0].kind == kind


def test_external_networks_must_exist():
    network = ComposeNetwork(name="ext", external=True)
    project = project_of(service_of("web"), networks={"default": network})
    with pytest.raises(NotFound, match="network ext declared as external, but could not be"):
        up(project, ObservedProject())


def test_services_that_wait_for_each_other_are_refused():
    first = service_of("one", depends_on={"two": DependsOn()})
    two = service_of("two", depends_on={"one": DependsOn()})
    with pytest.raises(DependencyCycle, match="one -> two -> one"):
        up(project_of(first, two), observed_of())


def test_untouched_services_only_get_their_networks():
    plan = up(project_of(WEB), ObservedProject(), untouched=frozenset({"web"}))
    assert steps(plan) == "create p_default"


def test_down_removes_containers_first_and_keeps_orphans():
    web = service_of("web")
    gone = service_of("gone")
    present = RemovalCandidates(
        containers=(container_of(web), container_of(gone)),
        networks=("p_default",),
        volumes=("p_v",),
    )
    plan = plan_down(project_of(web), present, DownOptions())
    assert steps(plan) == "remove p-web-1, remove p_default"
    assert plan.actions[1].after == {"remove container p-web-1"}
    every = plan_down(project_of(web), present, DownOptions(volumes=True, remove_orphans=True))
    subjects = {action.subject for action in every.actions}
    assert subjects == {Subject.CONTAINER, Subject.NETWORK, Subject.VOLUME}
    assert "remove p-gone-1" in steps(every)


def test_a_container_waits_for_the_name_of_a_container_being_removed():
    new = service_of("new", container_name="box")
    gone = container_of(service_of("old"), name="box")
    plan = up(project_of(new), observed_of(gone), remove_orphans=True)
    assert steps(plan).startswith("remove box, create box")
    assert "remove container box" in plan.actions[1].after


def test_a_container_name_moves_from_one_service_to_another():
    before = [service_of("a", container_name="box"), service_of("b", container_name="old")]
    there = [container_of(s, name=s.container_name) for s in before]
    after = [service_of("a", container_name="new"), service_of("b", container_name="box")]
    plan = up(project_of(*after), observed_of(*there))
    a, b = (action for action in plan.actions if action.kind is ActionKind.RECREATE)
    assert a.id in b.after
    assert not a.after & {b.id}


def test_an_interrupted_replacement_gets_the_name_once_the_old_container_is_gone():
    old = container_of(WEB, config_hash="another")
    interim = container_of(WEB, id="e" * 64, name=f"{12 * 'c'}_p-web-1", state="created")
    plan = up(project_of(WEB), observed_of(old, interim))
    removal, rename, _, start = plan.actions
    assert (removal.kind, removal.container) == (ActionKind.REMOVE, old)
    assert (rename.kind, rename.container, rename.name) == (ActionKind.RENAME, interim, "p-web-1")
    assert removal.id in rename.after
    assert start.kind is ActionKind.START
    assert rename.id in start.after


def test_project_resources_are_created_even_if_no_service_uses_them():
    project = project_of(
        networks={"lone": ComposeNetwork(name="p_lone")}, volumes={"v": ComposeVolume(name="v")}
    )
    plan = up(project, ObservedProject())
    assert [action.id for action in plan.actions] == ["create network p_lone", "create volume v"]


ROLLING = PlanOptions(rolling=True)


def test_replicas_roll_one_by_one_and_dependents_restart_afterwards():
    web = service_of("web", scale=2)
    proxy = service_of("proxy", depends_on={"web": DependsOn(restart=True)})
    old = [container_of(web, number, image_label=OTHER) for number in (1, 2)]
    plan = plan_up(project_of(web, proxy), observed_of(*old, container_of(proxy)), ROLLING)
    first, second, restart = plan.actions
    assert steps(plan) == "replace p-web-1, replace p-web-2, restart p-proxy-1"
    assert first.id in second.after
    assert second.id in restart.after


@pytest.mark.parametrize(
    ("top", "own", "state", "kind"),
    [
        ("rolling", {}, "running", "replace"),
        ({}, {"drain": "1m"}, "running", "replace"),
        ({}, "stop-first", "running", "replace"),
        ("rolling", "recreate", "running", "recreate"),
        ("rolling", {}, "exited", "recreate"),
        ({}, {}, "running", "recreate"),
    ],
)
def test_compose_files_select_the_services_with_rolling_updates(top, own, state, kind):
    web = service_of("web", extensions={"x-sampan": {"update": own}})
    project = project_of(web, extensions={"x-sampan": {"update": top}})
    observed = observed_of(container_of(web, image_label=OTHER, state=state))
    assert up(project, observed).actions[0].kind == kind


@pytest.mark.parametrize("update", ["roling", True, {"drian": "1s"}, {"drain": 30}])
def test_a_wrong_update_setting_is_refused(update):
    web = service_of("web", extensions={"x-sampan": {"update": update}})
    with pytest.raises(InvalidArgument, match=r'service "web": x-sampan\.update'):
        plan_up(project_of(web), observed_of(container_of(web, image_label=OTHER)), ROLLING)


def test_a_service_whose_namespace_is_shared_is_recreated_with_a_warning():
    vpn = service_of("vpn")
    app = service_of("app", network_mode="service:vpn", networks={})
    observed = observed_of(container_of(vpn, image_label=OTHER), container_of(app))
    plan = plan_up(project_of(vpn, app), observed, ROLLING)
    assert ActionKind.REPLACE not in {action.kind for action in plan.actions}
    assert plan.warnings[0].startswith("vpn is recreated without a rolling update: other services")
