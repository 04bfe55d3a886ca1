"""What `down` takes away."""

from sampan.compose.model.labels import SERVICE
from sampan.compose.plan.down import DownOptions, Present, list_removable_images, plan_down
from sampan.compose.plan.observe import ObservedContainer
from sampan.lib.records import replace

from .test_plan import project_of, service_of

DEBUG = service_of("debug", profiles=("dev",))
PROJECT = project_of(service_of("web", image=""), disabled_services={"debug": DEBUG})


PRESENT = Present(
    containers=tuple(
        ObservedContainer(id=name, name=f"p-{name}-1", service=name)
        for name in ("web", "debug", "gone")
    )
)


def removed(known, **options):
    plan = plan_down(known, PRESENT, DownOptions(**options))
    return [action.container.id for action in plan.actions if action.container]


def test_services_whose_profile_is_off_stay():
    assert removed(PROJECT) == ["web"]
    assert removed(PROJECT, remove_orphans=True) == ["web", "gone"]


def test_a_service_that_is_named_goes_whatever_its_profile():
    assert removed(PROJECT, services=frozenset({"debug"})) == ["debug"]


def test_without_files_everything_goes():
    assert removed(None) == ["web", "debug", "gone"]


def test_the_last_services_that_are_named_take_the_network_along():
    present = replace(PRESENT, networks=("p_default",))
    plan = plan_down(PROJECT, present, DownOptions(services=frozenset({"web"})))
    assert [action.name for action in plan.actions] == ["p-web-1", "p_default"]
    assert not plan_down(PROJECT, present, DownOptions(services=frozenset({"x"}))).actions


def test_local_images_are_those_that_were_built_whatever_their_name():
    known = project_of(service_of("web", image=""), service_of("app", image="reg:5000/app"))
    built = [
        {"RepoTags": ["reg:5000/app:latest"], "Labels": {SERVICE: "app"}},
        {"RepoTags": ["old:1"], "Labels": {SERVICE: "gone"}},
    ]
    own = ["p-web:latest", "reg:5000/app:latest"]
    assert list_removable_images(known, built, DownOptions(images="local")) == own
    assert list_removable_images(known, [], DownOptions(images="all")) == own
    orphans = DownOptions(images="local", remove_orphans=True)
    assert list_removable_images(known, built, orphans) == ["old:1", *own]
