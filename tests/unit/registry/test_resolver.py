import asyncio
import json

import pytest
from aiohttp import web

from sampan.errors import InvalidArgument, NotFound, SampanError, Unsupported
from sampan.oci import mediatypes
from sampan.oci.digest import sha256_of
from sampan.oci.platform import host_platform
from sampan.oci.reference import parse_reference
from sampan.registry import resolver as module
from sampan.registry.client import Registries
from sampan.registry.keychain import ANONYMOUS, Credentials
from sampan.registry.resolver import ManifestCorrupt, ManifestResolver, fetch_small_blob
from sampan.registry.settings import RegistrySettings
from unit.registry.registry_double import RegistryDouble, always, refuse

CONFIG = b'{"architecture":"amd64","os":"linux"}'
_CONFIG = {"mediaType": mediatypes.DOCKER_CONFIG, "digest": sha256_of(CONFIG), "size": len(CONFIG)}
_IMAGE = {"schemaVersion": 2, "mediaType": mediatypes.DOCKER_MANIFEST, "layers": []}
MANIFEST = json.dumps(_IMAGE | {"config": _CONFIG}, indent=3).encode()
DIGEST = sha256_of(MANIFEST)
PLUGIN = MANIFEST.replace(b"container.image.v1", b"plugin.v1")
ZERO = "sha256:" + "0" * 64
_HERE = {"os": host_platform().os, "architecture": host_platform().architecture}
ENTRY = {
    "mediaType": _IMAGE["mediaType"],
    "digest": DIGEST,
    "size": len(MANIFEST),
    "platform": _HERE,
}


def index_of(*entries):
    index = {"schemaVersion": 2, "mediaType": mediatypes.OCI_INDEX, "manifests": entries}
    return json.dumps(index).encode()


def serve(bodies, *, headers=None, content_type=mediatypes.DOCKER_MANIFEST):
    """Answers with `bodies` by the last part of the path."""

    async def handler(request):
        if request.path == "/v2/":
            return web.Response()
        body = bodies.get(request.path.rpartition("/")[2])
        if body is None:
            return await refuse(404, "MANIFEST_UNKNOWN", "manifest unknown")(request)
        return web.Response(body=body, content_type=content_type, headers=headers)

    return handler


def resolve(handler, name="a/b:tag", *, settings=None, use=None):
    async def main():
        async with RegistryDouble(handler) as server:
            registries = Registries(settings(server) if settings else RegistrySettings())
            resolver = ManifestResolver(registries)
            try:
                full = name if settings else f"{server.host}/{name}"
                resolved = await resolver.resolve(parse_reference(full), credentials=ANONYMOUS)
                return await use(resolved) if use else resolved
            finally:
                await registries.close()

    return asyncio.run(main())


@pytest.mark.parametrize("kind", [mediatypes.DOCKER_MANIFEST, "text/plain", "application/json"])
def test_a_tag_is_resolved_to_exact_bytes_whatever_their_content_type(kind):
    resolved = resolve(serve({"tag": MANIFEST}, content_type=kind))
    assert (resolved.root.data, resolved.root.descriptor.digest) == (MANIFEST, DIGEST)
    assert resolved.root.descriptor.mediaType == mediatypes.DOCKER_MANIFEST
    assert resolved.manifest.config.digest == sha256_of(CONFIG)


def test_bytes_that_dont_match_the_digest_are_refused():
    with pytest.raises(ManifestCorrupt):
        resolve(serve({"tag": MANIFEST}, headers={"Docker-Content-Digest": ZERO}))
    with pytest.raises(ManifestCorrupt):
        resolve(serve({ZERO: MANIFEST}), f"a/b@{ZERO}")


def test_obsolete_and_non_image_manifests_are_refused():
    old = b'{"schemaVersion":1,"name":"x","tag":"y"}'
    with pytest.raises(Unsupported, match="schema 1"):
        resolve(serve({"tag": old}, content_type=mediatypes.DOCKER_SCHEMA1_SIGNED))
    with pytest.raises(Unsupported, match="isn't a container image"):
        resolve(serve({"tag": PLUGIN}))


