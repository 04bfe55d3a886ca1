"""An entry node forwards a challenge once, and returns only a well-formed answer."""

import socket

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from sampan.engine.domains.caddyfile import CHALLENGE_PATH
from sampan.engine.domains.entry_server import EntryServer
from sampan.wire.extensions.swarm_sites import EntryPlan, SwarmSite

TOKEN = "t" * 43
AUTHORIZATION = f"{TOKEN}.{'k' * 43}"
SHOP = {"Host": "shop.test:80"}


@pytest.mark.parametrize(
    ("token", "headers", "answer", "status", "peer_requests"),
    [
        (TOKEN, SHOP, AUTHORIZATION, 200, 1),
        (TOKEN, SHOP, "<html>another server</html>", 404, 1),
        ("u" * 43, SHOP, AUTHORIZATION, 404, 1),
        (TOKEN, SHOP | {"Sampan-Forwarded": "1"}, AUTHORIZATION, 404, 0),
        (TOKEN, {"Host": "other.test"}, AUTHORIZATION, 404, 0),
        (f"{TOKEN}/admin", SHOP, AUTHORIZATION, 404, 0),
    ],
)
async def test_forwarding(token, headers, answer, status, peer_requests):
    received = []

    async def respond(request):
        received.append((request.host, "Sampan-Forwarded" in request.headers))
        return web.Response(text=answer)

    plan = EntryPlan(sites={"shop.test": SwarmSite()}, peers=("127.0.0.1",))
    listener = socket.create_server(("127.0.0.1", 0))
    url = f"http://127.0.0.1:{listener.getsockname()[1]}{CHALLENGE_PATH}{token}"
    async with (
        RawTestServer(respond) as peer,
        EntryServer(lambda: plan, None, peer.port).serving(listener),
        aiohttp.request("GET", url, headers=headers) as response,
    ):
        assert response.status == status
        assert await response.text() == (AUTHORIZATION if status == 200 else "")
    assert received == [("shop.test", True)] * peer_requests
