"""What a node answers when it can't get to whom it shall join: no word of Python's."""

import socket

import pytest

from sampan.errors import InvalidArgument
from sampan.swarm.membership import addresses
from sampan.swarm.node.records import resolve_addresses
from sampan.wire.swarm_views import JoinRequest


@pytest.mark.parametrize(
    ("failure", "words"),
    [
        (OSError(101, "Network is unreachable"), "network is unreachable"),
        (socket.gaierror(-2, "Name or service not known"), "lookup: no such host"),
    ],
)
def test_an_unreachable_manager_is_reported(monkeypatch, failure, words):
    def towards(remote):
        raise failure

    monkeypatch.setattr(addresses, "find_source_address", towards)
    with pytest.raises(InvalidArgument) as refused:
        resolve_addresses([], JoinRequest(ListenAddr="0.0.0.0:2377"), "manager.invalid:2377")
    assert refused.value.message == f"manager.invalid:2377 can't be reached: {words}"
