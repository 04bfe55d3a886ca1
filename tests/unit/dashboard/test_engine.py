"""An engine that accepts a connection and then says nothing."""

import socket

import pytest

from sampan.client.api import Client
from sampan.client.transport import EngineAddress
from sampan.dashboard.engine import EngineReader
from sampan.errors import Unavailable


async def test_an_unresponsive_engine_times_out_and_its_connection_is_closed():
    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = EngineAddress(f"tcp://127.0.0.1:{silent.getsockname()[1]}")
        with pytest.raises(Unavailable, match="hasn't answered"):
            await EngineReader(Client(address), timeout_s=0.5).read("/info", dict)
        with silent.accept()[0] as connection, connection.makefile("rb") as stream:
            assert stream.read().startswith(b"GET /info "), "and it was closed"
