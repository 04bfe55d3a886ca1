"""What managers read of those who call them."""

import asyncio
from unittest.mock import Mock

import pytest
from aiohttp.streams import StreamReader
from aiohttp.test_utils import make_mocked_request

from sampan.errors import InvalidArgument
from sampan.swarm.ca import NodeSubject
from sampan.swarm.peer.server import MAX_ANONYMOUS_BODY_BYTES, PeerCall

MEMBER = NodeSubject("node", "worker", "cluster")


async def read(identity, length):
    payload = StreamReader(Mock(), 1 << 16, loop=asyncio.get_running_loop())
    payload.feed_data(b'"' + b"x" * length + b'"')
    payload.feed_eof()
    request = make_mocked_request("POST", "/", payload=payload)
    return await PeerCall(request, identity, None).read_body(str)


def test_the_body_size_of_an_unauthenticated_client_is_limited():
    assert len(asyncio.run(read(None, 1000))) == 1000
    assert len(asyncio.run(read(MEMBER, MAX_ANONYMOUS_BODY_BYTES))) == MAX_ANONYMOUS_BODY_BYTES
    with pytest.raises(InvalidArgument, match="too large"):
        asyncio.run(read(None, MAX_ANONYMOUS_BODY_BYTES))
