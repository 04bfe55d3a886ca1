import pytest

from sampan.errors import InvalidArgument, Unsupported
from sampan.swarm.control.refusals import OutOfSequence
from sampan.swarm.model import Service
from sampan.swarm.store.interface import Update
from sampan.wire.services import ServiceMode
from unit.swarm.control.conftest import spec


def update(manager, version=None, service="web", **members):
    held = manager.store.tables.find_named(Service, service)
    version = held.version if version is None else version
    options = {key: members.pop(key) for key in ("rollback", "registry_auth") if key in members}
    manager.do(manager.control.services.update(service, version, spec(**members), **options))
    return manager.store.tables.find_named(Service, service)


def test_an_update_keeps_what_was_before(manager):
    manager.service(Labels={"a": "1"})
    changed = update(manager, Labels={"a": "2"})
    assert changed.spec.Labels == {"a": "2"}
    assert changed.previous_spec.Labels == {"a": "1"}
    assert changed.spec_version > changed.previous_spec_version


def test_a_rollback_takes_the_older_spec_with_its_version(manager):
    manager.service(Labels={"a": "1"})
    before = manager.store.tables.find_named(Service, "web")
    update(manager, Labels={"a": "2"}, registry_auth="new")
    back = update(manager, rollback="previous")
    assert (back.spec.Labels, back.spec_version) == ({"a": "1"}, before.spec_version)
    assert (back.registry_auth, back.previous_registry_auth) == ("", "new")
    assert back.update_status.state == "rollback_started"
    assert update(manager, rollback="previous").spec.Labels == {"a": "2"}


def test_a_job_runs_anew_after_a_rollback_too(manager):
    manager.service(Mode=ServiceMode(GlobalJob={}), Labels={"a": "1"})
    update(manager, Mode=ServiceMode(GlobalJob={}))
    assert update(manager, Mode=ServiceMode(GlobalJob={}), rollback="previous").job.iteration == 2


def test_a_rollback_needs_a_spec_before(manager):
    identifier = manager.service()
    with pytest.raises(InvalidArgument) as caught:
        update(manager, rollback="previous")
    assert caught.value.message == (
        f"rpc error: code = FailedPrecondition desc = service {identifier} does not have a "
        "previous spec"
    )


def test_a_client_that_hasnt_seen_the_spec_is_refused(manager):
    manager.service()
    version = manager.store.tables.find_named(Service, "web").version
    update(manager, Labels={"a": "2"})
    for stale in (version, 1, 999):
        with pytest.raises(OutOfSequence, match="update out of sequence"):
            update(manager, stale)


def test_what_others_write_doesnt_make_a_client_stale(manager):
    manager.service()
    seen = manager.store.tables.find_named(Service, "web")
    manager.do(manager.store.apply(Update(seen)))  # as the allocator does
    assert update(manager, seen.version, Labels={"a": "2"}).spec.Labels == {"a": "2"}


def test_after_a_rollback_only_the_last_version_will_do(manager):
    manager.service()
    update(manager, Labels={"a": "2"})
    seen = manager.store.tables.find_named(Service, "web").version
    update(manager, rollback="previous")
    with pytest.raises(OutOfSequence):
        update(manager, seen)
    update(manager, Labels={"a": "3"})


def test_name_and_mode_stay(manager):
    manager.service()
    for members, text in (
        ({"Name": "web9"}, "renaming services is not supported"),
        ({"Mode": ServiceMode(Global={})}, "service mode change is not allowed"),
    ):
        held = manager.store.tables.find_named(Service, "web")
        with pytest.raises(Unsupported) as caught:
            manager.do(manager.control.services.update("web", held.version, spec(**members)))
        assert caught.value.message == f"rpc error: code = Unimplemented desc = {text}"
