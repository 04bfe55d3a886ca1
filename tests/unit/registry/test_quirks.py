"""What real registries do beside the specification; docs/internals/registries.md lists it."""

import gzip
import json
from functools import partial

import pytest
from aiohttp import web

from sampan.errors import DataLoss, InvalidArgument, SampanError
from sampan.lib.concurrency.workers import Workers
from sampan.oci import mediatypes
from sampan.oci.descriptor import Descriptor, Platform
from sampan.oci.digest import sha256_of
from sampan.oci.reference import parse_reference
from sampan.registry.auth import parse_challenges
from sampan.registry.client import PUSH_ACTIONS
from sampan.registry.failures import BlobCorrupt, ErrorResponse
from sampan.registry.fetcher import stream_blob
from sampan.registry.keychain import ANONYMOUS, Credentials
from sampan.registry.pusher import BlobPusher
from sampan.registry.resolver import ManifestBlob, ManifestResolver, fetch_manifest
from sampan.registry.settings import RegistrySettings
from sampan.registry.transport import resolve_location
from support.tarballs import once
from unit.registry.registry_double import always, ask_for_token, in_turn, refuse

LAYER = gzip.compress(bytes(range(256)) * 1000, 0)
BLOB = Descriptor(mediaType="", digest=sha256_of(LAYER), size=len(LAYER))
GZIP = {"Content-Encoding": "gzip"}
ANN = Credentials("ann", "secret")


async def download(repository, start=0):
    return b"".join([chunk async for chunk in stream_blob(repository, BLOB, start=start)])


async def get_status(repository, method="GET"):
    async with repository.request(method, "x") as response:
        return response.status


def challenge(host, scope):
    value = f'Bearer realm="http://{host}/token",service="s",scope="{scope}"'
    return web.Response(status=401, headers={"WWW-Authenticate": value})


def guard(scope):
    """Return a registry whose tokens are for the first scope that is asked, and that needs this."""

    async def answer(request):
        if request.path == "/token":
            return web.json_response({"access_token": request.query["scope"]})
        if request.path == "/v2/":
            return challenge(request.host, "repository:user/image:pull")  # as ghcr.io
        is_let_in = request.headers.get("Authorization") == f"Bearer {scope}"
        return web.Response() if is_let_in else challenge(request.host, scope)

    return answer


# --- blobs ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("sent", [LAYER, gzip.compress(LAYER)], ids=["labelled", "packed"])
@pytest.mark.parametrize("start", [0, 100])
async def test_storage_that_sends_content_encoding_gzip_yields_the_blob(connect, sent, start):
    async def answer(request):
        assert request.headers["Accept-Encoding"] == "identity"
        if not (first := request.http_range.start):
            return web.Response(body=sent, headers=GZIP)
        part = {"Content-Range": f"bytes {first}-{len(sent) - 1}/{len(sent)}"}
        return web.Response(status=206, body=sent[first:], headers=GZIP | part)

    repository, _ = await connect(answer, greeting=web.Response)
    assert await download(repository, start) == LAYER[start:]


async def test_gzip_bombs_stop_at_the_blob_size_or_the_manifest_limit(connect):
    bomb = always(body=gzip.compress(bytes(10 << 20)) * 100, headers=GZIP)
    repository, _ = await connect(bomb, greeting=web.Response)
    with pytest.raises(BlobCorrupt):
        await download(repository)
    with pytest.raises(InvalidArgument, match="larger than 4194304 bytes"):
        await fetch_manifest(repository, "tag")


async def test_a_blob_without_a_length_that_ends_early_is_resumed(connect):
    async def end_early(request):
        request.transport.write(b"HTTP/1.0 200 OK\r\n\r\n" + LAYER[:1000])
        request.transport.close()
        return web.Response()

    repository, server = await connect(in_turn(end_early, {"body": LAYER}), greeting=web.Response)
    assert await download(repository) == LAYER
    assert server.headers[-1]["Range"] == "bytes=1000-"


# --- statuses and redirects -----------------------------------------------------------------------


@pytest.mark.parametrize("status", [408, 499, 500, 520, 522, 524])
async def test_transient_failures_are_retried(connect, status):
    page = {"status": status, "text": "<html>sorry</html>"}
    repository, _ = await connect(in_turn(page, {}), greeting=web.Response)
    assert await get_status(repository) == 200


@pytest.mark.parametrize(
    ("url", "location", "meant"),
    [
        ("https://a.test/v2/", "https://A.test:443/v2/x?s=%2F", "https://a.test/v2/x?s=%2F"),
        ("https://a.test:443", "https://a.test/v2/x", "https://a.test:443/v2/x"),
        ("https://a.test/v2/x/", "y?s=%3d", "https://a.test/v2/x/y?s=%3d"),
        ("https://a.test/v2/", "//b.test/%7e?s=%2F", "https://b.test/%7e?s=%2F"),
        ("https://a.test/v2/", "https://a.test:444/x", "https://a.test:444/x"),
        ("https://a.test/v2/", "http://a.test/x", "http://a.test/x"),
    ],
)
def test_the_registry_host_is_recognized_with_and_without_its_default_port(url, location, meant):
    assert resolve_location(url, location) == meant


