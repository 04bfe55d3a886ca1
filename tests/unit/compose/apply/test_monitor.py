"""The events that `logs -f` and `up` wait for."""

from unittest.mock import Mock

import pytest

from sampan.compose.apply.monitor import STARTED, ProjectMonitor
from sampan.errors import Unavailable


def test_the_end_of_the_events_ends_the_wait():
    api = Mock()
    api.client.objects.return_value = [{"Action": "start"}]
    monitor = ProjectMonitor(api, "shop")
    monitor.listen()
    assert monitor.take_next(10).kind == STARTED
    with pytest.raises(Unavailable, match="the daemon closed the connection"):
        monitor.take_next(10)
