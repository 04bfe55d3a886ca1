"""Which services follow the data back to before a migration."""

from types import SimpleNamespace

from sampan.compose.apply.conditions import COMPLETED
from sampan.compose.apply.rollback import Rollback
from sampan.compose.model.labels import DEPENDENCIES, SERVICE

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
    assert rollback.left_ahead == {"worker"}
