"""A peer's server leaves no connection open that arrives while it closes."""

import asyncio
import gc
import socket
import ssl

import pytest

from sampan.swarm.peer.server import PeerServer


@pytest.mark.parametrize("turns", range(4))
async def test_a_connection_that_was_just_accepted_is_not_leaked(turns):
    server = PeerServer(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), lambda identity: identity)
    listener = socket.create_server(("127.0.0.1", 0))
    await server.listen(listener)
    with socket.create_connection(listener.getsockname()):
        for _ in range(turns):
            await asyncio.sleep(0)
        await server.close()
    await asyncio.sleep(0.01)
    gc.collect()  # a leak's ResourceWarning fails the test
    assert listener.fileno() == -1
