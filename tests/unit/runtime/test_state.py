import pytest

from sampan.runtime.state import ContainerState, derive_state


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({}, ContainerState.CREATED),
        ({"pid": 1, "started_ns": 1}, ContainerState.RUNNING),
        ({"pid": 1, "started_ns": 1, "paused": True}, ContainerState.PAUSED),
        ({"started_ns": 1}, ContainerState.EXITED),
        ({"started_ns": 1, "restarting": True}, ContainerState.RESTARTING),
        ({"removing": True}, ContainerState.REMOVING),
        ({"removing": True, "dead": True}, ContainerState.DEAD),
    ],
)
def test_the_state_is_derived_from_recorded_values(facts, expected):
    none = {"pid": 0, "started_ns": 0, "paused": False, "restarting": False}
    assert derive_state(**{**none, "removing": False, "dead": False, **facts}) is expected
