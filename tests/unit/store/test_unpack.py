import gzip
from concurrent.futures import ThreadPoolExecutor

import pytest

from sampan.errors import DataLoss, InvalidArgument, NotFound
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import compute_chain_ids, sha256_of
from support.tarballs import make_tar

PLAINS = make_tar({"a": b"1"}), make_tar({"b": b"22"})
FIRST, SECOND = map(sha256_of, PLAINS)
BLOBS = [gzip.compress(plain) for plain in PLAINS]
ONE, TWO, GONE = (
    Descriptor(mediaType="l", digest=sha256_of(blob), size=len(blob)) for blob in (*BLOBS, b"gone")
)


@pytest.fixture
def unpack(store):
    for blob in BLOBS:
        store.content.put(blob)

    def run(diff_ids, layers):
        with store.leases.hold() as lease:
            return store.unpacker.ensure_unpacked(diff_ids, layers, lease=lease).size_bytes

    return run


def test_missing_layers_are_extracted_and_existing_layers_are_reused(store, unpack):
    assert unpack([], []) == 0
    assert unpack([FIRST], [ONE]) == 1
    store.content.remove(ONE.digest)  # nobody reads it again
    assert unpack([FIRST, SECOND], [ONE, TWO]) == 3
    top = compute_chain_ids([FIRST, SECOND])[-1]
    assert [path.name for path in store.snapshots.list_lower_dirs(top)] == ["fs"]
    assert (store.snapshots.get_upper_dir(top) / "b").read_text() == "22"


def test_equal_layers_in_one_stack(store, unpack):
    unpack([FIRST] * 3, [ONE] * 3)
    assert len(store.snapshots.list_lower_dirs(compute_chain_ids([FIRST] * 3)[-1])) == 2


@pytest.mark.parametrize(
    ("layers", "error", "said"),
    [
        ([ONE, ONE], DataLoss, "diff id"),
        ([ONE, GONE], NotFound, None),
        ([ONE], InvalidArgument, "don't match image configuration"),
    ],
)
def test_wrong_layers_commit_nothing(store, unpack, stages, *, layers, error, said):
    with pytest.raises(error, match=said):
        unpack([FIRST, SECOND], layers)
    assert list(store.snapshots.walk()) == []
    assert not stages()


def test_concurrent_callers_unpack_a_chain_once(unpack, stages):
    with ThreadPoolExecutor(6) as pool:
        sizes = list(pool.map(unpack, [[FIRST, SECOND] * 2] * 6, [[ONE, TWO] * 2] * 6))
    assert (sizes, len(stages())) == ([6] * 6, 4)
