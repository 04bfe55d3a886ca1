import pytest
from msgspec.structs import replace

from sampan.engine.containers import record, transitions
from sampan.engine.containers.record import Health, NetworkMembership, RunState
from sampan.errors import Unsupported
from sampan.network.model import PublishedPort, SandboxEndpoint
from sampan.wire.containers import EndpointSettings, HostSettings, PortBinding
from unit.engine.containers.samples import container

ENDPOINT = SandboxEndpoint("e1", "n1", "bridge", interface="eth0", ipv4="172.17.0.2", prefix=16)


def full():
    host = HostSettings(PortBindings={"80/tcp": [PortBinding(HostPort="8080")]}, AutoRemove=True)
    return replace(
        container(host=host, Labels={"a": "b"}, Env=["X=1"]),
        state=RunState(
            pid=7, started_ns=5, health=Health("healthy", 0, (record.HealthResult(1, 2, 0, "ok"),))
        ),
        mounts=(record.MountPoint("tmpfs", "/t", options=("size=1",)),),
        networks={"bridge": NetworkMembership("n1", EndpointSettings(Aliases=["a"]), ENDPOINT)},
        ports=(PublishedPort("tcp", 80, "0.0.0.0", 8080),),
        links=(record.ContainerLink(container().id, "db"),),
    )


def test_a_record_round_trips_through_its_document():
    before = full()
    assert record.decode(record.encode(before)) == before


def test_the_status_is_derived_from_the_run_state():
    assert RunState().status == "created"
    assert RunState(started_ns=1).status == "exited"
    assert RunState(started_ns=1, pid=2).status == "running"
    assert RunState(started_ns=1, pid=2, paused=True).status == "paused"
    assert RunState(started_ns=1, restarting=True).status == "restarting"
    assert RunState(removing=True).status == "removing"
    assert RunState(dead=True).status == "dead"


def test_an_exit_deactivates_the_networks_and_counts_restarts():
    after = transitions.mark_exited(
        full(), exit_code=3, now_ns=9, oom_killed=False, restarting=True
    )
    assert (after.state.pid, after.state.exit_code, after.state.finished_ns) == (0, 3, 9)
    assert after.networks["bridge"].endpoint is None
    assert after.networks["bridge"].requested == EndpointSettings(Aliases=["a"])
    assert (after.ports, after.sandbox, after.restart_count) == ((), "", 1)


def test_a_stop_while_an_exit_is_being_stored_wins_over_the_restart_policy():
    stopped = transitions.mark_stop_requested(full())
    after = transitions.mark_exited(
        stopped, exit_code=3, now_ns=9, oom_killed=False, restarting=True
    )
    assert (after.state.status, after.restart_count) == ("exited", 0)


def test_a_failed_start_keeps_the_status():
    after = transitions.mark_start_failed(container(), error="no", exit_code=127)
    assert (after.state.status, after.state.error, after.state.exit_code) == ("created", "no", 127)


def start(before, *, by_user):
    facts = {"config": before.config, "networks": {}, "ports": (), "sandbox": "", "health": None}
    return transitions.mark_started(
        before, pid=8, now_ns=11, restart_count=2, by_user=by_user, **facts
    )


def test_a_new_run_resets_the_state_of_the_previous_run():
    last = replace(full().state, error="x", exit_code=3, manually_stopped=True)
    after = start(replace(full(), state=last), by_user=True)
    assert after.state == RunState(pid=8, started_ns=11)
    assert after.restart_count == 2


def test_a_stop_requested_during_a_policy_restart_is_retained():
    before = transitions.mark_stop_requested(container())
    assert start(before, by_user=False).state.manually_stopped
    assert not start(before, by_user=True).state.manually_stopped


def test_every_label_is_an_event_attribute():
    attributes = record.make_event_attributes(full(), exitCode="0")
    assert attributes == {"a": "b", "image": "busybox", "name": "box", "exitCode": "0"}


def test_an_exited_container_is_unhealthy_even_if_it_was_never_probed():
    """Programs poll until it isn't "starting" any more."""
    before = container(state=RunState(pid=7, started_ns=1, health=Health()))
    after = transitions.mark_exited(
        before, exit_code=1, now_ns=9, oom_killed=False, restarting=False
    )
    assert after.state.health == Health(record.HEALTH_UNHEALTHY)


def test_own_labels_are_those_given_at_creation():
    mixed = container(Labels={"image": "1", "own": "2"})
    assert replace(mixed, explicit_label_names=("own",)).control_labels == {"own": "2"}
    assert mixed.control_labels == mixed.labels  # a record from before


def test_loaded_records_share_common_values():
    host = HostSettings(NetworkMode="bridge", MaskedPaths=["/proc/kcore"], ReadonlyPaths=[])
    first, two = (record.decode(record.encode(container(name, host=host))) for name in ("a", "b"))
    assert first.host.MaskedPaths == ["/proc/kcore"]
    assert first.host.MaskedPaths is two.host.MaskedPaths
    assert first.host.ReadonlyPaths == []
    assert first.image_id is two.image_id


def test_a_record_of_a_newer_format_is_refused():
    with pytest.raises(Unsupported, match="newer version"):
        record.decode(b'{"version": 3, "id": {"another": "layout"}}')
