from contextlib import asynccontextmanager

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from sampan.engine.updates.releases import Releases
from sampan.errors import SampanError
from sampan.oci.reference import parse_reference
from sampan.registry.client import Registries
from sampan.registry.keychain import ANONYMOUS
from sampan.registry.settings import RegistrySettings

DIGEST = "sha256:" + "1" * 64


@asynccontextmanager
async def serve(answer):
    asked = []

    async def handle(request):
        if request.path == "/v2/":
            return web.json_response({})
        response = answer(request)
        asked.append((request.method, response.status))
        return response

    registries = Registries(RegistrySettings())
    async with RawTestServer(handle) as server:
        try:
            yield Releases(registries), parse_reference(f"127.0.0.1:{server.port}/app:1"), asked
        finally:
            await registries.close()


async def test_a_digest_costs_one_head_request():
    headers = {"Docker-Content-Digest": DIGEST}
    async with serve(lambda _: web.Response(headers=headers)) as (releases, reference, asked):
        assert await releases.fetch_digest(reference, ANONYMOUS) == DIGEST
    assert asked == [("HEAD", 200)]


async def test_unchanged_pages_of_tags_are_not_sent_again():
    def answer(request):
        tag = "2" if request.query else "1"
        if request.headers.get("If-None-Match") == tag:
            return web.Response(status=304)
        link = {} if request.query else {"Link": '</v2/app/tags/list?last=1>; rel="next"'}
        return web.json_response({"tags": [tag]}, headers={"ETag": tag, **link})

    async with serve(answer) as (releases, reference, asked):
        for _ in range(2):
            assert await releases.fetch_tags(reference, ANONYMOUS) == ["1", "2"]
    assert [status for _, status in asked] == [200, 200, 304, 304]


async def test_a_registry_that_answers_429_is_left_alone():
    headers = {"Retry-After": "600"}
    async with serve(lambda _: web.Response(status=429, headers=headers)) as found:
        releases, reference, asked = found
        with pytest.raises(SampanError, match="429"):
            await releases.fetch_digest(reference, ANONYMOUS)
        with pytest.raises(SampanError, match="limits requests"):
            await releases.fetch_tags(reference, ANONYMOUS)
    assert asked == [("HEAD", 429)]
