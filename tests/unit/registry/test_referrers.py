"""Every way in which registries tell what refers to an image."""

import asyncio

import msgspec
import pytest
from aiohttp import web
from registry_double import RegistryDouble

from sampan.errors import SampanError
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import sha256_of
from sampan.oci.mediatypes import OCI_INDEX, OCI_MANIFEST
from sampan.oci.reference import parse_reference
from sampan.registry.client import PUSH, Registries
from sampan.registry.keychain import ANONYMOUS
from sampan.registry.referrers import add_referrers, list_referrers
from sampan.registry.settings import RegistrySettings

IMAGE = sha256_of(b"image")
TAG = f"/v2/a/b/manifests/{IMAGE.replace(':', '-')}"
ENTRIES = [
    Descriptor(mediaType=OCI_MANIFEST, digest=sha256_of(bytes([number])), size=1)
    for number in range(3)
]


def answer(entries):
    body = msgspec.json.encode({"schemaVersion": 2, "manifests": entries})
    return web.Response(body=body, content_type=OCI_INDEX)


def ask(handler, use):
    async def main():
        async def guarded(request):
            return web.Response() if request.path == "/v2/" else await handler(request)

        async with RegistryDouble(guarded) as server:
            registries = Registries(RegistrySettings(max_attempts=2))
            try:
                reference = parse_reference(f"{server.host}/a/b")
                repository = await registries.repository(reference, ANONYMOUS, actions=PUSH)
                return await use(repository)
            finally:
                await registries.close()

    return asyncio.run(main())


def test_all_pages_are_read():
    async def handle(request):
        page = int(request.query.get("page", "0"))
        found = answer(ENTRIES[page : page + 1])
        if page < 2:
            found.headers["Link"] = f'<{request.path}?page={page + 1}>; rel="next"'
        return found

    found = ask(handle, lambda repository: list_referrers(repository, IMAGE))
    assert (list(found.entries), found.by_tag) == (ENTRIES, False)


@pytest.mark.parametrize("status", [200, 400, 404, 405, 501])
def test_without_a_list_the_index_at_the_tag_counts(status):
    async def handle(request):
        if request.path == TAG:
            return answer(ENTRIES[:2])
        return web.Response(status=status, text="<html>welcome</html>")

    found = ask(handle, lambda repository: list_referrers(repository, IMAGE))
    assert (list(found.entries), found.by_tag) == (ENTRIES[:2], True)


def test_a_registry_that_is_ill_is_no_registry_without_signatures():
    async def handle(_request):
        return web.Response(status=503)

    with pytest.raises(SampanError):
        ask(handle, lambda repository: list_referrers(repository, IMAGE))


def test_what_others_listed_stays():
    stored = []

    async def handle(request):
        if request.path != TAG:
            return web.Response(status=404)
        if request.method == "PUT":
            stored.append(msgspec.json.decode(await request.read())["manifests"])
            return web.Response(status=201)
        return answer(ENTRIES[:1])

    ask(handle, lambda repository: add_referrers(repository, IMAGE, tuple(ENTRIES[:1])))
    assert not stored, "nothing is new"
    ask(handle, lambda repository: add_referrers(repository, IMAGE, tuple(ENTRIES)))
    assert [each["digest"] for each in stored[0]] == [each.digest for each in ENTRIES]
