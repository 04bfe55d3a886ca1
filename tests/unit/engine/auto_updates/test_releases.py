import asyncio
import time
from contextlib import asynccontextmanager
from itertools import cycle

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from sampan.engine.auto_updates.releases import RESPONSE_TIMEOUT_S, ReleaseFetcher
from sampan.errors import SampanError
from sampan.oci.reference import parse_reference
from sampan.registry.client import Registries
from sampan.registry.keychain import ANONYMOUS
from sampan.registry.settings import RegistrySettings

DIGEST = "sha256:" + "1" * 64


@asynccontextmanager
async def serve(answer, clock=time.monotonic):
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
            yield (
                ReleaseFetcher(registries, clock),
                parse_reference(f"127.0.0.1:{server.port}/app:1"),
                asked,
            )
        finally:
            await registries.close()


async def test_a_digest_costs_one_head_request():
    headers = {"Docker-Content-Digest": DIGEST}
    async with serve(lambda _: web.Response(headers=headers)) as (releases, reference, asked):
        assert await releases.fetch_digest(reference, ANONYMOUS) == DIGEST
    assert asked == [("HEAD", 200)]


async def test_unchanged_pages_of_tags_are_not_sent_again():
    def answer(request):
        tag = "2" if "last" in request.query else "1"
        if request.headers.get("If-None-Match") == tag:
            return web.Response(status=304)
        link = {} if tag == "2" else {"Link": '</v2/app/tags/list?last=1>; rel="next"'}
        return web.json_response({"tags": [tag]}, headers={"ETag": tag, **link})

    async with serve(answer) as (releases, reference, asked):
        for _ in range(2):
            assert await releases.fetch_tags(reference, ANONYMOUS) == ["1", "2"]
    assert [status for _, status in asked] == [200, 200, 304, 304]


async def test_polling_backs_off_when_a_registry_returns_429():
    headers = {"Retry-After": "600"}
    async with serve(lambda _: web.Response(status=429, headers=headers)) as server:
        releases, reference, asked = server
        with pytest.raises(SampanError, match="429"):
            await releases.fetch_digest(reference, ANONYMOUS)
        with pytest.raises(SampanError, match="is rate limiting requests"):
            await releases.fetch_tags(reference, ANONYMOUS)
    assert asked == [("HEAD", 429)]


async def test_a_single_transient_429_is_retried(monkeypatch):
    monkeypatch.setattr("sampan.registry.failures.INITIAL_BACKOFF_S", 0.0)
    good = {"text": '{"tags": ["1"]}', "headers": {"Docker-Content-Digest": DIGEST}}
    answers = cycle([{"status": 429, "text": "retry-after: 331µs, allowed: 44000/minute"}, good])
    async with serve(lambda _: web.Response(**next(answers))) as (releases, reference, _):
        assert await releases.fetch_tags(reference, ANONYMOUS) == ["1"]
        assert await releases.fetch_digest(reference, ANONYMOUS) == DIGEST


async def test_the_backoff_grows_while_429_lasts_and_resets_later(monkeypatch):
    monkeypatch.setattr("sampan.registry.failures.INITIAL_BACKOFF_S", 0.0)
    now_s = 0.0
    async with serve(lambda _: web.Response(status=429), lambda: now_s) as (releases, reference, _):
        for wait_s, pause_s in [(0, 60), (60, 120), (3600, 240), (86400, 60)]:
            now_s += wait_s
            asks = [releases.fetch_digest(reference, ANONYMOUS) for _ in range(3)]
            assert all(
                "429" in str(result)
                for result in await asyncio.gather(*asks, return_exceptions=True)
            )
            with pytest.raises(SampanError, match=f"retrying in {pause_s} s"):
                await releases.fetch_tags(reference, ANONYMOUS)


async def test_the_time_limit_is_for_each_page(monkeypatch):
    loop = asyncio.get_running_loop()
    passed_s = 0.0
    monkeypatch.setattr(loop, "time", lambda: time.monotonic() + passed_s)

    def answer(request):
        nonlocal passed_s
        passed_s += RESPONSE_TIMEOUT_S / 2
        tag = int(request.query.get("last", 0)) + 1
        link = {"Link": f'<list?last={tag}>; rel="next"'} if tag < 5 else {}
        return web.json_response({"tags": [str(tag)]}, headers=link)

    async with serve(answer) as (releases, reference, _):
        assert await releases.fetch_tags(reference, ANONYMOUS) == ["1", "2", "3", "4", "5"]
