"""Every way in which registries tell what refers to an image."""

import msgspec
import pytest
from aiohttp import web

from sampan.errors import SampanError
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import sha256_of
from sampan.oci.mediatypes import OCI_INDEX, OCI_MANIFEST
from sampan.registry.client import PUSH_ACTIONS
from sampan.registry.referrers import add_referrers, list_referrers
from unit.registry.registry_double import always

IMAGE = sha256_of(b"image")
TAG = f"/v2/a/b/manifests/{IMAGE.replace(':', '-')}"
ENTRIES = [
    Descriptor(mediaType=OCI_MANIFEST, digest=sha256_of(bytes([number])), size=1)
    for number in range(3)
]


def answer(entries):
    body = msgspec.json.encode({"schemaVersion": 2, "manifests": entries})
    return web.Response(body=body, content_type=OCI_INDEX)


@pytest.fixture
def ask(connect):
    async def run(handler, use, *more):
        repository, _ = await connect(
            handler, actions=PUSH_ACTIONS, greeting=web.Response, max_attempts=2
        )
        return await use(repository, IMAGE, *more)

    return run


async def test_all_pages_are_read(ask):
    async def handle(request):
        page = int(request.query.get("page", "0"))
        response = answer(ENTRIES[page : page + 1])
        if page < 2:
            response.headers["Link"] = f'<{request.path}?page={page + 1}>; rel="next"'
        return response

    referrers = await ask(handle, list_referrers)
    assert (list(referrers.entries), referrers.by_tag) == (ENTRIES, False)


@pytest.mark.parametrize("status", [200, 400, 404, 405, 501])
async def test_without_the_referrers_api_the_fallback_tag_is_used(ask, status):
    async def handle(request):
        if request.path == TAG:
            return answer(ENTRIES[:2])
        return web.Response(status=status, text="<html>welcome</html>")

    referrers = await ask(handle, list_referrers)
    assert (list(referrers.entries), referrers.by_tag) == (ENTRIES[:2], True)


async def test_a_registry_failure_is_not_treated_as_having_no_signatures(ask):
    with pytest.raises(SampanError):
        await ask(always(status=503), list_referrers)


async def test_existing_referrers_are_retained(ask):
    stored = []

    async def handle(request):
        if request.path != TAG:
            return web.Response(status=404)
        if request.method == "PUT":
            stored.append(msgspec.json.decode(await request.read())["manifests"])
            return web.Response(status=201)
        return answer(ENTRIES[:1])

    await ask(handle, add_referrers, tuple(ENTRIES[:1]))
    assert not stored, "nothing is new"
    await ask(handle, add_referrers, tuple(ENTRIES))
    assert [entry["digest"] for entry in stored[0]] == [entry.digest for entry in ENTRIES]
