"""Which services follow the data back to before a migration."""

from types import SimpleNamespace

import pytest

from sampan.compose.apply.conditions import COMPLETED
from sampan.compose.fallback.rollback import Rollback
from sampan.compose.model.labels import DEPENDENCIES, SERVICE
from sampan.errors import NotFound

SERVICES = ("migrate", "web", "worker")


def make_labels(service):
    needs = "" if service == "migrate" else f"migrate:{COMPLETED}:false"
    return {SERVICE: service, DEPENDENCIES: needs}


def make_change(number, *services):
    formers = [{"Config": {"Labels": make_labels(name)}, "Images": []} for name in services]
    return {"Number": number, "Command": "up", "Replaced": formers}


def test_a_service_that_was_changed_again_does_not_follow_its_migration():
    present = [{"Id": name, "Labels": make_labels(name)} for name in SERVICES]
    api = SimpleNamespace(
        list_changes=lambda _: [make_change(1, *SERVICES), make_change(2, "worker")],
        list_containers=lambda *_, **__: present,
        find_image=bool,
    )
    rollback = Rollback(api, "shop", ["migrate"], with_data=True)
    assert rollback.versions.keys() == {"migrate", "web"}
    assert rollback.not_rolled_back == {"worker"}


@pytest.mark.parametrize(
    ("restarts", "is_running", "is_by_client"),
    [(1, False, False), (0, False, True), (1, True, True)],
)
def test_a_policy_restart_before_the_stop_is_not_treated_as_another_command(
    restarts, is_running, is_by_client
):
    inspected = {"State": {"StartedAt": "earlier"}}
    api = SimpleNamespace(
        list_changes=lambda _: [make_change(1, "web")],
        list_containers=lambda *_, **__: [{"Id": "web", "Labels": make_labels("web")}],
        find_image=bool,
        inspect_container=lambda _: inspected,
        restore_data=lambda *_: {},
    )
    rollback = Rollback(api, "shop", ["web"], with_data=True)
    rollback.restore_data(dry_run=False)
    inspected.update(RestartCount=restarts, State={"StartedAt": "later", "Running": is_running})
    assert rollback._was_restarted(*rollback.replaced) == is_by_client


def test_a_pruned_migration_is_refused_with_the_next_step():
    api = SimpleNamespace(
        list_changes=lambda _: [make_change(1, "migrate", "web")],
        list_containers=lambda *_, **__: [{"Id": "web", "Labels": make_labels("web")}],
    )
    with pytest.raises(NotFound, match="nothing was rolled back") as refusal:
        Rollback(api, "shop", [], with_data=False)
    assert "`sampan compose -p shop create --no-recreate migrate`" in refusal.value.hint
