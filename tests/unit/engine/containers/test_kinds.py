import pytest
from msgspec.structs import replace

from sampan.engine.containers import kinds
from sampan.engine.containers.record import ROLE_START_FIRST, ReplacementState
from sampan.wire.containers import HostSettings
from unit.engine.containers.samples import container

WEB = {"com.docker.compose.project": "shop", "com.docker.compose.service": "web"}
ONE_OFF = {**WEB, "com.docker.compose.oneoff": "True"}
TASK = {"com.docker.swarm.task.id": "1", "com.docker.swarm.service.name": "api"}


@pytest.mark.parametrize(
    ("name", "labels", "removes_itself", "kind", "service"),
    [
        ("box", {}, False, kinds.ORDINARY, "box"),
        ("box", {}, True, kinds.AUTO_REMOVE, "box"),
        ("shop-web-2", WEB, False, kinds.ORDINARY, "shop/web"),
        ("shop-web-run-1", ONE_OFF, False, kinds.ONE_OFF, "shop-web-run-1"),
        ("shop-web-run-1", ONE_OFF, True, kinds.AUTO_REMOVE_ONE_OFF, "shop-web-run-1"),
        ("api.1.x", TASK, False, kinds.TASK, "api"),
        ("job-tidy-up-3-ab", {"com.docker.job.id": "1"}, False, kinds.JOB_RUN, "job tidy-up"),
        ("copy", {**WEB, "org.sampan.backup.trial": "true"}, False, kinds.RESTORE_TEST, "copy"),
    ],
)
def test_each_container_has_one_kind_and_one_service(name, labels, removes_itself, kind, service):
    made = container(name, host=HostSettings(AutoRemove=removes_itself), Labels=labels)
    assert (made.kind, made.service) == (kind, service)


def test_image_labels_do_not_affect_the_kind():
    made = replace(container(Labels={**ONE_OFF, **TASK}), explicit_label_names=())
    assert (made.kind, made.service) == (kinds.ORDINARY, "box")


async def test_a_hidden_update_container_has_its_service_key_and_is_listed_only_on_request(
    registry,
):
    old = container("web")
    half = replace(
        container("0123456789ab_web"), replacement=ReplacementState(ROLE_START_FIRST, old.id, "web")
    )
    await registry.add(old, half)
    assert (half.kind, half.service) == (kinds.HIDDEN_BY_UPDATE, "web")
    assert (registry.list(), registry.list_hidden()) == ([old], [half])
    assert len(registry.list_all()) == 2
