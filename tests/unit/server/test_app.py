"""Dispatch, version negotiation, headers and errors, over a real socket."""

import asyncio
import json

from sampan.errors import Conflict, NotModified
from sampan.server.routers.services import make_service_routes
from sampan.server.routers.swarm import make_swarm_routes
from sampan.server.routers.swarm_files import make_swarm_file_routes
from sampan.server.routers.unsupported import make_refusals
from sampan.server.routes import EngineRoute, RouteTable
from sampan.swarm.node.refusals import NotInSwarm, NotManager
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


def message(answer):
    assert answer.headers["Content-Type"] == "application/json"
    return json.loads(answer.body)["message"]


async def test_a_client_that_has_said_all_it_will_gets_its_answer(served):
    """As `printf .. | nc -N` does: its side is shut down before the answer is there."""
    async with served(ROUTES) as client:
        typed = b"POST /echo HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n"
        for request, status in (
            (b"GET /slow HTTP/1.1\r\nHost: x\r\n\r\n", b"200"),
            (typed + b'Content-Length: 7\r\n\r\n{"a":1}', b"200"),
            (typed + b'Content-Length: 9\r\n\r\n{"a":1}', b""),
            (b"GET /sl", b""),
            (b"", b""),
        ):
            reader, writer = await client.connect()
            writer.write(request)
            writer.write_eof()
            answer = await asyncio.wait_for(reader.read(), 60)
            assert answer[9:12] == status
            writer.close()


async def test_every_response_carries_the_engine_headers(served):
    async with served(ROUTES) as client:
        for path in ("/hello", "/nosuch", "/v1.99/hello", "/broken"):
            answer = await client.ask(f"GET {path}")
            assert answer.headers["Api-Version"] == "1.57"
            assert answer.headers["Ostype"] == "linux"
            assert answer.headers["Docker-Experimental"] == "false"
            assert answer.headers["Server"].startswith("Docker/")
            assert answer.headers["Server"].endswith(" (linux)")


async def test_path_prefix_chooses_the_version(served):
    async with served(ROUTES) as client:
        assert json.loads((await client.ask("GET /v1.30/hello")).body) == {"version": "1.30"}
        assert json.loads((await client.ask("GET /hello")).body) == {"version": "1.57"}


async def test_versions_outside_the_range_are_refused_with_dockers_texts(served):
    async with served(ROUTES) as client:
        old = await client.ask("GET /v1.12/hello")
        assert old.status == 400
        assert message(old) == (
            "client version 1.12 is too old. Minimum supported API version is 1.24, "
            "please upgrade your client to a newer version"
        )
        new = await client.ask("GET /v1.99/hello")
        assert new.status == 400
        assert message(new) == (
            "client version 1.99 is too new. Maximum supported API version is 1.57"
        )


async def test_image_names_with_slashes_and_colons_reach_the_handler(served):
    async with served(ROUTES) as client:
        answer = await client.ask("GET /v1.41/images/reg.example:5000/ns/im:1/json")
        assert json.loads(answer.body)["name"] == "reg.example:5000/ns/im:1"
        assert "name" not in json.loads((await client.ask("GET /images/json")).body)


def test_a_greedy_route_takes_what_no_narrower_one_wants():
    async def handler(call):
        raise NotImplementedError

    greedy = EngineRoute("DELETE", "/containers/{id:.*}", handler)
    narrow = EngineRoute("DELETE", "/containers/{id}/checkpoints/{name}", handler)
    table = RouteTable([greedy, narrow])
    version = ApiVersion(1, 57)
    assert table.find("DELETE", "/containers/a/checkpoints/b", version)[0] is narrow
    assert table.find("DELETE", "/containers/a/b", version) == (greedy, {"id": "a/b"})


async def test_route_newer_than_the_version_asked_is_not_found(served):
    async with served(ROUTES) as client:
        assert (await client.ask("GET /v1.41/new")).status == 200
        assert (await client.ask("GET /v1.40/new")).status == 404


async def test_unknown_route_says_page_not_found(served):
    async with served(ROUTES) as client:
        for head in ("GET /nosuch", "POST /hello", "GET /"):
            answer = await client.ask(head)
            assert answer.status == 404
            assert message(answer) == "page not found"


