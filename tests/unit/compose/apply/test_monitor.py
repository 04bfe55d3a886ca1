"""The events that `logs -f` and `up` wait for."""

from unittest.mock import Mock

import pytest

from sampan.compose.apply.monitor import STARTED, ContainerChange, ProjectMonitor
from sampan.errors import Unavailable


def test_the_end_of_the_events_ends_the_wait():
    api = Mock()
    api.client.iter_objects.return_value = [{"Action": "start"}]
    monitor = ProjectMonitor(api, "shop")
    monitor.listen()
    assert monitor.get_next(10).kind == STARTED
    with pytest.raises(Unavailable, match="the daemon closed the connection"):
        monitor.get_next(10)


def test_a_start_that_takes_longer_than_the_grace_is_awaited():
    def inspect(container):
        if container == "slow":
            monitor.queue.put(ContainerChange(kind=STARTED, container=container))
        return {"State": {"Running": container == "slow"}}

    monitor = ProjectMonitor(Mock(inspect_container=inspect), "shop")
    assert monitor.get_next_after_exits(["stopped"], 0.01) is None
    assert monitor.get_next_after_exits(["stopped", "slow"], 0.01).container == "slow"
