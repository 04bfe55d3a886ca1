import gzip
import os
import threading

import pytest

from sampan.errors import DataLoss, InvalidArgument
from sampan.oci.digest import sha256_of
from sampan.store.ingest import LayerIngest
from sampan.store.trees.decompress import Compression
from support.tarballs import make_tar


@pytest.fixture
def ingest(store):
    with (
        store.leases.hold() as lease,
        LayerIngest(store.content, store.snapshots, lease) as layer_ingest,
    ):
        yield layer_ingest


def ingest_whole(ingest, *pieces):
    for piece in pieces:
        ingest.write(piece)
    ingest.finish()


@pytest.fixture(autouse=True)
def nothing_left(store, stages):
    threads = threading.active_count()
    yield
    assert not stages()
    assert threading.active_count() == threads


@pytest.mark.parametrize(("pack", "kind"), [(bytes, "PLAIN"), (gzip.compress, "GZIP")])
def test_a_layer_is_stored_hashed_and_extracted_in_one_go(store, ingest, pack, kind):
    plain = make_tar({"a": os.urandom(2_000_000), "b/c": b"x"})
    data = pack(plain)
    for start in range(0, len(data), 10_000):
        ingest.write(data[start : start + 10_000])
    layer = ingest.finish(sha256_of(data), len(data))
    assert (layer.digest, layer.diff_id) == (sha256_of(data), sha256_of(plain))
    assert (layer.size_bytes, layer.usage.size_bytes) == (len(data), 2_000_001)
    assert (store.content.read(layer.digest), layer.compression) == (data, Compression[kind])
    assert (layer.stage.path / "b/c").read_text() == "x"
    ingest.abort()  # too late to change anything
    assert (layer.stage.path / "b/c").exists()
    store.snapshots.drop_stage(layer.stage)


def test_try_write_refuses_instead_of_blocking(ingest):
    data = make_tar({"a": bytes(64 << 20)})
    taken = 0
    for at in range(0, len(data), 1 << 20):
        if ingest.try_write(chunk := data[at : at + (1 << 20)]):
            taken += 1
        else:
            ingest.write(chunk)
    assert taken
    assert ingest.finish().usage.size_bytes == 64 << 20
    ingest.discard()


@pytest.mark.parametrize(
    "data",
    [b"garbage" * 1000, gzip.compress(b"x" * 9000), b"\x1f\x8b\x08xx"],
    ids=["garbage", "not-a-tar", "damaged-gzip"],
)
def test_bad_layers_leave_nothing(ingest, data):
    with pytest.raises((InvalidArgument, DataLoss)):
        ingest_whole(ingest, data)


def test_a_truncated_layer_leaves_nothing(ingest):
    data = gzip.compress(make_tar({"a": os.urandom(100_000)}))[:50_000]
    with pytest.raises(DataLoss, match="unexpected EOF"):
        ingest_whole(ingest, data)


@pytest.mark.parametrize("wrong", [{"expected": sha256_of(b"")}, {"expected_size": 1}])
def test_a_wrong_digest_or_size_leaves_nothing(store, ingest, wrong):
    ingest.write(make_tar({"a": b"x"}))
    with pytest.raises(DataLoss):
        ingest.finish(**wrong)
    assert list(store.content.list()) == []


def test_a_failed_layer_does_not_block_further_writes(ingest):
    with pytest.raises(InvalidArgument):
        for _ in range(1000):
            ingest.write(b"garbage" * 10_000)
    with pytest.raises(InvalidArgument):
        ingest.try_write(b"more")


@pytest.mark.parametrize("in_one_go", [True, False])
def test_a_bad_archive_stops_its_decompression(ingest, in_one_go):
    """Whether that waits for the extraction, with more than fits in between, or for the network."""
    data = gzip.compress(b"garbage" * 4_000_000)
    pieces = [data] if in_one_go else [data[at : at + 1] for at in range(len(data))]
    with pytest.raises(InvalidArgument, match="invalid tar header"):
        ingest_whole(ingest, *pieces)


def test_leaving_early_leaves_nothing(ingest):
    ingest.write(make_tar({"a": b"x" * 100_000})[:50_000])
    ingest.abort()  # and once more, when the fixture ends


def test_an_unclaimed_finished_layer_can_still_be_discarded(ingest):
    ingest_whole(ingest, make_tar({"a": b"x"}))
    ingest.discard()