async def test_a_put_follows_a_redirect_that_keeps_the_method(connect):
    async def take(request):
        return web.Response(status=201 if await request.read() == b"{}" else 400)

    moved = {"status": 308, "headers": {"Location": "/v2/new/manifests/1"}}
    repository, server = await connect(in_turn(moved, take), greeting=web.Response)
    await BlobPusher(repository, Workers()).put_manifest("1", b"{}", mediatypes.OCI_MANIFEST)
    assert server.requests[-1][:2] == ("PUT", "/v2/new/manifests/1")


# --- tokens ---------------------------------------------------------------------------------------


def test_a_supported_auth_scheme_is_found_after_unsupported_ones():
    assert [
        challenge.scheme for challenge in parse_challenges(['Negotiate, NTLM,Basic realm="r"'])
    ][-1] == "basic"


async def test_a_scope_that_the_registry_demands_is_asked_for_first_and_kept(connect):
    repository, server = await connect(guard("repository:a/b:metadata_read"))
    assert await get_status(repository) == 200
    asked = len(server.requests)
    assert await get_status(repository) == 200
    assert len(server.requests) == asked + 1
    assert not any("user%2Fimage" in path for _, path, _ in server.requests)


async def test_the_registry_behind_a_gateway_gives_a_token_of_its_own(connect, start_double):
    real = await start_double(guard("repository:real/name:pull"))

    async def send_on(request):
        if request.path == "/token":
            return web.json_response({"token": "of the gateway"})
        if request.path == "/v2/":
            return ask_for_token(request)
        return web.Response(status=307, headers={"Location": f"{real.base}/v2/real/name/x"})

    repository, _ = await connect(send_on, ANN)
    assert await get_status(repository) == 200
    assert [value for *_, value in real.requests] == [
        None,
        None,
        "Bearer repository:real/name:pull",
    ]


@pytest.mark.parametrize("status", [404, 405])
async def test_a_token_server_without_oauth2_is_asked_by_get(connect, status):
    async def answer(request):
        if request.method == "POST":
            return web.Response(status=status)
        return await guard("repository:a/b:pull")(request)

    repository, server = await connect(answer, Credentials(identity_token="refresh"))
    assert await get_status(repository) == 200
    assert server.requests[2][2] == "Basic PHRva2VuPjpyZWZyZXNo"  # <token>:refresh


# --- pushes ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("post", "patch", "put"), [(202, 201, 201), (200, 204, 200), (204, 202, 204)]
)
async def test_uploads_accept_each_status_that_registries_return(connect, post, patch, put):
    async def answer(request):
        await request.read()
        status = {"POST": post, "PATCH": patch, "PUT": put}[request.method]
        return web.Response(status=status, headers={"Location": "/upload"})

    repository, server = await connect(answer, actions=PUSH_ACTIONS, greeting=web.Response)
    pusher = BlobPusher(repository, Workers())
    await pusher.upload_stream(BLOB.digest, BLOB.size, partial(once, LAYER), lambda _: None)
    assert [method for method, *_ in server.requests[1:]] == ["POST", "PATCH", "PUT"]


@pytest.mark.parametrize("status", [403, 405])
async def test_a_blob_that_a_head_request_cannot_find_is_uploaded(connect, status):
    repository, _ = await connect(
        always(status=status), actions=PUSH_ACTIONS, greeting=web.Response
    )
    assert not await BlobPusher(repository, Workers()).has_manifest(BLOB.digest)


async def test_a_failed_blob_mount_falls_back_to_an_upload(connect):
    repository, _ = await connect(always(status=500), actions=PUSH_ACTIONS, greeting=web.Response)
    assert not await BlobPusher(repository, Workers()).mount(BLOB.digest, "other")


# --- manifests that are here ----------------------------------------------------------------------


def describe(document):
    data = json.dumps({"schemaVersion": 2, **document}).encode()
    size = {"digest": sha256_of(data), "size": len(data)}
    return ManifestBlob(Descriptor(mediaType=document["mediaType"], **size), data), size


CONFIG = {"mediaType": mediatypes.OCI_CONFIG, "digest": BLOB.digest, "size": 1}
IMAGE, ENTRY = describe({"mediaType": mediatypes.OCI_MANIFEST, "config": CONFIG, "layers": []})
ENTRY |= {
    "mediaType": mediatypes.OCI_MANIFEST,
    "platform": {"os": "linux", "architecture": "arm64"},
}
TOP, _ = describe({"mediaType": mediatypes.OCI_INDEX, "manifests": [ENTRY]})


