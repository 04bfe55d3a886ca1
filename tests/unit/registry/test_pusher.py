import io

import pytest
from aiohttp import web

from sampan.lib.concurrency.workers import Workers
from sampan.oci.digest import sha256_of
from sampan.registry.client import PUSH_ACTIONS
from sampan.registry.failures import ErrorResponse
from sampan.registry.keychain import Credentials
from sampan.registry.pusher import BlobPusher, NoUploadLocation
from sampan.store.trees.members import NoSpace
from unit.registry.registry_double import always, ask_for_password, refuse

DATA = b"layer" * 100_000
DIGEST = sha256_of(DATA)


@pytest.fixture
def open_pusher(connect):
    async def start(handler):
        options = {"actions": PUSH_ACTIONS, "greeting": ask_for_password, "max_attempts": 3}
        repository, server = await connect(handler, Credentials("me", "x"), **options)
        return BlobPusher(repository, Workers()), server

    return start


def in_session(status):
    return web.Response(status=status, headers={"Location": "/v2/a/b/blobs/uploads/1"})


async def upload(pusher, progress=lambda _: None):
    await pusher.upload(DIGEST, len(DATA), lambda: io.BytesIO(DATA), progress)


async def test_a_blob_is_opened_sent_and_closed(open_pusher):
    got = {}

    async def handler(request):
        if request.method == "POST":
            return web.Response(status=202, headers={"Location": "/v2/a/b/blobs/uploads/1?s=%3D"})
        if request.method == "PATCH":
            got["body"] = await request.read()
            got["length"] = request.headers["Content-Length"]
            return web.Response(status=202, headers={"Location": "/v2/a/b/blobs/uploads/1?s=2"})
        got["put"] = request.path_qs
        return web.Response(status=201)

    pusher, server = await open_pusher(handler)
    sent = []
    await upload(pusher, sent.append)
    assert got["body"] == DATA
    assert got["length"] == str(len(DATA))
    assert got["put"] == f"/v2/a/b/blobs/uploads/1?s=2&digest={DIGEST.replace(':', '%3A')}"
    assert sent[-1] == len(DATA)
    assert [method for method, *_ in server.requests[1:]] == ["POST", "PATCH", "PUT"]


async def test_an_upload_to_another_host_gets_no_authorization(open_pusher, start_double):
    seen = []

    async def elsewhere(request):
        seen.append(request.headers.get("Authorization"))
        await request.read()
        return web.Response(status=201 if request.method == "PUT" else 202,
                            headers={"Location": str(request.url)})  # fmt: skip

    other = await start_double(elsewhere)

    async def handler(request):
        assert request.headers["Authorization"].startswith("Basic ")
        return web.Response(status=202, headers={"Location": f"{other.base}/up?x=1"})

    pusher, _ = await open_pusher(handler)
    await upload(pusher)
    assert seen == [None, None]


async def test_an_interrupted_session_is_cancelled_and_restarted(open_pusher):
    methods = []

    async def handler(request):
        methods.append(request.method)
        if request.method == "PATCH" and methods.count("PATCH") == 1:
            await request.content.read(1000)
            request.transport.close()
        await request.read()
        return in_session(201 if request.method == "PUT" else 202)

    pusher, _ = await open_pusher(handler)
    await upload(pusher)
    assert methods == ["POST", "PATCH", "DELETE", "POST", "PATCH", "PUT"]


@pytest.mark.parametrize(
    ("status", "code", "message", "sessions"),
    [
        (404, "BLOB_UPLOAD_UNKNOWN", "blob upload unknown to registry", 3),
        (500, "UNKNOWN", "unknown error", 3),
        (503, "UNAVAILABLE", "", 3),
        (500, "UNKNOWN", "write /data: no space left on device", 1),
        (403, "DENIED", "", 1),
    ],
)
async def test_which_uploads_are_restarted(open_pusher, status, code, message, sessions):
    methods = []

    async def handler(request):
        methods.append(request.method)
        await request.read()
        if request.method != "PUT":
            return in_session(202)
        return await refuse(status, code, message)(request)

    pusher, _ = await open_pusher(handler)
    with pytest.raises(ErrorResponse):
        await upload(pusher)
    assert methods.count("POST") == sessions


async def test_a_refused_upload_is_not_retried(open_pusher):
    async def handler(request):
        await request.read()
        if request.method == "POST":
            return in_session(202)
        return await refuse(400, "DIGEST_INVALID", "no")(request)

    pusher, server = await open_pusher(handler)
    with pytest.raises(ErrorResponse, match="digest invalid: no"):
        await upload(pusher)
    assert [m for m, *_ in server.requests[1:]] == ["POST", "PATCH", "DELETE"]


@pytest.mark.parametrize(("status", "mounted"), [(201, True), (202, False), (401, False)])
async def test_mount(open_pusher, status, mounted):
    async def handler(request):
        return in_session(status)

    pusher, server = await open_pusher(handler)
    assert await pusher.mount(DIGEST, "other/one") is mounted
    assert "from=other%2Fone" in server.requests[1][1]


async def test_a_missing_location_header_is_reported(open_pusher):
    pusher, _ = await open_pusher(always(status=202))
    with pytest.raises(NoUploadLocation):
        await upload(pusher)


async def test_a_streamed_blob_is_sent_in_chunks_or_fails_with_its_own_error(
    open_pusher,
):
    got = []
    failures = [NoSpace("content")]

    async def handler(request):
        got.append((request.method, request.query.get("digest"), await request.read()))
        return in_session(201 if request.method == "PUT" else 202)

    async def chunks():
        yield DATA
        if failures:
            raise failures.pop()

    pusher, _ = await open_pusher(handler)
    with pytest.raises(NoSpace):
        await pusher.upload_stream(lambda: DIGEST, None, chunks, print)
    await pusher.upload_stream(lambda: DIGEST, None, chunks, print)
    assert got[-2:] == [("PATCH", None, DATA), ("PUT", DIGEST, b"")]