async def test_kinds_of_errors_become_statuses(served):
    async with served(ROUTES) as client:
        conflict = await client.ask("POST /taken")
        assert (conflict.status, message(conflict)) == (409, "name is taken")
        unchanged = await client.ask("POST /nothing")
        assert (unchanged.status, unchanged.body) == (304, b"")
        assert (await client.ask("GET /broken")).status == 500


async def test_body_needs_json_content_type(served):
    async with served(ROUTES) as client:
        good = await client.ask("POST /echo", b'{"a":1}', Content_Type="application/json")
        assert good.body == b'{"a":1}\n'
        bad = await client.ask("POST /echo", b"a=1", Content_Type="text/plain")
        assert bad.status == 400
        assert message(bad) == (
            "unsupported Content-Type header (text/plain): must be 'application/json'"
        )
        empty = await client.ask("POST /echo", Content_Type="application/json")
        assert message(empty) == "invalid JSON: got EOF while reading request body"
        broken = await client.ask("POST /echo", b"{", Content_Type="application/json")
        assert broken.status == 400


async def test_options_is_answered_everywhere(served):
    async with served(ROUTES) as client:
        assert (await client.ask("OPTIONS /anything")).status == 200


async def test_double_slashes_are_redirected(served):
    async with served(ROUTES) as client:
        answer = await client.ask("GET /containers//json?a=1")
        assert answer.status == 301
        assert answer.headers["Location"] == "/containers/json?a=1"


async def test_client_that_waits_for_100_continue_gets_it(served):
    async with served(ROUTES) as client:
        reader, writer = await client.connect()
        writer.write(
            b"POST /echo HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n"
            b"Content-Length: 7\r\nExpect: 100-continue\r\nConnection: close\r\n\r\n"
        )
        assert await reader.readuntil(b"\r\n\r\n") == b"HTTP/1.1 100 Continue\r\n\r\n"
        writer.write(b'{"a":2}')
        assert (await reader.read()).endswith(b'{"a":2}\n')


async def test_endpoint_that_is_not_built_says_its_name(served):
    async with served([*ROUTES, *make_refusals()]) as client:
        answer = await client.ask("POST /v1.50/plugins/pull?remote=x")
        assert answer.status == 501
        assert message(answer) == (
            "POST /plugins/pull is not supported by this engine (it has no managed plugins)"
        )


class Outside:
    """A node in no swarm."""

    @property
    def control(self):
        raise NotManager

    async def leave(self, *, force):
        raise NotInSwarm


async def test_engine_outside_a_swarm_answers_as_dockerd(served):
    makers = make_swarm_routes, make_service_routes, make_swarm_file_routes
    routes = [route for make in makers for route in make(Outside())]
    async with served([*make_refusals(), *routes]) as client:
        for head in ("GET /nodes", "GET /services", "DELETE /services/x", "GET /secrets"):
            answer = await client.ask(head)
            assert answer.status == 503
            assert message(answer) == (
                'This node is not a swarm manager. Use "docker swarm init" or '
                '"docker swarm join" to connect this node to swarm and try again.'
            )
        leave = await client.ask("POST /swarm/leave")
        assert (leave.status, message(leave)) == (503, "This node is not part of a swarm")
        assert (await client.ask("GET /plugins")).body == b"[]\n"
        plugin = await client.ask("GET /plugins/ns/x:1/json")
        assert (plugin.status, message(plugin)) == (404, 'plugin "ns/x:1" not found')


async def test_requests_for_routes_that_follow_wait_for_them(served):
    async with served(ROUTES, more_follow=True) as client:
        assert (await client.ask("GET /hello")).status == 200
        early = asyncio.create_task(client.ask("GET /late/a"))
        unknown = asyncio.create_task(client.ask("GET /never"))
        await asyncio.sleep(0.05)
        assert not early.done()
        assert not unknown.done()
        client.server.add([EngineRoute("GET", "/late/{name}", hello)])
        assert json.loads((await early).body)["name"] == "a"
        assert message(await unknown) == "page not found"
        assert (await client.ask("GET /hello")).status == 200


async def test_who_waits_for_a_route_is_told_of_the_end(served):
    async with served(ROUTES, more_follow=True) as client:
        early = asyncio.create_task(client.ask("GET /late/a"))
        await asyncio.sleep(0.05)
        await client.server.close()
        answer = await early
        assert (answer.status, message(answer)) == (503, "the engine is stopping")
