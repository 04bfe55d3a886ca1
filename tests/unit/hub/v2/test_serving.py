"""Blobs on their way to clients: slow ones, ones that go away, and bytes that are missing."""

import http.client
import os
import socket
import time
from contextlib import ExitStack, suppress
from operator import gt
from pathlib import Path

import pytest

from sampan.lib.concurrency.workers import MAX_WORKERS
from unit.hub.running import RunningRegistry
from unit.hub.servers import wait_until

CONTENT = os.urandom(8 << 20)  # more than the sockets of both sides hold


@pytest.fixture(scope="module", params=["sendfile", "pieces"])
def hub(tmp_path_factory, request):
    with RunningRegistry(tmp_path_factory.mktemp("hub")) as running:
        if request.param == "pieces":  # as with S3 or TLS
            running.storage.local_path = lambda _digest: None
        running.path = f"/v2/team/app/blobs/{running.push_blob(CONTENT)}"
        yield running


def _ask(hub, receive_bytes=64 << 10):
    """A connection that has asked for the blob and takes little at a time."""
    connection = socket.socket()
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_bytes)
    connection.settimeout(60)
    connection.connect(("127.0.0.1", hub.port))
    connection.sendall(f"GET {hub.path} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
    return connection


def _descriptors(kind):
    count = 0
    for path in Path("/proc/self/fd").iterdir():
        with suppress(FileNotFoundError):
            count += kind in str(path.readlink())
    return count


def test_clients_that_read_nothing_do_not_block_others(hub):
    """More of them than there are threads to send with."""
    with ExitStack() as stack:
        slow = [stack.enter_context(_ask(hub)) for _ in range(MAX_WORKERS + 4)]
        assert {connection.recv(12) for connection in slow} == {b"HTTP/1.1 200"}
        assert hub.has_blob(CONTENT)


def test_a_slow_client_gets_every_byte(hub):
    with _ask(hub) as connection:
        answer = http.client.HTTPResponse(connection)
        answer.begin()
        received = b""
        for _ in range(5):
            received += answer.read(50_000)
            time.sleep(0.05)  # the socket fills up
        assert received + answer.read() == CONTENT


def test_several_ranges_over_one_connection(hub):
    connection = hub.connect()
    for start, end in ((0, 10), (300_000, 7_000_000), (len(CONTENT) - 1, len(CONTENT))):
        connection.request("GET", hub.path, headers={"Range": f"bytes={start}-{end - 1}"})
        answer = connection.getresponse()
        assert answer.status == 206
        assert answer.read() == CONTENT[start:end]
    connection.close()


def test_a_client_disconnect_leaks_no_file_descriptor(hub):
    before = [_descriptors(kind) for kind in ("socket", "blobs/sha256")]
    for _ in range(5):
        with _ask(hub) as connection:
            connection.recv(1000)
    kinds = ("socket", "blobs/sha256")
    wait_until(lambda: not any(map(gt, map(_descriptors, kinds), before)))


def test_missing_blob_data_closes_the_connection(hub, tmp_path):
    hub.storage._locate(hub.push_blob(b"whole" * 1000)).write_bytes(b"whole" * 100)
    with pytest.raises((http.client.IncompleteRead, ConnectionError)) as caught:
        hub.get_blob(b"whole" * 1000)
    assert b"errors" not in getattr(caught.value, "partial", b"")
