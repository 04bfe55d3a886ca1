import os

import pytest
from aiohttp import web
from msgspec.structs import replace

from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import sha256_of
from sampan.registry.failures import BlobCorrupt, ErrorResponse, Unreachable
from sampan.registry.fetcher import stream_blob
from unit.registry.registry_double import always, ask_for_token, in_turn

DATA = os.urandom(300_000)

WHOLE = {"body": DATA}
BLOB = Descriptor(mediaType="", digest=sha256_of(DATA), size=len(DATA))


@pytest.fixture
def fetch(connect):
    """Return the bytes of one download; `fetch.server` is the registry."""

    async def run(handler, blob=BLOB, *, start=0, greeting=web.Response):
        repository, run.server = await connect(handler, greeting=greeting, max_attempts=3)
        return b"".join([chunk async for chunk in stream_blob(repository, blob, start=start)])

    return run


def list_ranges(fetch):
    return [headers.get("Range") for headers in fetch.server.headers[1:]]


async def break_off(request):
    response = web.StreamResponse(headers={"Content-Length": str(len(DATA))})
    await response.prepare(request)
    await response.write(DATA[:100_000])
    request.transport.close()
    return response


async def hang_up(request):
    request.transport.close()
    return web.Response()


async def serve_range(request):
    start = request.http_range.start
    assert 0 < start <= 100_000
    headers = {"Content-Range": f"bytes {start}-{len(DATA) - 1}/{len(DATA)}"}
    return web.Response(status=206, body=DATA[start:], headers=headers)


@pytest.mark.parametrize(
    "answers",
    [(break_off, serve_range), (break_off, WHOLE), ({"status": 500}, {"status": 503}, WHOLE)],
    ids=["resumed by range", "a server without ranges", "storage that stumbles"],
)
async def test_a_download_that_fails_at_first_completes(fetch, answers):
    assert await fetch(in_turn(*answers)) == DATA
    assert len(list_ranges(fetch)) == len(answers)


@pytest.mark.parametrize("status", [500, 503])
async def test_a_persistently_failing_registry_is_retried_as_often_as_configured(fetch, status):
    with pytest.raises(ErrorResponse):
        await fetch(always(status=status))
    assert len(list_ranges(fetch)) == 3


async def test_an_abandoned_download_frees_its_connection_immediately(connect):
    async def send_half(request):
        response = web.StreamResponse(headers={"Content-Length": str(len(DATA))})
        await response.prepare(request)
        await response.write(DATA[:100_000])
        return response

    repository, _ = await connect(send_half)
    chunks = stream_blob(repository, BLOB)
    await anext(chunks)
    connector = repository._registries.transport._connector
    assert connector._acquired
    await chunks.aclose()
    assert not connector._acquired


async def test_repeated_interruptions_eventually_fail(fetch):
    with pytest.raises(Unreachable):
        await fetch(hang_up)


async def test_a_download_resumes_where_an_earlier_one_stopped(fetch):
    for handler, start, ranges in (
        (serve_range, 100, ["bytes=100-"]),
        (serve_range, len(DATA), []),
        (in_turn({"status": 416}, WHOLE), 100, ["bytes=100-", None]),  # it refuses ranges
    ):
        assert (await fetch(handler, start=start), list_ranges(fetch)) == (DATA[start:], ranges)


@pytest.mark.parametrize("body", [DATA[:-1], DATA + b"x"])
async def test_a_wrong_length_is_corruption(fetch, body):
    with pytest.raises(BlobCorrupt):
        await fetch(always(body=body))


async def test_foreign_layers_are_taken_from_their_own_address(fetch, start_double):
    other = await start_double(always(body=DATA))
    foreign = replace(BLOB, urls=(f"{other.base}/layer",))
    assert await fetch(always(status=404), foreign) == DATA
    with pytest.raises(ErrorResponse):
        await fetch(always(status=404))


async def test_a_mismatched_content_range_is_refused(fetch):
    headers = {"Content-Range": f"bytes 100-{len(DATA)}/{len(DATA) + 1}"}
    with pytest.raises(BlobCorrupt):
        await fetch(always(status=206, body=DATA[100:], headers=headers), start=100)


async def test_blob_retries_do_not_multiply_retries_of_a_busy_token_server(fetch):
    async def handler(request):
        return web.Response(status=503) if request.path == "/token" else ask_for_token(request)

    with pytest.raises(ErrorResponse, match="503"):
        await fetch(handler, greeting=None)
    assert sum(path.startswith("/token") for _, path, _ in fetch.server.requests) == 3
