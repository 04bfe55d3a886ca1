"""The temporary ssh-agent of a build with `--ssh ID=KEY`."""

import socket
from unittest.mock import Mock

from sampan.cli.building.agents import _wait_for_agent


def test_agent_is_awaited_until_it_listens(tmp_path):
    address = str(tmp_path / "agent.sock")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(address)
        # It listens only after the first attempt.
        _wait_for_agent(address, Mock(poll=listener.listen))
        with socket.socket(socket.AF_UNIX) as client:
            assert client.connect_ex(address) == 0
