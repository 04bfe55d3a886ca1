"""What every storage driver of the hub keeps: files, and S3 against a server that speaks it."""

import socket
import time
import urllib.request

import pytest
from moto.server import ThreadedMotoServer

from sampan.hub.storage.driver import BlobMissing
from sampan.hub.storage.filesystem import FilesystemDriver
from sampan.hub.storage.s3 import PART_BYTES, ObjectStoreFailed, S3Driver
from unit.hub.running import LEASE_S, RunningRegistry, digest_of


@pytest.fixture(scope="module")
def s3_endpoint():
    server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
    server.start()
    host, port = server.get_host_and_port()
    yield f"http://{host}:{port}"
    server.stop()


@pytest.fixture(autouse=True)
def _credentials(monkeypatch, tmp_path):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "key")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "none"))


@pytest.fixture
def s3(s3_endpoint):
    bucket = f"b{time.monotonic_ns()}"
    driver = S3Driver(f"s3://{bucket}/some/prefix", endpoint=s3_endpoint)
    driver._client.create_bucket(Bucket=bucket)
    return driver


@pytest.fixture(params=["files", "s3"])
def driver(request, tmp_path):
    is_s3 = request.param == "s3"
    return request.getfixturevalue("s3") if is_s3 else FilesystemDriver(tmp_path / "root")


def put(driver, tmp_path, content):
    staged = tmp_path / "staged"
    staged.write_bytes(content)
    driver.put(digest_of(content), staged)
    assert not staged.exists()
    return digest_of(content)


def read(driver, digest, start, end):
    with driver.open(digest, start, end) as stream:
        received = b""
        while len(received) < end - start and (piece := stream.read(end - start - len(received))):
            received += piece
        return received


def test_a_stored_blob_is_read_back_in_ranges(driver, tmp_path):
    digest = put(driver, tmp_path, b"0123456789")
    assert driver.find_size(digest) == 10
    assert read(driver, digest, 0, 10) == b"0123456789"
    assert read(driver, digest, 3, 7) == b"3456"
    assert read(driver, digest, 9, 10) == b"9"
    path = driver.local_path(digest)
    assert path is None or path.read_bytes() == b"0123456789"


def test_empty_blob_and_repeated_put(driver, tmp_path):
    empty = put(driver, tmp_path, b"")
    assert driver.find_size(empty) == 0
    put(driver, tmp_path, b"twice")
    digest = put(driver, tmp_path, b"twice")
    assert read(driver, digest, 0, 5) == b"twice"


def test_a_removed_blob_is_missing_and_removal_is_idempotent(driver, tmp_path):
    digest = put(driver, tmp_path, b"gone")
    driver.remove(digest)
    driver.remove(digest)
    assert driver.find_size(digest) is None
    assert list(driver.list()) == []
    with pytest.raises(BlobMissing), driver.open(digest, 0, 1):
        pass


def test_list(driver, tmp_path):
    before = time.time_ns()
    contents = [b"one", b"two", b"three"]
    digests = {put(driver, tmp_path, content): len(content) for content in contents}
    blobs = list(driver.list())
    assert {blob.digest: blob.size for blob in blobs} == digests
    # object stores keep whole seconds
    assert all(before - 2 * 10**9 <= blob.modified_ns for blob in blobs)


def test_large_blob(driver, tmp_path):
    """More than one part."""
    content = bytes(range(256)) * (PART_BYTES // 256) + b"tail"
    digest = put(driver, tmp_path, content)
    assert driver.find_size(digest) == len(content)
    assert read(driver, digest, PART_BYTES - 2, PART_BYTES + 4) == content[-6:]


def test_clients_are_redirected_to_the_bucket(s3, s3_endpoint, tmp_path):
    """The address works without credentials; what has no address is sent by the hub."""
    content = bytes(range(256))
    with RunningRegistry(tmp_path, storage=s3, redirects=True) as hub:
        path = f"/v2/team/app/blobs/{hub.push_blob(content)}"
        assert hub.call("HEAD", path).headers["Content-Length"] == "256"
        answer = hub.call("GET", path)
    assert answer.status == 307
    assert answer.headers["Location"].startswith(s3_endpoint)
    with urllib.request.urlopen(answer.headers["Location"], timeout=20) as stream:
        assert stream.read() == content
    (tmp_path / "files").mkdir()
    with RunningRegistry(tmp_path / "files", redirects=True) as hub:
        assert hub.call("GET", f"/v2/team/app/blobs/{hub.push_blob(content)}").body == content


def test_an_upload_can_have_more_chunks_than_one_listing_page(s3, tmp_path):
    """S3's pages have a thousand; here they have two."""
    events = s3._client.meta.events
    event = "provide-client-params.s3.ListObjectsV2"
    events.register(event, lambda params, **_: {**params, "MaxKeys": 2})
    staged = tmp_path / "staged"
    staged.write_bytes(b"12345")
    for start in range(5):
        s3.put_chunk("u", start, staged)
    assert s3.list_chunks("u") == [(start, 5) for start in range(5)]
    s3.remove_chunks("u")
    assert s3.list_chunks("u") == []


def test_an_unreachable_store_is_unavailable(monkeypatch):
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        driver = S3Driver("s3://bucket", endpoint=f"http://127.0.0.1:{taken.getsockname()[1]}")
        with pytest.raises(ObjectStoreFailed):
            driver.find_size(digest_of(b""))


def test_a_registry_serves_from_the_storage_backend(driver, tmp_path):
    root = tmp_path / "hub"
    root.mkdir()
    with RunningRegistry(root, storage=driver) as hub:
        content = bytes(range(256)) * 5000
        hub.push_image("v1", content)
        path = f"/v2/team/app/blobs/{digest_of(content)}"
        assert hub.call("GET", path).body == content
        assert hub.call("GET", path, Range="bytes=10-19").body == content[10:20]
        hub.call("DELETE", "/v2/team/app/manifests/v1")
        later = time.time_ns() + 3 * LEASE_S * 10**9
        assert hub.collector(lambda: later).collect().blobs == 2
        assert list(driver.list()) == []
