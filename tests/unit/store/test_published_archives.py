"""`docker save` and `load` of what was published: the same bytes come back, for all platforms."""

import io

import pytest

from sampan.errors import InvalidArgument, NotFound
from sampan.oci import image_config
from sampan.oci.descriptor import Descriptor
from sampan.oci.image_config import ImageSpec, RootFS
from sampan.oci.mediatypes import DOCKER_LAYER
from sampan.oci.platform import host_platform, parse_platform
from sampan.oci.reference import parse_reference
from sampan.store.attestations import find_statements
from sampan.store.index_writer import Attestation, IndexPart, IndexWriter
from sampan.store.layout.load import ImageLoader
from sampan.store.layout.save import ImageSaver
from sampan.store.layout.save_published import find_copy
from stores import open_storage
from tarballs import make_tar

OTHER = parse_platform("linux/s390x")
APP = parse_reference("app:1")


@pytest.fixture
def archive(store):
    """Of an image for two platforms with provenance, and its digest."""
    writer = IndexWriter(**store.stores)
    statement = Attestation("https://slsa.dev/provenance/v1", b'{"predicate":{}}')
    with store.leases.hold() as lease:
        parts = []
        for platform in (OTHER, host_platform()):
            blob = store.content.put(make_tar({"etc/os": str(platform).encode()}))
            layer = Descriptor(mediaType=DOCKER_LAYER, digest=blob.digest, size=blob.size_bytes)
            spec = ImageSpec(
                os="linux",
                architecture=platform.architecture,
                rootfs=RootFS(diff_ids=(blob.digest,)),
            )
            image = store.images.add(image_config.encode(spec), [layer], size_bytes=1)
            parts.append(IndexPart(image, writer.write_manifest(image, lease), (statement,)))
        top = writer.write_index(parts, lease, {"made": "here"})
        writer.publish(top, parts, tags=[APP])
    copy = find_copy(store.images, store.content, store.images.find_named(APP), [APP])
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


def test_all_of_it_comes_back(archive, elsewhere):
    data, digest = archive
    images, load = elsewhere
    (loaded,) = load(data)
    assert loaded.references == (APP,)
    found = images.resolve_named("app:1")
    assert found.top == digest
    assert found.image.spec.architecture == host_platform().architecture
    assert images.resolve("app:1", OTHER).spec.architecture == "s390x"
    assert len(find_statements(images.tops, found)) == 1


def test_one_platform_can_be_loaded(archive, elsewhere):
    data, digest = archive
    images, load = elsewhere
    with pytest.raises((InvalidArgument, NotFound), match="riscv64"):
        load(data, parse_platform("linux/riscv64"))
    load(data, OTHER)
    found = images.resolve_named("app:1")
    assert (found.top, found.image.spec.architecture) == (digest, "s390x")
    load(data)
    assert images.resolve("app:1").spec.architecture == host_platform().architecture
