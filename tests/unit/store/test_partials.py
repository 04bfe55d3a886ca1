"""Downloads that are gone on with: what is kept, for whom, and for how long."""

import gzip
import os
import time

import pytest

from sampan.errors import DataLoss
from sampan.oci.digest import get_hex, sha256_of
from sampan.store.content import PARTIAL_RETENTION_S
from sampan.store.ingest import LayerIngest
from support.tarballs import make_tar

DATA = os.urandom(3 << 20)
DIGEST = sha256_of(DATA)
SIZE = len(DATA)


@pytest.fixture
def partial(tmp_path):
    """Names of the partial downloads on the disk."""
    return lambda: {path.name for path in (tmp_path / "content/partial").iterdir()}


def leave(content, data, digest=DIGEST, size=SIZE):
    with content.resume(digest, size) as writer:
        writer.write(data)
        writer.suspend()


def test_a_download_resumes_where_it_stopped(store, partial):
    leave(store.content, DATA[: 2 << 20])
    assert partial() == {get_hex(DIGEST)}
    with store.content.resume(DIGEST, SIZE) as writer:
        assert writer.resumed_bytes == 2 << 20
        writer.hash_resumed(lambda: False)
        writer.write(DATA[2 << 20 :])
        assert writer.commit(DIGEST, SIZE).digest == DIGEST
    assert store.content.read(DIGEST) == DATA
    assert partial() == set()


@pytest.mark.parametrize("size", [1000, 0])
def test_a_small_partial_download_is_not_kept(store, partial, size):
    leave(store.content, DATA[:size])
    assert partial() == set()


def test_a_partial_download_that_is_not_kept_is_deleted(store, partial):
    leave(store.content, DATA[: 2 << 20])
    with store.content.resume(DIGEST, SIZE) as writer:
        writer.hash_resumed(lambda: False)
        writer.write(bytes(1 << 20))
        with pytest.raises(DataLoss):
            writer.commit(DIGEST)
    assert partial() == set()


def test_a_partial_download_larger_than_the_blob_is_dropped(store):
    leave(store.content, DATA)
    with store.content.resume(DIGEST, 2 << 20) as writer:
        assert writer.resumed_bytes == 0


def test_a_second_writer_has_a_file_of_its_own(store, partial):
    with store.content.resume(DIGEST, SIZE) as first:
        first.write(DATA[: 2 << 20])
        with store.content.resume(DIGEST, SIZE) as two:
            assert two.resumed_bytes == 0
            two.write(DATA)
            two.suspend()  # which means nothing here
        first.suspend()
    assert partial() == {get_hex(DIGEST)}
    with store.content.resume(DIGEST, SIZE) as writer:
        assert writer.resumed_bytes == 2 << 20


def test_old_and_excess_partial_downloads_are_cleaned(store, partial, tmp_path, monkeypatch):
    blobs = [os.urandom(2 << 20) for _ in range(4)]
    names = [get_hex(sha256_of(blob)) for blob in blobs]
    for number, blob in enumerate(blobs):
        leave(store.content, blob, sha256_of(blob), len(blob))
        path = tmp_path / "content/partial" / names[number]
        age_s = PARTIAL_RETENTION_S + 1 if number == 0 else number
        os.utime(path, times=(time.time() - age_s,) * 2)
    monkeypatch.setattr("sampan.store.content.MAX_PARTIAL_TOTAL_BYTES", 5 << 20)
    with store.content.resume(sha256_of(blobs[3]), len(blobs[3])) as writer:  # the older of three
        store.content.clean_partial()
        assert partial() == set(names[1:])
        writer.suspend()
    store.content.clean_partial()
    assert partial() == set(names[1:3])


@pytest.mark.parametrize("pack", [bytes, lambda data: gzip.compress(data, 1)])
def test_a_suspended_layer_is_finished_by_the_next_download(store, partial, stages, pack):
    plain = make_tar({"a": os.urandom(6 << 20), "b": b"x"})
    data = pack(plain)
    digest = sha256_of(data)
    half = len(data) // 2
    with store.leases.hold() as lease:
        first = LayerIngest(store.content, store.snapshots, lease, (digest, len(data)))
        assert first.resumed_bytes == 0
        first.write(data[:half])
        first.suspend()
        assert partial() == {get_hex(digest)}
        assert not stages()
        second = LayerIngest(store.content, store.snapshots, lease, (digest, len(data)))
        assert second.resumed_bytes == half
        second.write(data[half:])
        layer = second.finish(digest, len(data))
        assert layer.diff_id == sha256_of(plain)
    assert store.content.read(digest) == data
    assert (layer.stage.path / "b").read_text() == "x"
    assert partial() == set()
    store.snapshots.drop_stage(layer.stage)


def test_suspending_a_resumed_download_keeps_the_existing_data(store, partial):
    data = make_tar({"a": DATA})
    digest = sha256_of(data)
    leave(store.content, data[: 2 << 20], digest, len(data))
    with store.leases.hold() as lease:
        ingest = LayerIngest(store.content, store.snapshots, lease, (digest, len(data)))
        ingest.suspend()
    assert partial() == {get_hex(digest)}
    with store.content.resume(digest, len(data)) as writer:
        assert writer.resumed_bytes == 2 << 20
