"""What `down` takes away."""

from sampan.compose.model.labels import SERVICE
from sampan.compose.plan.down import (
    DownOptions,
    RemovalCandidates,
    list_removable_images,
    plan_down,
)
from sampan.lib.records import replace

from .test_plan import container_of, project_of, service_of

DEBUG = service_of("debug", profiles=("dev",))
PROJECT = project_of(service_of("web", image=""), disabled_services={"debug": DEBUG})
NAMES = ("web", "debug", "gone")
PRESENT = RemovalCandidates(
    containers=tuple(container_of(service_of(name), id=name) for name in NAMES)
)


def removed(known, **options):
    plan = plan_down(known, PRESENT, DownOptions(**options))
    return [action.container.id for action in plan.actions if action.container]


def test_orphans_and_services_of_inactive_profiles_are_retained_unless_named():
    assert removed(PROJECT) == ["web"]
    assert removed(PROJECT, remove_orphans=True) == ["web", "gone"]
    assert removed(PROJECT, services=frozenset({"debug"})) == ["debug"]
    assert removed(PROJECT, services=frozenset({"web"}), remove_orphans=True) == ["web", "gone"]
    assert removed(None) == ["web", "debug", "gone"]  # without files


def test_removing_the_last_services_by_name_also_removes_the_network():
    present = replace(PRESENT, networks=("p_default",))
    plan = plan_down(PROJECT, present, DownOptions(services=frozenset({"web"})))
    assert [action.name for action in plan.actions] == ["p-web-1", "p_default"]


def test_local_images_are_those_that_were_built_whatever_their_name():
    known = project_of(service_of("web", image=""), service_of("app", image="reg:5000/app"))
    known = replace(known, disabled_services={"debug": DEBUG})
    built = [
        {"RepoTags": ["reg:5000/app:latest"], "Labels": {SERVICE: "app"}},
        {"RepoTags": ["p-debug:latest"], "Labels": {SERVICE: "debug"}},
        {"RepoTags": ["old:1"], "Labels": {SERVICE: "gone"}},
    ]
    own = ["p-web:latest", "reg:5000/app:latest"]
    assert list_removable_images(known, built, DownOptions(images="local")) == own
    assert list_removable_images(known, [], DownOptions(images="all")) == own
    orphans = DownOptions(images="local", remove_orphans=True)
    assert list_removable_images(known, built, orphans) == ["old:1", *own]
