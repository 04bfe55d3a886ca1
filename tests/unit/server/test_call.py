"""Query parameters as dockerd reads them."""

import pytest

from sampan.server.call import BODY_LIMIT_BYTES
from sampan.server.routes import EngineRoute


@pytest.mark.parametrize(
    ("query", "wanted"),
    [
        ("", "false"),
        ("f=", "false"),
        ("f=0", "false"),
        ("f=False", "false"),
        ("f=no", "false"),
        ("f=none", "false"),
        ("f=1", "true"),
        ("f=yes", "true"),
        ("f=anything", "true"),
    ],
)
async def test_flags(served, query, wanted):
    async def handler(call):
        return call.reply(call.flag("f"))

    async with served([EngineRoute("GET", "/x", handler)]) as client:
        assert (await client.ask(f"GET /x?{query}")).body.decode().strip() == wanted


async def test_platforms_come_as_text_or_json(served):
    async def handler(call):
        platform = call.platform()
        return call.reply(str(platform) if platform else None)

    async with served([EngineRoute("GET", "/x", handler)]) as client:
        assert (await client.ask("GET /x?platform=linux/arm64")).body == b'"linux/arm64"\n'
        given = "%7B%22os%22:%22linux%22,%22architecture%22:%22amd64%22%7D"
        assert (await client.ask(f"GET /x?platform={given}")).body == b'"linux/amd64"\n'
        assert (await client.ask("GET /x")).body == b"null\n"


async def test_credentials_that_cannot_be_read_are_anonymous(served):
    async def handler(call):
        return call.reply(call.credentials().username)

    async with served([EngineRoute("GET", "/x", handler)]) as client:
        good = await client.ask("GET /x", X_Registry_Auth="eyJ1c2VybmFtZSI6ImJvYiJ9")
        assert good.body == b'"bob"\n'
        assert (await client.ask("GET /x", X_Registry_Auth="???")).body == b'""\n'
        assert (await client.ask("GET /x")).body == b'""\n'


async def test_bad_filters_are_refused(served):
    async def handler(call):
        return call.reply(dict(call.filters().values))

    async with served([EngineRoute("GET", "/x", handler)]) as client:
        assert (await client.ask("GET /x?filters=abc")).status == 400
        good = await client.ask("GET /x?filters=%7B%22a%22:%5B%22b%22%5D%7D")
        assert good.body == b'{"a":["b"]}\n'


@pytest.mark.parametrize(
    ("path", "agent", "answers"),
    [
        ("/v1.52/x", "Docker-Client/29.7.2 (linux)", "1.52"),
        ("/v1.40/x", "curl/8", "1.40"),
        ("/x", "curl/8", "1.51"),
        ("/v1.56/x", "docker-sdk-python/7.1.0", "1.51"),
    ],
)
async def test_members_stay_for_clients_that_take_any_version(served, path, agent, answers):
    async def handler(call):
        return call.reply(str(call.answers))

    async with served([EngineRoute("GET", "/x", handler)]) as client:
        answer = await client.ask(f"GET {path}", User_Agent=agent)
        assert answer.body.decode().strip() == f'"{answers}"'


async def test_a_json_body_beyond_the_limit_is_refused_without_a_traceback(served, caplog):
    async def create(call):
        return call.reply(await call.body(dict))

    async with served([EngineRoute("POST", "/create", create)]) as client:
        body = b" " * (BODY_LIMIT_BYTES + 1)
        answer = await client.ask("POST /create", body)
        assert answer.status == 413
        assert b"request body is larger than 16 MiB" in answer.body
    assert "Traceback" not in caplog.text
