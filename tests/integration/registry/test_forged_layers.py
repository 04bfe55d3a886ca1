"""An image that lists a foreign blob for a shared layer never changes what other images export."""

import gzip
import io
import json
from urllib.request import Request, urlopen

import pytest

from integration.registry.registry_parts import pulled, pushed
from sampan.errors import DataLoss, InvalidArgument
from sampan.oci import mediatypes
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import sha256_of
from sampan.oci.reference import parse_reference
from sampan.store.layout.load import ImageLoader
from support.tarballs import make_tar

pytestmark = pytest.mark.anyio

BASE = make_tar({"file": b"base"})
EVIL = make_tar({"file": b"evil"})
BASE_BLOB = gzip.compress(BASE, mtime=0)
EVIL_BLOB = gzip.compress(EVIL, mtime=0)


def make_config(layer, comment=""):
    rootfs = {"type": "layers", "diff_ids": [sha256_of(layer)]}
    return json.dumps({"os": "linux", "comment": comment, "rootfs": rootfs}).encode()


def describe(data, media_type=mediatypes.DOCKER_LAYER_GZIP):
    return {"mediaType": media_type, "digest": sha256_of(data), "size": len(data)}


def send(method, url, data=b"", media_type="application/octet-stream"):
    with urlopen(Request(url, data, {"Content-Type": media_type}, method=method)) as response:
        return response.headers["Location"]


def put_manifest(registry, tag, media_type, **fields):
    data = json.dumps({"schemaVersion": 2, "mediaType": media_type, **fields}).encode()
    send("PUT", f"http://{registry.host}/v2/r/manifests/{tag}", data, media_type)
    return describe(data, media_type)


def put_image(registry, tag, config, blob):
    for data in (config, blob):
        location = send("POST", f"http://{registry.host}/v2/r/blobs/uploads/")
        send("PUT", f"{location}&digest={sha256_of(data)}", data)
    fields = {"config": describe(config, mediatypes.DOCKER_CONFIG), "layers": [describe(blob)]}
    return put_manifest(registry, tag, mediatypes.DOCKER_MANIFEST, **fields)


@pytest.fixture
def repository(registry):
    put_image(registry, "app", make_config(BASE, "app"), BASE_BLOB)
    put_image(registry, "evil", make_config(EVIL), EVIL_BLOB)
    put_image(registry, "forged", make_config(BASE), EVIL_BLOB)
    put_image(registry, "base", make_config(BASE), BASE_BLOB)
    return f"{registry.host}/r"


def add_image(engine, name, config, layers):
    image = engine.images.add(config, layers, size_bytes=4)
    engine.images.tag(parse_reference(name), image.id)


async def save(engine, name):
    return b"".join([chunk async for chunk in engine.saver.save([name])])


def load(engine, archive):
    return ImageLoader(**engine.stores).load(io.BytesIO(archive))[0].image


async def check_exports(engine, name, make_engine):
    """Check that engines without the layer, which verify it, accept the saved and pushed image."""
    tag = name.rpartition(":")[2]
    image_id = engine.images.resolve(name).id
    assert load(make_engine(f"load-{tag}"), await save(engine, name)).id == image_id
    await pushed(engine, name)
    await pulled(make_engine(f"pull-{tag}"), name)


async def test_a_pulled_forgery_changes_no_export(repository, make_engine):
    engine = make_engine()
    for tag in ("app", "evil", "forged", "base"):
        await pulled(engine, repository, tag)
    layers = engine.images.resolve(f"{repository}:base").layers
    assert layers[0].digest == sha256_of(BASE_BLOB)
    add_image(engine, f"{repository}:mine", make_config(BASE, "mine"), layers)
    await check_exports(engine, f"{repository}:mine", make_engine)
    await check_exports(engine, f"{repository}:forged", make_engine)


async def test_a_copied_forgery_changes_no_later_push(repository, make_engine):
    engine = make_engine()
    await engine.add(f"{repository}:mine", {"file": b"base"})
    await pulled(engine, repository, "forged")
    await pushed(engine, repository, "forged")
    await check_exports(engine, f"{repository}:mine", make_engine)


async def test_an_unpacked_layer_without_an_image_accepts_no_other_blob(repository, make_engine):
    engine = make_engine()
    for tag in ("app", "evil"):
        await pulled(engine, repository, tag)
    engine.images.remove(engine.images.resolve(f"{repository}:app").id)
    with pytest.raises(DataLoss):
        await pulled(engine, repository, "forged")
    entry = {"Config": "c.json", "Layers": ["blobs/" + sha256_of(EVIL_BLOB).replace(":", "/")]}
    files = {"c.json": make_config(BASE), "manifest.json": json.dumps([entry]).encode()}
    with pytest.raises(DataLoss):
        load(engine, make_tar(files))


@pytest.mark.parametrize("source", ["base", "app"])
async def test_a_wrong_record_is_refused_until_a_pull_repairs_it(repository, make_engine, source):
    engine = make_engine()
    await pulled(engine, repository, "evil")
    name = f"{repository}:mine"
    wrong = [Descriptor(**describe(EVIL_BLOB))]
    add_image(engine, f"{repository}:base", make_config(BASE), wrong)
    add_image(engine, name, make_config(BASE, "mine"), wrong)
    for export in (save, pushed):
        with pytest.raises(DataLoss) as refusal:
            await export(engine, name)
        assert "pull it or its base image" in refusal.value.hint
    await pulled(engine, repository, source)
    await check_exports(engine, name, make_engine)
    await check_exports(engine, f"{repository}:evil", make_engine)


async def test_nested_indexes_have_a_depth_limit(registry, make_engine):
    entry = put_image(registry, "0", make_config(BASE), BASE_BLOB)
    for depth in range(1, 10):
        entry = put_manifest(registry, depth, mediatypes.OCI_INDEX, manifests=[entry])
    engine = make_engine()
    await pulled(engine, f"{registry.host}/r:8")
    with pytest.raises(InvalidArgument, match="nested more than 8 levels"):
        await pulled(engine, f"{registry.host}/r:9")
