"""Gateways stand before a registry under a name of their own, and look at the user agent."""

import asyncio

from aiohttp import web

from sampan.registry.keychain import Credentials
from sampan.registry.pagination import read_pages
from sampan.registry.user_agent import ENGINE_AGENT, format_user_agent, use_client_agent
from unit.registry.registry_double import always, ask_for_token


async def answer_with_pages(request):
    if request.path == "/token":
        return web.json_response({"token": "anonymous"})
    if request.headers.get("Authorization") != "Bearer anonymous":
        return ask_for_token(request)
    if "last" in request.query:
        return web.Response(text="second")
    return web.Response(text="first", headers={"Link": f'<{request.path}?last=a>; rel="next"'})


async def test_each_page_behind_a_gateway_gets_an_anonymous_token(connect, start_double):
    real = await start_double(answer_with_pages)
    redirect = always(status=307, headers={"Location": f"{real.base}/v2/a/b/tags/list"})
    repository, _ = await connect(redirect, Credentials("ann", "secret"), greeting=web.Response)
    bodies = [page.body async for _, page in read_pages(repository, "tags/list")]
    assert bodies == [b"first", b"second"]
    assert {sent for _, _, sent in real.requests} == {None, "Bearer anonymous"}


async def test_the_registry_sees_the_original_client(connect):
    with use_client_agent("Docker-Client/29.1 (linux)\udcff"):
        _, server = await connect(always())
    agent = server.headers[0]["User-Agent"]
    assert agent.startswith("docker/")
    assert agent.endswith(r" UpstreamClient(Docker-Client/29.1 \(linux\)?)")


async def test_a_task_that_outlives_a_call_names_no_client():
    async def format_later():
        return format_user_agent()

    with use_client_agent("Docker-Client/29.1"):
        task = asyncio.create_task(format_later())
    assert await task == ENGINE_AGENT
