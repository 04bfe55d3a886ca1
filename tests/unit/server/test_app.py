"""Dispatch, version negotiation, headers and errors, over a real socket."""

import asyncio
import re
import socket

import pytest

from sampan.errors import Conflict, NotModified
from sampan.server.routers.services import make_service_routes
from sampan.server.routers.swarm import make_swarm_routes
from sampan.server.routers.swarm_files import make_swarm_file_routes
from sampan.server.routers.unsupported import make_unsupported_routes
from sampan.server.routes import EngineRoute, RouteTable
from sampan.swarm.node.membership_errors import NotInSwarm, NotManager
from sampan.wire.versions import ApiVersion


async def hello(call):
    return call.reply({"version": str(call.version), **call.params})


async def slow(call):
    await asyncio.sleep(0.02)
    return call.reply({})


async def taken(call):
    raise Conflict("name is taken")


async def nothing(call):
    raise NotModified("already running")


async def broken(call):
    raise KeyError("oops")


async def echo(call):
    return call.reply(await call.body(dict[str, int]))


ROUTES = [
    EngineRoute("GET", "/hello", hello),
    EngineRoute("GET", "/slow", slow),
    EngineRoute("GET", "/images/{name:.*}/json", hello),
    EngineRoute("GET", "/images/json", hello),
    EngineRoute("GET", "/new", hello, ApiVersion(1, 41)),
    EngineRoute("POST", "/taken", taken),
    EngineRoute("POST", "/nothing", nothing),
    EngineRoute("GET", "/broken", broken),
    EngineRoute("POST", "/echo", echo),
]


class Outside:
    """A node in no swarm."""

    @property
    def control(self):
        raise NotManager

    async def leave(self, *, force):
        raise NotInSwarm


@pytest.fixture
def routes():
    makers = make_swarm_routes, make_service_routes, make_swarm_file_routes
    return [
        *ROUTES,
        *make_unsupported_routes(),
        *(route for make in makers for route in make(Outside())),
    ]


async def test_a_half_closed_client_gets_its_response(client):
    """As `printf .. | nc -N` does: its side is shut down before the answer is there."""
    typed = b"POST /echo HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n"
    for request, status in (
        (b"GET /slow HTTP/1.1\r\nHost: x\r\n\r\n", b"200"),
        (typed + b'Content-Length: 7\r\n\r\n{"a":1}', b"200"),
        (typed + b'Content-Length: 9\r\n\r\n{"a":1}', b""),
        (b"GET /sl", b""),
        (b"", b""),
    ):
        reader, writer = await client.send(request)
        writer.write_eof()
        answer = await asyncio.wait_for(reader.read(), 60)
        assert answer[9:12] == status
        writer.close()


NO_MANAGER = (
    'This node is not a swarm manager. Use "docker swarm init" or '
    '"docker swarm join" to connect this node to swarm and try again.'
)
TOO_OLD = (
    "client version 1.12 is too old. Minimum supported API version is 1.24, "
    "please upgrade your client to a newer version"
)
TOO_NEW = "client version 1.99 is too new. Maximum supported API version is 1.57"
NO_PLUGINS = "POST /plugins/pull is not supported by this engine (it has no managed plugins)"


@pytest.mark.parametrize(
    ("head", "status", "body"),
    [
        ("GET /hello", 200, {"version": "1.57"}),
        ("GET /v1.30/hello", 200, {"version": "1.30"}),
        ("GET /v1.12/hello", 400, TOO_OLD),
        ("GET /v1.99/hello", 400, TOO_NEW),
        ("GET /images/a.b:5000/ns/im:1/json", 200, {"version": "1.57", "name": "a.b:5000/ns/im:1"}),
        ("GET /images/json", 200, {"version": "1.57"}),
        ("GET /v1.41/new", 200, {"version": "1.41"}),
        ("GET /v1.40/new", 404, "page not found"),
        ("GET /nosuch", 404, "page not found"),
        ("POST /hello", 404, "page not found"),
        ("GET /", 404, "page not found"),
        ("POST /taken", 409, "name is taken"),
        ("POST /nothing", 304, None),
        ("GET /broken", 500, "KeyError: 'oops'"),
        ("OPTIONS /anything", 200, None),
        ("POST /v1.50/plugins/pull?remote=x", 501, NO_PLUGINS),
        ("GET /plugins", 200, []),
        ("GET /plugins/ns/x:1/json", 404, 'plugin "ns/x:1" not found'),
        ("GET /nodes", 503, NO_MANAGER),
        ("GET /services", 503, NO_MANAGER),
        ("DELETE /services/x", 503, NO_MANAGER),
        ("GET /secrets", 503, NO_MANAGER),
        ("POST /swarm/leave", 503, "This node is not part of a swarm"),
    ],
)
async def test_responses_match_dockerd_and_carry_the_engine_headers(client, head, status, body):
    answer = await client.ask(head)
    wanted = {"message": body} if isinstance(body, str) else body
    assert (answer.status, answer.json if answer.body else None) == (status, wanted)
    shown = {"Api-Version": "1.57", "Ostype": "linux", "Docker-Experimental": "false"}
    assert shown.items() <= answer.headers.items()
    assert re.fullmatch(r"Docker/\S+ \(linux\)", answer.headers["Server"])


