import asyncio
from contextlib import asynccontextmanager

import pytest

from sampan import errors
from sampan.swarm.peer import error_codec
from sampan.swarm.peer.client import KnownManagers, NodeUnreachable, PeerClient
from sampan.swarm.store.interface import NoQuorum, ObjectNameTaken, OutOfDate


def test_the_manager_that_last_responded_is_tried_first():
    managers = KnownManagers(["a", "b", "c", "a"])
    assert sorted(managers.list_in_order()) == ["a", "b", "c"]
    managers.record_success("b")
    assert managers.list_in_order()[0] == "b"
    managers.record_failure("b")
    assert sorted(managers.list_in_order()) == ["a", "b", "c"]


def test_an_empty_manager_list_is_ignored():
    managers = KnownManagers(["a"])
    managers.replace([])
    assert managers.list_in_order() == ["a"]
    managers.record_success("a")
    managers.replace(["b"])
    assert managers.list_in_order() == ["b"]


def test_errors_keep_their_type():
    for sent, kind in (
        (ObjectNameTaken("config", "x"), errors.AlreadyExists),
        (OutOfDate(), OutOfDate),
        (NoQuorum(), NoQuorum),
        (errors.SampanError("odd"), errors.Internal),
    ):
        status, body = error_codec.encode(sent)
        decoded = error_codec.decode(body)
        assert status >= 400
        assert isinstance(decoded, kind)
        assert decoded.message == sent.message


def test_an_unparsable_response_is_an_internal_error():
    assert isinstance(error_codec.decode(b"<html>"), errors.Internal)


async def test_a_stream_that_never_starts_times_out():
    class Paused(PeerClient):
        @asynccontextmanager
        async def request(self, *_, **__):
            yield await asyncio.Event().wait()

    with pytest.raises(NodeUnreachable):
        async with Paused(None).stream("a", "/", None):
            pass
