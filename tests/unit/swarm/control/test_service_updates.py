import pytest

from sampan.errors import InvalidArgument, Unsupported
from sampan.swarm.control.rpc_errors import OutOfSequence
from sampan.swarm.store.interface import Update
from simulation.objects import GLOBAL, GLOBAL_JOB
from unit.swarm.control.conftest import PRECONDITION, refused


def test_an_update_keeps_the_previous_spec_and_rollback_restores_it_with_its_version(manager):
    why = f"service {manager.service(Labels={'a': '1'})} does not have a previous spec"
    with refused(PRECONDITION + why, InvalidArgument):
        manager.update(rollback="previous")
    first = manager.web
    manager.update(Labels={"a": "2"}, registry_auth="new")
    assert (manager.web.spec.Labels, manager.web.previous_spec) == ({"a": "2"}, first.spec)
    assert manager.web.spec_version > manager.web.previous_spec_version
    manager.update(rollback="previous")
    back = manager.web
    assert (back.spec, back.spec_version) == (first.spec, first.spec_version)
    assert (back.registry_auth, back.previous_registry_auth) == ("", "new")
    assert back.update_state == "rollback_started"
    manager.update(rollback="previous")
    assert manager.web.spec.Labels == {"a": "2"}


def test_a_job_also_runs_again_after_a_rollback(manager):
    manager.service(Mode=GLOBAL_JOB, Labels={"a": "1"})
    manager.update(Mode=GLOBAL_JOB)
    manager.update(Mode=GLOBAL_JOB, rollback="previous")
    assert manager.web.job.iteration == 2


def test_a_client_is_stale_after_another_client_s_change_or_a_rollback_only(manager):
    manager.service()
    first = manager.web
    manager.do(manager.store.apply(Update(first)))  # as the allocator does
    manager.update(first.version, Labels={"a": "2"})
    for stale in (first.version, 1, 999):
        with pytest.raises(OutOfSequence, match="update out of sequence"):
            manager.update(stale)
    seen = manager.web.version
    manager.update(rollback="previous")
    with pytest.raises(OutOfSequence):
        manager.update(seen)
    manager.update(Labels={"a": "3"})


def test_name_and_mode_cannot_be_changed(manager):
    manager.service()
    rpc = "rpc error: code = Unimplemented desc = "
    with refused(f"{rpc}renaming services is not supported", Unsupported):
        manager.update(name="web9")
    with refused(f"{rpc}service mode change is not allowed", Unsupported):
        manager.update(Mode=GLOBAL)