def test_a_greedy_route_matches_only_if_no_narrower_route_does():
    greedy = EngineRoute("DELETE", "/containers/{id:.*}", hello)
    narrow = EngineRoute("DELETE", "/containers/{id}/checkpoints/{name}", hello)
    table = RouteTable([greedy, narrow])
    version = ApiVersion(1, 57)
    assert table.find("DELETE", "/containers/a/checkpoints/b", version)[0] is narrow
    assert table.find("DELETE", "/containers/a/b", version) == (greedy, {"id": "a/b"})


async def test_body_needs_json_content_type(client):
    good = await client.ask("POST /echo", b'{"a":1}', Content_Type="application/json")
    assert good.body == b'{"a":1}\n'
    bad = await client.ask("POST /echo", b"a=1", Content_Type="text/plain")
    assert bad.status == 400
    assert bad.json["message"] == (
        "unsupported Content-Type header (text/plain): must be 'application/json'"
    )
    empty = await client.ask("POST /echo", Content_Type="application/json")
    assert empty.json["message"] == "invalid JSON: got EOF while reading request body"
    broken = await client.ask("POST /echo", b"{", Content_Type="application/json")
    assert broken.status == 400


async def test_double_slashes_are_redirected(client):
    answer = await client.ask("GET /containers//json?a=1")
    assert answer.status == 301
    assert answer.headers["Location"] == "/containers/json?a=1"


async def test_client_that_waits_for_100_continue_gets_it(client):
    reader, writer = await client.send(
        b"POST /echo HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n"
        b"Content-Length: 7\r\nExpect: 100-continue\r\nConnection: close\r\n\r\n"
    )
    assert await reader.readuntil(b"\r\n\r\n") == b"HTTP/1.1 100 Continue\r\n\r\n"
    writer.write(b'{"a":2}')
    assert (await reader.read()).endswith(b'{"a":2}\n')


async def test_requests_wait_for_routes_that_are_registered_later(serve):
    client = await serve(ROUTES, more_routes_follow=True)
    assert (await client.ask("GET /hello")).status == 200
    early = asyncio.create_task(client.ask("GET /late/a"))
    unknown = asyncio.create_task(client.ask("GET /never"))
    await asyncio.sleep(0.05)
    assert not early.done()
    assert not unknown.done()
    client.server.add_routes([EngineRoute("GET", "/late/{name}", hello)])
    assert (await early).json["name"] == "a"
    assert (await unknown).json["message"] == "page not found"
    assert (await client.ask("GET /hello")).status == 200


async def test_a_request_waiting_for_a_route_gets_503_at_shutdown(serve):
    client = await serve(ROUTES, more_routes_follow=True)
    early = asyncio.create_task(client.ask("GET /late/a"))
    await asyncio.sleep(0.05)
    await client.server.close()
    answer = await early
    assert (answer.status, answer.json["message"]) == (503, "the engine is stopping")


async def test_a_client_that_was_accepted_as_the_server_closed_is_refused(serve):
    client = await serve(ROUTES)
    ours, theirs = socket.socketpair()
    await client.server.close()
    # asyncio gives the server a connection some turns of the loop after it has accepted it
    await asyncio.get_running_loop().connect_accepted_socket(client.server._server, theirs)
    reader, writer = await asyncio.open_unix_connection(sock=ours)
    client.writers.append(writer)
    writer.write(b"GET /hello HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
    assert b"the engine is stopping" in await reader.read()
