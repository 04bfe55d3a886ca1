import os

import pytest
from aiohttp import web
from msgspec.structs import replace

from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import sha256_of
from sampan.registry.failures import BlobCorrupt, ErrorAnswer, Unreachable
from sampan.registry.fetcher import stream_blob
from unit.registry.registry_double import always

DATA = os.urandom(300_000)


BLOB = Descriptor(mediaType="", digest=sha256_of(DATA), size=len(DATA))


@pytest.fixture
def fetch(connect):
    """Returns the bytes of one download, and the Range headers that the server saw."""

    async def run(handler, blob=BLOB, *, start=0, greeting=web.Response):
        ranges = []

        async def watch(request):
            ranges.append(request.headers.get("Range"))
            return await handler(request)

        repository, _ = await connect(watch, greeting=greeting, max_attempts=3)
        return b"".join([one async for one in stream_blob(repository, blob, start=start)]), ranges

    return run


async def broken_off(request, data, total):
    response = web.StreamResponse(headers={"Content-Length": str(total)})
    await response.prepare(request)
    await response.write(data)
    request.transport.close()
    return response


async def test_a_break_is_resumed_by_range(fetch):
    async def handler(request):
        asked = request.headers.get("Range")
        if asked is None:
            return await broken_off(request, DATA[:100_000], len(DATA))
        start = int(asked.removeprefix("bytes=").rstrip("-"))
        assert 0 < start <= 100_000
        return web.Response(
            status=206,
            body=DATA[start:],
            headers={"Content-Range": f"bytes {start}-{len(DATA) - 1}/{len(DATA)}"},
        )

    found, ranges = await fetch(handler)
    assert found == DATA
    assert len(ranges) == 2


async def test_a_server_without_ranges_is_read_from_the_start_again(fetch):
    seen = []

    async def handler(request):
        seen.append(1)
        if len(seen) == 1:
            return await broken_off(request, DATA[:100_000], len(DATA))
        return web.Response(body=DATA)

    assert (await fetch(handler))[0] == DATA


async def test_a_registry_whose_storage_stumbles_is_asked_again(fetch):
    answers = [500, 503, 200]

    async def handler(_request):
        return web.Response(status=answers.pop(0), body=DATA)

    assert (await fetch(handler))[0] == DATA


@pytest.mark.parametrize("status", [500, 503])
async def test_a_registry_that_stays_ill_is_asked_as_often_as_configured(fetch, status):
    seen = []

    async def handler(_request):
        seen.append(1)
        return web.Response(status=status)

    with pytest.raises(ErrorAnswer):
        await fetch(handler)
    assert len(seen) == 3


async def test_endless_breaks_end_in_an_error(fetch):
    async def handler(request):
        request.transport.close()
        return web.Response()

    with pytest.raises(Unreachable):
        await fetch(handler)


@pytest.mark.parametrize("body", [DATA[:-1], DATA + b"x"])
async def test_a_wrong_length_is_corruption(fetch, body):
    with pytest.raises(BlobCorrupt):
        await fetch(always(body=body))


async def test_foreign_layers_are_taken_from_their_own_address(fetch, start_double):
    other = await start_double(always(body=DATA))
    foreign = replace(BLOB, urls=(f"{other.base}/layer",))
    assert (await fetch(always(status=404), foreign))[0] == DATA
    with pytest.raises(ErrorAnswer):
        await fetch(always(status=404))


async def test_a_download_begins_where_an_earlier_one_ended(fetch):
    async def handler(request):
        assert request.headers["Range"] == "bytes=100-"
        headers = {"Content-Range": f"bytes 100-{len(DATA) - 1}/{len(DATA)}"}
        return web.Response(status=206, body=DATA[100:], headers=headers)

    assert await fetch(handler, start=100) == (DATA[100:], ["bytes=100-"])
    assert await fetch(handler, start=len(DATA)) == (b"", [])


async def test_a_registry_that_refuses_ranges_is_read_from_the_beginning(fetch):
    async def handler(request):
        if "Range" in request.headers:
            return web.Response(status=416)
        return web.Response(body=DATA)

    assert await fetch(handler, start=100) == (DATA[100:], ["bytes=100-", None])


async def test_a_range_of_something_else_is_refused(fetch):
    headers = {"Content-Range": f"bytes 100-{len(DATA)}/{len(DATA) + 1}"}
    with pytest.raises(BlobCorrupt):
        await fetch(always(status=206, body=DATA[100:], headers=headers), start=100)


async def test_a_token_server_that_stays_busy_is_asked_no_more_often_for_a_blob(fetch):
    asked = []

    async def handler(request):
        if request.path == "/token":
            asked.append(request.path)
            return web.Response(status=503)
        realm = f'Bearer realm="http://{request.host}/token",service="s"'
        return web.Response(status=401, headers={"WWW-Authenticate": realm})

    with pytest.raises(ErrorAnswer, match="503"):
        await fetch(handler, greeting=None)
    assert len(asked) == 3
