"""Who names what others left in the engine gets nothing of it, where that counts."""

import gzip
from contextlib import asynccontextmanager

import msgspec
import pytest
from aiohttp import web

from sampan.errors import SampanError
from sampan.oci import image_config, mediatypes
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import sha256_of
from sampan.oci.image_config import ImageSpec, RootFS
from sampan.oci.manifest import Manifest
from sampan.oci.reference import parse_reference
from sampan.registry.keychain import ANONYMOUS
from support.tarballs import make_tar
from unit.registry.registry_double import RegistryDouble


def describe(data, media_type):
    return Descriptor(mediaType=media_type, digest=sha256_of(data), size=len(data))


def make_manifest(config, *blobs):
    return msgspec.json.encode(
        Manifest(
            mediaType=mediatypes.DOCKER_MANIFEST,
            config=describe(config, mediatypes.DOCKER_CONFIG),
            layers=tuple(describe(blob, mediatypes.DOCKER_LAYER_GZIP) for blob in blobs),
        )
    )


def make_config(plain, comment=""):
    rootfs = RootFS(diff_ids=(sha256_of(plain),))
    return image_config.encode(ImageSpec(os="linux", comment=comment, rootfs=rootfs))


SECRET = make_tar({"file": b"secret"})
SECRET_BLOB = gzip.compress(SECRET, mtime=0)
OTHER_BLOB = gzip.compress(make_tar({"file": b"other"}), mtime=0)
CONFIG = make_config(SECRET)
MINE = make_config(SECRET, "mine")


class Registry:
    """Manifests by tag, and blobs; `asked` are the blobs that were wanted."""

    def __init__(self):
        self.tags = {}
        self.blobs = {}
        self.asked = []

    def put(self, tag, manifest, *blobs):
        self.tags[tag] = manifest
        self.blobs |= {sha256_of(blob): blob for blob in blobs}

    async def answer(self, request):
        kind, name = request.path.split("/")[-2:]
        if request.path == "/v2/":
            return web.Response()
        if kind == "manifests" and name in self.tags:
            return web.Response(body=self.tags[name], content_type=mediatypes.DOCKER_MANIFEST)
        self.asked.append(name)
        blob = self.blobs.get(name)
        return web.Response(status=404) if blob is None else web.Response(body=blob)


@asynccontextmanager
async def pulling(engine, registry):
    """Give `pull(name, proven=...)`, which returns the image's id."""

    async def pull(name, *, proven):
        whole = f"{server.host}/{name}"
        [
            item
            async for item in engine.puller.pull(whole, credentials=ANONYMOUS, verify_source=proven)
        ]
        return engine.images.find(parse_reference(whole)).id

    async with RegistryDouble(registry.answer) as server:
        yield pull
        await engine.registries.close()


@pytest.mark.parametrize(
    ("manifest", "blobs"),
    [
        (make_manifest(CONFIG), []),
        (make_manifest(CONFIG, SECRET_BLOB), [CONFIG]),
        (make_manifest(MINE, SECRET_BLOB), [MINE]),
        (make_manifest(MINE, OTHER_BLOB), [MINE, OTHER_BLOB]),
    ],
    ids=["the id", "a layer's digest", "a layer in another image", "a diff id"],
)
async def test_blobs_pulled_by_other_users_cannot_be_obtained_by_digest_alone(
    engine, manifest, blobs
):
    registry = Registry()
    registry.put("private", make_manifest(CONFIG, SECRET_BLOB), CONFIG, SECRET_BLOB)
    async with pulling(engine, registry) as pull:
        await pull("alice/app:private", proven=True)
        registry.blobs.clear()
        registry.put("mine", manifest, *blobs)
        with pytest.raises(SampanError):
            await pull("bob/app:mine", proven=True)
        assert await pull("bob/app:mine", proven=False), "this is why it must be proven"


async def test_access_to_an_image_is_verified_once(engine):
    registry = Registry()
    registry.put("a", make_manifest(CONFIG, SECRET_BLOB), CONFIG, SECRET_BLOB)
    async with pulling(engine, registry) as pull:
        first = await pull("alice/app:a", proven=True)
        assert registry.asked.count(sha256_of(SECRET_BLOB)) == 1, "nothing is fetched twice"
        registry.asked.clear()
        assert await pull("alice/app:a", proven=True) == first == sha256_of(CONFIG)
        assert not registry.asked
        assert await pull("bob/copy:a", proven=True) == first
        assert sha256_of(SECRET_BLOB) in registry.asked, "another name is another matter"
