"""The registry answers before the rest of the hub is loaded."""

import asyncio
import subprocess
import sys

import pytest
from aiohttp.test_utils import TestClient, TestServer

from sampan.errors import InvalidArgument
from sampan.hub.config import HubConfig
from sampan.hub.wiring import Hub

REST = ("sampan.hub.web", "sampan.hub.api", "jinja2", "markdown_it")
REST += ("sqlalchemy.dialects.postgresql",)


async def test_the_registry_responds_immediately_and_the_web_ui_once_it_is_loaded(tmp_path):
    config = HubConfig(root=tmp_path, gc_interval_s=0)
    async with Hub(config) as hub, TestClient(TestServer(hub.application)) as client:
        assert [(await client.get(path)).status for path in ("/v2/", "/token")] == [401, 200]
        later = ("/", "/metrics", "/v2/repositories/a/b/", "/healthz")
        waiting = [asyncio.create_task(client.get(path)) for path in later]
        done, _ = await asyncio.wait(waiting, timeout=0.2)
        assert not done
        await hub.load_extras()
        assert [(await request).status for request in waiting] == [200, 401, 404, 200]


async def test_invalid_settings_of_lazily_loaded_components_abort_startup(tmp_path):
    async with Hub(HubConfig(root=tmp_path, webhook_allow=("nowhere",))) as hub:
        with pytest.raises(InvalidArgument, match="isn't a network"):
            await hub.load_extras()


def test_the_registry_is_loaded_without_the_web_ui():
    asked = f"import sampan.hub.wiring, sys; print([one for one in {REST} if one in sys.modules])"
    assert subprocess.check_output([sys.executable, "-c", asked]) == b"[]\n"
