"""Images of several platforms, and copies that keep their digest."""

from contextlib import closing

import pytest
from msgspec.structs import replace

from integration.registry.registry_parts import Server, pulled, pushed, random_bytes, texts
from sampan.errors import NotFound
from sampan.oci.descriptor import Descriptor, Platform
from sampan.oci.manifest import Index, encode
from sampan.oci.mediatypes import DOCKER_INDEX, DOCKER_MANIFEST, OCI_MANIFEST
from sampan.oci.platform import host_platform, parse_platform
from sampan.oci.reference import parse_reference
from sampan.registry.client import PUSH_ACTIONS
from sampan.registry.keychain import ANONYMOUS
from sampan.registry.pusher import BlobPusher
from sampan.store.attestations import find_statements
from sampan.store.index_writer import Attestation, IndexPart, IndexWriter

pytestmark = pytest.mark.anyio


OTHER = parse_platform("linux/s390x")


async def test_an_index_gives_the_image_of_the_platform(registry, make_engine):
    engine = make_engine()
    name = f"{registry.host}/multi"
    platforms = {"mine": host_platform(), "other": OTHER}
    entries = []
    ids = {}
    for tag, platform in platforms.items():
        ids[tag] = (await engine.add(f"{name}:{tag}", {tag: b"x"}, platform=platform)).id
        aux = (await pushed(engine, name, tag))[-1]["aux"]
        facts = {"digest": aux["Digest"], "size": aux["Size"], "platform": platform}
        entries.append(Descriptor(mediaType=DOCKER_MANIFEST, **facts))
    unknown = Platform(os="unknown", architecture="unknown")
    attestation = replace(entries[0], mediaType=OCI_MANIFEST, platform=unknown)
    index = encode(Index(mediaType=DOCKER_INDEX, manifests=(attestation, *entries)))
    repository = await engine.registries.open_repository(
        parse_reference(name), ANONYMOUS, actions=PUSH_ACTIONS
    )
    await BlobPusher(repository, engine.workers).put_manifest("all", index, DOCKER_INDEX)
    await pulled(engine, name, "all")
    assert engine.images.resolve(f"{name}:all").id == ids["mine"]
    await pulled(engine, name, "all", platform=platforms["other"])
    assert engine.images.resolve(f"{name}:all").id == ids["mine"]
    other = engine.images.resolve(f"{name}:all", platforms["other"])
    assert other.id == ids["other"]
    with pytest.raises(NotFound, match="no matching manifest for linux/riscv64"):
        await pulled(engine, name, "all", platform=parse_platform("linux/riscv64"))


async def test_a_copy_has_the_digest_of_what_was_pulled(registry, make_engine):
    """With its index, its annotations, what is attested, and the platform that isn't here."""
    name = f"{registry.host}/ns/app"
    engine = make_engine()
    digest = await published(make_engine("builder"), name)
    items = await pulled(engine, name, "1")
    assert f"Digest: {digest}" in texts(items)
    assert len(engine.images.list()) == 1
    named_image = engine.images.resolve_named(f"{name}:1")
    (statement,) = find_statements(engine.images.root_manifests, named_image)
    assert statement.predicate_type == "https://slsa.dev/provenance/v1"
    for target in (f"{name}:2", f"{registry.host}/other:1"):
        repo, _, tag = target.rpartition(":")
        await engine.tagger.tag(f"{name}:1", repo, tag)
        items = await pushed(engine, repo, tag)
        assert items[-1]["aux"]["Digest"] == digest
    items = await pulled(engine, f"{registry.host}/other", "1", platform=OTHER)
    assert len(engine.images.list()) == 2


async def test_the_platform_manifest_is_pushed_if_other_platforms_are_unavailable(
    registry, make_engine, tmp_path_factory
):
    await published(make_engine("builder"), f"{registry.host}/app")
    engine = make_engine()
    await pulled(engine, f"{registry.host}/app", "1")
    with closing(Server(tmp_path_factory.mktemp("elsewhere"))) as elsewhere:
        await engine.tagger.tag(f"{registry.host}/app:1", f"{elsewhere.host}/app", "1")
        items = await pushed(engine, f"{elsewhere.host}/app", "1")
        told = next(item["aux"] for item in items if "originalIndex" in item.get("aux", {}))
        assert told["selectedManifest"]["digest"] == items[-1]["aux"]["Digest"]
        await pulled(engine, f"{registry.host}/app", "1", platform=OTHER)
        items = await pushed(engine, f"{elsewhere.host}/app", "1")
        assert items[-1]["aux"]["Digest"] == told["originalIndex"]["digest"]


async def published(engine, name):
    """An image for two platforms, with provenance, at a registry as `name`:1; its digest."""
    writer = IndexWriter(**engine.stores)
    statement = Attestation("https://slsa.dev/provenance/v1", b'{"predicate":{}}')
    with engine.leases.hold() as lease:
        parts = []
        for platform in (OTHER, host_platform()):
            image = await engine.add(":", {str(platform): random_bytes(9000)}, platform=platform)
            manifest = writer.write_manifest(image, lease, {"made": "here"})
            attested = (statement,) if platform is not OTHER else ()
            parts.append(IndexPart(image, manifest, attested))
        top = writer.write_index(parts, lease, {"what": "all of it"})
        writer.publish(top, parts, tags=[parse_reference(f"{name}:1")])
    assert (await pushed(engine, name, "1"))[-1]["aux"]["Digest"] == top.digest
    return top.digest