@pytest.mark.parametrize("media_type", sorted(mediatypes.LEGACY_CONFIGS))
def test_configs_may_have_the_media_types_of_old_tools(media_type):
    data = json.dumps(_IMAGE | {"config": _CONFIG | {"mediaType": media_type}}).encode()
    assert resolve(serve({"tag": data})).manifest.config.digest == sha256_of(CONFIG)


def test_entries_with_other_digest_algorithms_are_skipped():
    foreign = {"digest": "sha512:" + "a" * 128, "platform": {"os": "linux", "architecture": "x"}}
    bodies = {"tag": index_of(ENTRY | foreign, ENTRY), DIGEST: MANIFEST}
    resolved = resolve(serve(bodies, content_type="text/plain"))
    assert resolved.manifest_blob.descriptor.digest == DIGEST


def test_a_mirror_may_have_a_path_prefix():
    async def cache(request):
        if request.path == "/hub/v2/library/busybox/manifests/latest":
            return web.Response(body=MANIFEST, content_type=mediatypes.DOCKER_MANIFEST)
        return web.Response(status=200 if request.path == "/hub/v2/" else 404)

    def mirrored(server):
        return RegistrySettings(mirrors=(f"{server.base}/hub",))

    assert resolve(cache, "busybox:latest", settings=mirrored).repository.endpoint.mirror


@pytest.mark.parametrize("data", [b"", b"<html>", b"[]", b'{"schemaVersion":2}'])
def test_malformed_manifests_are_refused(data):
    with pytest.raises(SampanError):
        resolve(serve({"tag": data}))


def test_an_oversized_manifest_is_not_read_completely(monkeypatch):
    monkeypatch.setattr(module, "MAX_MANIFEST_BYTES", 1000)
    with pytest.raises(InvalidArgument, match="larger than"):
        resolve(serve({"tag": b" " * 100_000 + MANIFEST}))


def test_a_small_blob_is_checked():
    async def use(resolved):
        return await fetch_small_blob(resolved.repository, resolved.manifest.config)

    config = sha256_of(CONFIG)
    assert resolve(serve({"tag": MANIFEST, config: CONFIG}), use=use) == CONFIG
    with pytest.raises(SampanError, match="verification failed"):
        resolve(serve({"tag": MANIFEST, config: CONFIG + b" "}), use=use)


def test_mirrors_are_tried_first_and_skipped_when_they_fail():
    def mirrored(server):
        return RegistrySettings(mirrors=("http://127.0.0.1:1", server.base))

    resolved = resolve(serve({"latest": MANIFEST}), "busybox:latest", settings=mirrored)
    assert resolved.repository.endpoint.mirror
    assert resolved.repository.name == "library/busybox"


@pytest.mark.parametrize(
    "mirror",
    [
        always(status=401, headers={"WWW-Authenticate": 'Basic realm="m"'}),
        always(status=302, headers={"Location": "/elsewhere"}),
        serve({}),
        serve({"tag": index_of(ENTRY)}, content_type=mediatypes.OCI_INDEX),
        serve({"tag": index_of(ENTRY), DIGEST: MANIFEST[:-1]}, content_type=mediatypes.OCI_INDEX),
    ],
    ids=["password", "lost", "empty", "child missing", "child damaged"],
)
async def test_a_mirror_is_skipped_on_any_failure(make_registries, start_double, mirror):
    real = serve({"tag": MANIFEST, "list": b'{"tags":["tag"]}'})
    first = await start_double(mirror)
    second = await start_double(real)
    registries = make_registries(RegistrySettings(mirrors_of={second.host: (first.base,)}))
    resolver = ManifestResolver(registries)
    reference = parse_reference(f"{second.host}/a/b:tag")
    resolved = await resolver.resolve(reference, credentials=Credentials("me", "secret"))
    assert not resolved.repository.endpoint.mirror
    assert resolved.root.data == MANIFEST
    assert await resolver.list_tags(reference, credentials=ANONYMOUS) == ["tag"]
    assert first.requests
    assert all(given is None for *_, given in first.requests)


def test_missing_manifests_are_not_found():
    with pytest.raises(NotFound, match=r"^manifest for .*/a/b:tag not found: manifest unknown"):
        resolve(serve({}))
