import pytest

from sampan.oci import image_config
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import compute_chain_ids, sha256_of
from sampan.oci.image_config import ImageSpec, RootFS
from sampan.store import leases as leases_module
from sampan.store.gc import GarbageCollector
from support.tarballs import make_tar


@pytest.fixture(autouse=True)
def exact_clock(monkeypatch):
    monkeypatch.setattr(leases_module, "CLOCK_SLACK_NS", -(10**12))  # no cover by age


@pytest.fixture
def active():
    return set()


@pytest.fixture
def collector(store, active):
    return GarbageCollector(**store.stores, list_active=lambda: active)


@pytest.fixture
def image(store):
    def make(*contents):
        plains = [make_tar({"f": text}) for text in contents]
        layers = [
            Descriptor(mediaType="l", digest=store.content.put(plain).digest, size=len(plain))
            for plain in plains
        ]
        diff_ids = tuple(sha256_of(plain) for plain in plains)
        spec = ImageSpec(rootfs=RootFS(diff_ids=diff_ids))
        with store.leases.hold() as lease:
            usage = store.unpacker.ensure_unpacked(diff_ids, layers, lease=lease)
            return store.images.add(image_config.encode(spec), layers, size_bytes=usage.size_bytes)

    return make


def keys(store):
    return {snapshot.key for snapshot in store.snapshots.walk()}


def test_content_referenced_by_images_is_retained(store, collector, image):
    image(b"1", b"2")
    before = set(store.content.list()), keys(store)
    assert collector.collect().freed_bytes == 0
    assert (set(store.content.list()), keys(store)) == before


def test_content_used_only_by_a_removed_image_is_deleted(store, collector, image, stages):
    kept = image(b"base", b"1")
    gone = image(b"base", b"two")
    store.images.remove(gone.id)
    done = collector.collect()
    assert (done.blobs, done.snapshots) == (2, 1)
    assert done.freed_bytes > 3
    assert keys(store) == set(compute_chain_ids(kept.spec.rootfs.diff_ids))
    store.images.remove(kept.id)
    collector.collect()
    assert list(store.content.list()) == []
    assert not stages()


def test_active_snapshots_in_use_keep_their_layers(store, collector, image, active):
    added = image(b"1", b"2")
    store.snapshots.prepare("container", added.chain_id)
    store.snapshots.prepare("forgotten", added.chain_id)
    active.add("container")
    store.images.remove(added.id)
    collector.collect()
    assert keys(store) == {"container", *compute_chain_ids(added.spec.rootfs.diff_ids)}
    active.clear()
    collector.collect()
    assert keys(store) == set()


def test_leases_keep_content_and_snapshots_until_they_end(store, collector, image):
    added = image(b"1")
    store.images.remove(added.id)
    with store.leases.hold() as lease:
        lease.add_content(added.id)
        lease.add_snapshot(added.chain_id)
        collector.collect()
        assert list(store.content.list()) == [added.id]
        assert keys(store) == {added.chain_id}
    collector.collect()
    assert list(store.content.list()) == []
    assert keys(store) == set()


def test_content_newer_than_an_active_lease_is_kept(store, collector, monkeypatch):
    monkeypatch.setattr(leases_module, "CLOCK_SLACK_NS", 10**9)
    with store.leases.hold():
        digest = store.content.put(b"new").digest
        collector.collect()
        assert store.content.has(digest)


def test_a_lease_that_ends_during_a_collection_still_counts(store, collector, image, monkeypatch):
    """The image is added after the roots were read, and its lease ends before the sweep."""
    added = image(b"1")
    store.images.remove(added.id)
    config = store.content.read(added.id)
    lease_context = store.leases.hold()
    lease = lease_context.__enter__()
    for digest in (added.id, added.layers[0].digest):
        lease.add_content(digest)
    lease.add_snapshot(added.chain_id)
    mark = collector._mark

    def mark_then_finish(_collector, parts):
        roots = mark(parts)
        store.images.add(config, added.layers, size_bytes=1)
        lease_context.__exit__(None, None, None)
        return roots

    monkeypatch.setattr(GarbageCollector, "_mark", mark_then_finish)
    collector.collect()
    assert store.content.has(added.layers[0].digest)
    assert keys(store) == {added.chain_id}


def test_many_layers_are_forgotten_in_one_commit(store, collector, image, monkeypatch):
    for number in range(20):
        store.images.remove(image(b"base", str(number).encode()).id)
    commits = []
    transaction = store.database.transaction
    monkeypatch.setattr(store.database, "transaction", lambda: commits.append(1) or transaction())
    assert collector.collect().snapshots == 21
    assert len(commits) == 1
    assert keys(store) == set()


def test_a_layer_that_gains_a_child_during_gc_is_retained(store, collector, image, monkeypatch):
    gone = image(b"base", b"top")
    store.images.remove(gone.id)
    base, top = compute_chain_ids(gone.spec.rootfs.diff_ids)
    unlink = store.snapshots.unlink

    def build_first(doomed):
        store.snapshots.prepare("new", top)
        return unlink(doomed)

    monkeypatch.setattr(store.snapshots, "unlink", build_first)
    assert collector.collect().snapshots == 0
    assert keys(store) == {base, top, "new"}
