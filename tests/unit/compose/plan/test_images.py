"""Which images are pulled or built, and why."""

import pytest

from sampan.compose.model.attributes import BuildSection, VolumeMount
from sampan.compose.plan.images import ImagePlanOptions, plan_images
from sampan.compose.plan.observe import ObservedImage
from sampan.errors import InvalidArgument

from .test_plan import project_of, service_of

HERE = {"busybox": ObservedImage(id="sha256:1", pulled="2024-01-01T00:00:00Z")}
NEW_YEAR_S = 1_704_067_200.0
DAY_S = 86_400
BUILD = BuildSection(context="/w")


def planned(images, choice, **changes):
    return plan_images(project_of(service_of("web", **changes)), images, choice)


def test_local_images_and_images_with_pull_policy_never_are_not_pulled():
    assert planned(HERE, ImagePlanOptions()) == []
    for policy in ("never", "build"):
        assert planned({}, ImagePlanOptions(), pull_policy=policy) == []


def test_a_missing_image_is_pulled_once_for_all_services():
    project = project_of(service_of("one"), service_of("two"))
    assert [a.id for a in plan_images(project, {}, ImagePlanOptions())] == ["pull image busybox"]


def test_always_pulls_and_the_flag_wins_over_the_policy():
    (pull,) = planned(HERE, ImagePlanOptions(), pull_policy="always")
    assert pull.reason == "the pull policy is always"
    assert planned(HERE, ImagePlanOptions(pull="missing"), pull_policy="always") == []


@pytest.mark.parametrize(
    ("policy", "days", "pulls"),
    [("daily", 0.5, 0), ("daily", 2, 1), ("weekly", 2, 0), ("every_12h", 0.6, 1)],
)
def test_periods_count_from_the_last_pull(policy, days, pulls):
    choice = ImagePlanOptions(now_s=NEW_YEAR_S + days * DAY_S)
    assert len(planned(HERE, choice, pull_policy=policy)) == pulls


def test_unknown_policies_are_refused():
    with pytest.raises(InvalidArgument, match="sometimes"):
        planned(HERE, ImagePlanOptions(), pull_policy="sometimes")


def test_a_build_without_an_image_name_is_named_after_project_and_service():
    (build,) = planned({}, ImagePlanOptions(), build=BUILD, image="")
    assert (build.id, build.optional) == ("build image p-web", False)


def test_only_services_with_a_build_section_are_built_on_demand():
    assert [action.key for action in planned(HERE, ImagePlanOptions(build=True), build=BUILD)] == [
        "web"
    ]
    assert planned(HERE, ImagePlanOptions(build=True)) == []


@pytest.mark.parametrize("names", [("celery", "web"), ("web", "celery")])
def test_an_image_built_by_one_service_is_not_missing_for_another(names):
    known = {"web": service_of("web", build=BUILD), "celery": service_of("celery")}
    project = project_of(*(known[name] for name in names))
    pull, build = plan_images(project, {}, ImagePlanOptions())
    assert (pull.id, pull.optional, build.key) == ("pull image busybox", True, "web")
    assert (build.id, build.optional) == ("build image busybox", True)  # when the pull fails
    (build,) = plan_images(project, {}, ImagePlanOptions(build=True))
    assert build.id == "build image busybox"
    (pull,) = plan_images(project, {}, ImagePlanOptions(no_build=True))
    assert not pull.optional


def test_an_image_is_built_for_others_by_a_service_without_containers():
    base = service_of("base", build=BUILD, scale=0)
    assert plan_images(project_of(base), {}, ImagePlanOptions())
    assert plan_images(project_of(service_of("one", scale=0)), {}, ImagePlanOptions()) == []


def test_images_that_are_mounted_are_pulled():
    mount = VolumeMount(type="image", source="assets", target="/x")
    project = project_of(service_of("web", volumes=(mount,)))
    assert [a.id for a in plan_images(project, HERE, ImagePlanOptions())] == ["pull image assets"]
    assert plan_images(project, HERE | {"assets": HERE["busybox"]}, ImagePlanOptions()) == []
