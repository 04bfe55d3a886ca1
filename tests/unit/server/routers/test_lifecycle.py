"""Container verbs: what reaches the engine, and what the wire shows."""

import asyncio

import pytest

from sampan.engine.containers.create.create import CreatedContainer
from sampan.engine.containers.live import WaitOutcome
from sampan.errors import NotFound
from sampan.server.routers.lifecycle import LifecycleRouter


class WaitHandle:
    def __init__(self):
        self.done = asyncio.Event()
        self.outcome = WaitOutcome(0)
        self.given_up = asyncio.Event()

    async def result(self):
        await self.done.wait()
        return self.outcome

    def cancel(self):
        self.given_up.set()


class Engine:
    """Stands for all backends; notes what it was asked."""

    def __init__(self):
        self.asked = []
        self.ticket = None

    async def create(self, request, *, name=None, platform=None, recursive_read_only=True):
        self.asked.append(("create", request.Image, name, platform))
        return CreatedContainer("c" * 64, ["careful"])

    async def start(self, text):
        self.asked.append(("start", text))

    async def stop(self, text, timeout_s=None, signal_name=None):
        self.asked.append(("stop", text, timeout_s, signal_name))

    async def restart(self, text, timeout_s=None, signal_name=None):
        self.asked.append(("restart", text, timeout_s, signal_name))

    async def kill(self, text, signal_name=""):
        self.asked.append(("kill", text, signal_name))

    async def prepare_removal(self, text, *, force):
        self.asked.append(("prepare_removal", text, force))

    async def remove(self, text, *, force=False, volumes=False, link=False):
        self.asked.append(("remove", text, force, volumes, link))

    async def prune(self, filters):
        return ["a"], 7

    async def update(self, text, request):
        self.asked.append(("update", text, request.Memory, request.RestartPolicy.Name))
        self.limits = request.BlkioDeviceReadBps
        return []

    async def rename(self, text, name):
        self.asked.append(("rename", text, name))

    def register(self, text, condition=""):
        if text == "nosuch":
            raise NotFound("No such container: nosuch")
        self.asked.append(("wait", text, condition))
        self.ticket = WaitHandle()
        return self.ticket


@pytest.fixture
def engine():
    return Engine()


@pytest.fixture
def routes(engine):
    names = ("creator", "actions", "remover", "waiter", "renamer")
    return LifecycleRouter(**dict.fromkeys(names, engine)).routes()


async def test_create_passes_name_and_platform_and_answers_201(client, engine):
    answer = await client.ask(
        "POST /containers/create?name=web&platform=linux/amd64",
        b'{"Image":"busybox","Unknown":1}',
    )
    assert answer.status == 201
    assert answer.json == {"Id": "c" * 64, "Warnings": ["careful"]}
    assert engine.asked == [("create", "busybox", "web", "linux/amd64")]


async def test_old_clients_create_with_one_network(client, engine):
    body = b'{"Image":"x","NetworkingConfig":{"EndpointsConfig":{"a":{},"b":{}}}}'
    for version, status in (("1.43", 400), ("1.44", 201)):
        path = f"POST /v{version}/containers/create"
        answer = await client.ask(path, body)
        assert answer.status == status


async def test_an_empty_list_in_an_update_is_ignored_for_older_api_versions(client, engine):
    for version, limits in (("1.54", None), ("1.55", [])):
        path = f"POST /v{version}/containers/web/update"
        body = b'{"BlkioDeviceReadBps":[]}'
        answer = await client.ask(path, body)
        assert (answer.status, engine.limits) == (200, limits)


async def test_create_with_null_is_refused(client):
    answer = await client.ask("POST /containers/create", b"null")
    assert answer.status == 400
    assert b"invalid JSON: EOF" in answer.body


async def test_a_start_with_settings_is_refused_since_they_would_be_lost(client, engine):
    path = "POST /containers/web/start"
    answer = await client.ask(path, b'{"Binds":["/a:/b"]}')
    assert answer.status == 400
    assert b"non-empty request body" in answer.body
    assert (await client.ask(path, b"{}")).status == 204
    assert engine.asked == [("start", "web")]


async def test_lifecycle_endpoints_pass_their_parameters(client, engine):
    assert (await client.ask("POST /containers/x/start")).status == 204
    assert (await client.ask("POST /containers/x/stop?t=3&signal=INT")).status == 204
    await client.ask("POST /v1.41/containers/x/stop?signal=INT")
    await client.ask("POST /containers/x/restart")
    await client.ask("POST /containers/x/kill?signal=HUP")
    await client.ask("POST /containers/x/rename?name=y")
    await client.ask("DELETE /containers/x?force=1&v=true")
    await client.ask("DELETE /containers/x/alias?link=1")
    bad = await client.ask("POST /containers/x/stop?t=abc")
    assert bad.status == 400
    assert engine.asked == [
        ("start", "x"),
        ("stop", "x", 3, "INT"),
        ("stop", "x", None, None),
        ("restart", "x", None, None),
        ("kill", "x", "HUP"),
        ("rename", "x", "y"),
        ("prepare_removal", "x", True),
        ("remove", "x", True, True, False),
        ("remove", "x/alias", False, False, True),
    ]


async def test_update_and_prune_answer_in_dockers_shape(client, engine):
    answer = await client.ask(
        "POST /containers/x/update", b'{"Memory":5,"RestartPolicy":{"Name":"always"}}'
    )
    assert answer.json == {"Warnings": None}
    pruned = await client.ask("POST /containers/prune")
    assert pruned.json == {"ContainersDeleted": ["a"], "SpaceReclaimed": 7}
    assert engine.asked == [("update", "x", 5, "always")]


async def test_wait_sends_its_headers_before_the_container_ends(client, engine):
    reader, _ = await client.begin("POST /containers/x/wait?condition=next-exit")
    assert client.head.startswith(b"HTTP/1.1 200 OK")
    assert b"Content-Type: application/json\r\n" in client.head
    engine.ticket.outcome = WaitOutcome(137)
    engine.ticket.done.set()
    assert b'{"StatusCode":137}\n' in await reader.read()
    assert engine.asked == [("wait", "x", "next-exit")]


async def test_wait_of_an_old_client_has_no_condition(client, engine):
    reader, _ = await client.begin("POST /v1.29/containers/x/wait?condition=removed")
    engine.ticket.done.set()
    await reader.read()
    assert engine.asked == [("wait", "x", "")]


async def test_wait_for_an_unknown_container_is_a_404(client):
    assert (await client.ask("POST /containers/nosuch/wait")).status == 404


async def test_a_wait_is_cancelled_when_its_client_disconnects(client, engine):
    _, writer = await client.begin("POST /containers/x/wait")
    writer.transport.abort()
    await engine.ticket.given_up.wait()
