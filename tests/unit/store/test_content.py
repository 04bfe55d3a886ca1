"""The content store shows a blob only when it is whole and has the right digest."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from sampan.errors import DataLoss, InvalidArgument, NotFound
from sampan.oci.digest import sha256_of
from sampan.store.content import ContentStore


@pytest.fixture
def content(tmp_path):
    return ContentStore(tmp_path / "content")


def test_a_stored_blob_can_be_read_by_its_digest(content):
    info = content.put(b"hello")
    assert (info.digest, info.size_bytes) == (sha256_of(b"hello"), 5)
    assert content.read(info.digest) == b"hello"
    assert content.has(info.digest)
    assert content.size(info.digest) == 5
    with content.open(info.digest) as blob:
        assert blob.read() == b"hello"
    assert list(content.list()) == [info.digest]


@pytest.mark.parametrize("expected", [(sha256_of(b"other"),), (None, 5)])
def test_commit_rejects_a_wrong_digest_or_size(content, expected):
    with content.writer() as writer, pytest.raises(DataLoss):
        writer.write(b"data")
        writer.commit(*expected)
    assert list(content.list()) == []


def test_leaving_without_commit_leaves_nothing(content):
    with content.writer() as writer:
        writer.write(b"data")
    with pytest.raises(DataLoss):
        content.put(b"data", sha256_of(b"other"))
    assert list(content.list()) == []


def test_a_blob_is_not_visible_before_its_commit(content):
    with content.writer() as writer:
        writer.write(b"data")
        assert not content.has(writer.digest)
        writer.commit()
        assert content.has(writer.digest)


def test_missing_blobs_are_not_found(content):
    digest = sha256_of(b"nothing")
    for action in (content.open, content.read, content.size, content.committed_ns):
        with pytest.raises(NotFound):
            action(digest)
    assert not content.has(digest)
    content.remove(digest)


def test_digests_that_are_paths_are_refused(content):
    for text in ("sha256:../../etc/passwd", "../x", ""):
        with pytest.raises(InvalidArgument):
            content.path(text)


def test_two_writers_of_one_blob_both_succeed(content):
    with content.writer() as first, content.writer() as two:
        first.write(b"same")
        two.write(b"same")
        assert first.commit() == two.commit()
    assert content.read(sha256_of(b"same")) == b"same"


def test_many_threads(content):
    blobs = [b"%d" % (number * count) for number in range(8) for count in range(5)]
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(content.put, blobs))
    assert {blob: content.read(blob) for blob in content.list()} == {
        sha256_of(blob): blob for blob in blobs
    }


def test_leftovers_of_a_dead_process_are_cleaned_at_startup(content, tmp_path):
    writer = content.writer()
    writer.write(b"half")
    content.put(b"whole")
    content.clean_ingest()
    writer.__exit__(None, None, None)
    files = [path for path in tmp_path.rglob("*") if path.is_file()]
    assert files == [content.path(sha256_of(b"whole"))]
