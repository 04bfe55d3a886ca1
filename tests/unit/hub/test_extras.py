"""The registry answers before the rest of the hub is loaded."""

import asyncio
import subprocess
import sys

import pytest
from aiohttp import ClientSession, web

from sampan.errors import InvalidArgument
from sampan.hub.config import HubConfig
from sampan.hub.wiring import Hub

REST = (
    "sampan.hub.web",
    "sampan.hub.api",
    "jinja2",
    "markdown_it",
    "sqlalchemy.dialects.postgresql",
)


async def _serve(hub):
    runner = web.AppRunner(hub.application, access_log=None)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    return runner, f"http://127.0.0.1:{runner.addresses[0][1]}"


async def test_the_registry_answers_at_once_and_pages_when_they_are_there(tmp_path):
    async with (
        Hub(HubConfig(root=tmp_path, gc_interval_s=0)) as hub,
        ClientSession() as session,
    ):
        runner, url = await _serve(hub)
        async with session.get(f"{url}/v2/") as answer:
            assert answer.status == 401
        async with session.get(f"{url}/token") as answer:
            assert answer.status == 200
        waiting = [
            asyncio.create_task(session.get(url + path))
            for path in ("/", "/metrics", "/v2/repositories/a/b/", "/healthz")
        ]
        done, _ = await asyncio.wait(waiting, timeout=0.2)
        assert not done
        await hub.complete()
        assert [(await one).status for one in waiting] == [200, 401, 404, 200]
        await runner.cleanup()


async def test_settings_that_only_the_rest_can_judge_end_the_start(tmp_path):
    async with Hub(HubConfig(root=tmp_path, webhook_allow=("nowhere",))) as hub:
        with pytest.raises(InvalidArgument, match="isn't a network"):
            await hub.complete()


def test_the_registry_is_loaded_without_pages():
    asked = f"import sampan.hub.wiring, sys; print([one for one in {REST} if one in sys.modules])"
    done = subprocess.run([sys.executable, "-c", asked], capture_output=True, text=True, check=True)
    assert done.stdout == "[]\n"