@pytest.fixture
def resolve(start_double, make_registries):
    """Resolve a name whose documents are all here; return the methods of the requests for them."""

    async def find(digest):
        return {manifest.descriptor.digest: manifest for manifest in (TOP, IMAGE)}.get(digest)

    async def run(head, get=None, target=":tag"):
        get = get or always(body=TOP.data, content_type=mediatypes.OCI_INDEX)
        server = await start_double(
            lambda request: (head if request.method == "HEAD" else get)(request)
        )
        resolved = await ManifestResolver(make_registries(RegistrySettings())).resolve(
            parse_reference(f"{server.host}/app{target}"),
            credentials=ANONYMOUS,
            platform=Platform(os="linux", architecture="arm64"),
            find_stored=find,
        )
        assert (resolved.root.data, resolved.manifest_blob.data) == (TOP.data, IMAGE.data)
        return [method for method, *_ in server.requests[1:]]

    return run


async def test_a_locally_stored_index_costs_one_head_request(resolve):
    assert await resolve(always(headers={"Docker-Content-Digest": TOP.descriptor.digest})) == [
        "HEAD"
    ]
    assert await resolve(always(), target=f"@{TOP.descriptor.digest}") == ["HEAD"]


@pytest.mark.parametrize(
    "answer",
    [{}, {"status": 405}, {"status": 404}, {"headers": {"Docker-Content-Digest": BLOB.digest}}],
)
async def test_a_head_with_a_missing_or_new_digest_is_followed_by_a_get(resolve, answer):
    assert await resolve(always(**answer)) == ["HEAD", "GET"]


async def test_a_locally_stored_manifest_is_still_refused_with_the_registry_error(resolve):
    with pytest.raises(SampanError, match=r"pull access denied.*address is not allowed"):
        await resolve(
            always(status=403),
            refuse(403, "DENIED", "your address is not allowed"),
            target=f"@{TOP.descriptor.digest}",
        )


# --- lists of tags --------------------------------------------------------------------------------


def paginate(tags, *, most=1000, default=100, links=True, knows_last=True, refuses_more=False):
    """Return a registry that lists `tags`, which are numbers."""

    async def answer(request):
        if request.path == "/v2/":
            return web.Response()
        size = int(request.query.get("n", default))
        if size > most and refuses_more:
            return await refuse(400, "PAGINATION_NUMBER_INVALID", "too many")(request)
        first = int(request.query.get("last", -1)) + 1 if knows_last else 0
        page = tags[first : first + min(size, most)]
        headers = {}
        if links and first + len(page) < len(tags):
            headers["Link"] = f'<{request.path}?last={page[-1]}&n={size}>; rel="next"'
        return web.json_response({"tags": page}, headers=headers)

    return answer


def make_tags(count):
    return [f"{number:040}" for number in range(count)]


@pytest.fixture
def list_tags(start_double, make_registries):
    """Return the tags, and the number of pages that the registry itself was asked for."""

    async def run(registry, mirror=None):
        server = await start_double(registry)
        mirrors = {server.host: ((await start_double(mirror)).base,)} if mirror else {}
        resolver = ManifestResolver(make_registries(RegistrySettings(mirrors_of=mirrors)))
        tags = await resolver.list_tags(
            parse_reference(f"{server.host}/app"), credentials=ANONYMOUS
        )
        return tags, len(server.requests) - 1

    return run


@pytest.mark.parametrize(
    ("count", "habits", "pages"),
    [
        (200_001, {}, 201),  # ghcr.io
        (250, {"most": 100}, 3),  # Quay
        (250, {"most": 100, "refuses_more": True}, 4),
        (2500, {"links": False}, 3),
        (1000, {"links": False, "knows_last": False}, 2),
    ],
)
async def test_all_tags_are_read_however_they_are_paged(list_tags, count, habits, pages):
    tags = make_tags(count)
    assert await list_tags(paginate(tags, **habits)) == (tags, pages)


async def test_a_list_may_come_in_one_page_of_many_megabytes(list_tags):
    tags = make_tags(200_000)
    assert await list_tags(always(text=json.dumps({"tags": tags}))) == (tags, 1)


@pytest.mark.parametrize(
    ("answer", "words"),
    [
        ({"text": "{}", "headers": {"Link": '<list?again>; rel="next"'}}, "is still incomplete"),
        ({"text": "<html>Sign in to the network</html>"}, "sent an invalid list of tags"),
    ],
)
async def test_an_invalid_tag_list_is_refused(list_tags, answer, words):
    with pytest.raises(DataLoss, match=words):
        await list_tags(always(**answer))


async def test_a_mirror_lists_tags_only_where_the_registry_does_not(list_tags):
    cached = paginate(make_tags(1))
    all_tags = make_tags(3)
    assert (await list_tags(paginate(all_tags), cached))[0] == all_tags
    assert (await list_tags(always(status=404), cached))[0] == all_tags[:1]
    with pytest.raises(ErrorResponse, match="503"):
        await list_tags(always(status=503), cached)
