"""Images as they were published: what names keep of an index, and what goes with them."""

import io
import json

import pytest

from sampan.errors import InvalidArgument, NotFound
from sampan.oci import image_config
from sampan.oci.descriptor import Descriptor
from sampan.oci.image_config import ImageSpec, RootFS
from sampan.oci.mediatypes import DOCKER_LAYER
from sampan.oci.platform import host_platform, parse_platform
from sampan.oci.reference import parse_reference
from sampan.store.attestations import find_statements
from sampan.store.gc import GarbageCollector
from sampan.store.index_writer import Attestation, IndexPart, IndexWriter
from sampan.store.layout.load import ImageLoader
from sampan.store.layout.save import ImageSaver
from sampan.store.layout.save_published import find_published_copy
from support.stores import open_storage
from support.tarballs import make_tar

HOST = host_platform()
APP = parse_reference("app:1")
OTHER = parse_platform("linux/s390x")


@pytest.fixture
def add(store):
    def make(platform, text="x"):
        blob = store.content.put(make_tar({"file": text.encode()}))
        layer = Descriptor(mediaType=DOCKER_LAYER, digest=blob.digest, size=blob.size_bytes)
        spec = ImageSpec(
            os="linux", architecture=platform.architecture, rootfs=RootFS(diff_ids=(blob.digest,))
        )
        return store.images.add(image_config.encode(spec), [layer], size_bytes=7)

    return make


@pytest.fixture
def publish(store):
    writer = IndexWriter(**store.stores)

    def run(*images, tags=(APP,), attestations=()):
        with store.leases.hold() as lease:
            parts = [
                IndexPart(image, writer.write_manifest(image, lease), attestations)
                for image in images
            ]
            top = writer.write_index(parts, lease, {"made": "here"})
            writer.publish(top, parts, tags=tags)
        return top

    return run


@pytest.fixture
def collect(store):
    return GarbageCollector(**store.stores, list_active=lambda: ()).collect


def test_a_name_resolves_to_the_host_platform_or_the_requested_platform(store, add, publish):
    foreign = add(OTHER)
    own = add(HOST)
    top = publish(foreign, own)
    images = store.images
    assert images.resolve("app:1").id == own.id
    assert images.resolve("app:1", OTHER).id == foreign.id
    assert images.resolve(own.id, OTHER).id == foreign.id
    assert images.resolve_named("app:1").root_digest == top.digest
    assert images.root_manifests.list_secondary_images() == {foreign.id}
    with pytest.raises(NotFound, match="does not match"):
        images.resolve("app:1", parse_platform("linux/riscv64"))


def test_digests_of_the_index_and_of_its_manifests_are_ids(store, add, publish):
    foreign = add(OTHER)
    own = add(HOST)
    top = publish(foreign, own)
    assert store.images.resolve(top.digest).id == own.id
    for member in store.images.root_manifests.list_members(top.digest):
        assert store.images.resolve(member.manifest).id == member.image
    with pytest.raises(NotFound):
        store.images.resolve("sha256:" + "0" * 64)


def test_a_platform_that_comes_later_joins_the_others(store, add, publish):
    foreign = add(OTHER)
    own = add(HOST)
    top = publish(foreign, own, tags=())
    first, second = (
        entry.digest for entry in store.images.root_manifests.find_document(top.digest).manifests
    )
    store.images.remove_platform(top.digest, own.id)
    store.images.publish(top.digest, {first: foreign.id}, tags=[parse_reference("app")])
    assert store.images.resolve("app").id == foreign.id
    store.images.publish(top.digest, {second: own.id}, repositories=["docker.io/library/app"])
    assert store.images.resolve("app").id == own.id
    assert store.images.resolve(f"app@{top.digest}", OTHER).id == foreign.id


def test_all_of_an_index_outlives_gc_as_long_as_it_has_a_name(store, add, publish, collect):
    statement = json.dumps({"predicate": {}}).encode()
    own = add(HOST)
    plain = own.layers[0].digest
    foreign = add(OTHER)
    top = publish(own, foreign, attestations=(Attestation("https://slsa.dev", statement),))
    collect()
    reachable = set(store.images.root_manifests.walk([top.digest]))
    assert len(reachable) == 9  # index, 2 manifests, 2 configs, a layer, 3 for what is attested
    assert all(store.content.has(digest) for digest in reachable)
    assert not store.content.has(plain)  # compressed now: no layer is there twice
    assert store.images.get(own.id).layers[0].digest in reachable
    store.images.untag(APP)
    collect()
    # As long as there is no newer one.
    assert store.images.root_manifests.find_for_image(own.id) == top.digest
    publish(own)
    store.images.remove(foreign.id)
    collect()
    assert not store.content.has(top.digest)
    assert store.images.get(own.id)


def test_an_index_is_kept_by_whatever_name_it_gets(store, add, publish, collect):
    own = add(HOST)
    top = publish(own, add(OTHER))
    named_image = store.images.resolve_named("app:1")
    store.images.tag(
        parse_reference("copy"), named_image.image.id, root_digest=named_image.root_digest
    )
    store.images.untag(APP)
    collect()
    assert store.images.resolve_named("copy").root_digest == top.digest
    assert len(store.images.root_manifests.list_members(top.digest)) == 2
    assert len(store.images.root_manifests.list_secondary_images()) == 1
    store.images.remove(own.id)
    # Nobody hides the other one now.
    assert store.images.root_manifests.list_secondary_images() == set()


def test_a_document_that_is_no_manifest_stops_no_gc(store):
    wrong = store.content.put(b'{"manifests": 5}').digest
    with store.leases.hold():
        assert list(store.images.root_manifests.walk([wrong])) == [wrong]


@pytest.fixture
def archive(store, add, publish):
    """Of an image for two platforms with provenance, and its digest."""
    statement = Attestation("https://slsa.dev/provenance/v1", b'{"predicate":{}}')
    top = publish(add(OTHER, "other"), add(HOST), attestations=(statement,))
    copy = find_published_copy(store.images, store.content, store.images.find_named(APP), [APP])
    out = io.BytesIO()
    ImageSaver(store.content).save([], out, [copy])
    return out.getvalue(), top.digest


@pytest.fixture
def elsewhere(tmp_path):
    """Another engine's store: (images, load)."""
    other = open_storage(tmp_path / "other")
    load = ImageLoader(**other.stores).load
    yield other.images, lambda data, *platforms: load(io.BytesIO(data), platforms=platforms)
    other.database.close()


def test_a_whole_index_round_trips_through_an_archive(archive, elsewhere):
    data, digest = archive
    images, load = elsewhere
    (loaded,) = load(data)
    assert loaded.references == (APP,)
    named_image = images.resolve_named("app:1")
    assert named_image.root_digest == digest
    assert named_image.image.spec.architecture == HOST.architecture
    assert images.resolve("app:1", OTHER).spec.architecture == "s390x"
    assert len(find_statements(images.root_manifests, named_image)) == 1


def test_one_platform_can_be_loaded(archive, elsewhere):
    data, digest = archive
    images, load = elsewhere
    with pytest.raises((InvalidArgument, NotFound), match="riscv64"):
        load(data, parse_platform("linux/riscv64"))
    load(data, OTHER)
    named_image = images.resolve_named("app:1")
    assert (named_image.root_digest, named_image.image.spec.architecture) == (digest, "s390x")
    load(data)
    assert images.resolve("app:1").spec.architecture == HOST.architecture
