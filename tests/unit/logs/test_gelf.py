import gzip
import json
import random
import zlib

import pytest

from unit.logs.receivers import StreamReceiver, receive


def address_of(receiver):
    return f"udp://127.0.0.1:{receiver.getsockname()[1]}"


@pytest.mark.parametrize(
    ("kind", "unpack"), [("gzip", gzip.decompress), ("zlib", zlib.decompress), ("none", bytes)]
)
def test_a_datagram_has_dockers_fields(start, datagrams, kind, unpack):
    receiver = datagrams()
    running = start(
        "gelf",
        gelf_address=address_of(receiver),
        gelf_compression_type=kind,
        labels="app",
        env="STAGE",
        tag="{{.Name}}",
    )
    running.write(b'\nsaid "h\xc3\xa9"\n', "stderr")
    message = json.loads(unpack(receiver.recv(1 << 16)))
    assert message.pop("timestamp") > 1_700_000_000
    assert message == {
        "version": "1.1",
        "host": "machine",
        "short_message": 'said "hé"',
        "level": 3,
        "_container_id": "0123456789abcdef" * 4,
        "_container_name": "box",
        "_image_id": "sha256:fe",
        "_image_name": "busybox",
        "_command": "sh -c x",
        "_tag": "box",
        "_created": "2026-01-02T03:04:05Z",
        "_app": "web",
        "_STAGE": "test",
    }


def test_a_message_larger_than_a_datagram_is_sent_in_chunks(start, datagrams):
    receiver = datagrams()
    running = start("gelf", gelf_address=address_of(receiver))
    text = random.Random(1).randbytes(4000).hex()
    running.write(text.encode() + b"\n")
    first = receiver.recv(1 << 16)
    chunks = [first, *receive(receiver, first[11] - 1)]
    assert len(chunks) > 2
    assert {chunk[:10] for chunk in chunks} == {first[:10]}
    assert first[:2] == b"\x1e\x0f"
    assert [chunk[10] for chunk in chunks] == list(range(len(chunks)))
    assert max(map(len, chunks)) <= 1420
    message = json.loads(gzip.decompress(b"".join(chunk[12:] for chunk in chunks)))
    assert message["short_message"] == text


def test_tcp_messages_are_null_terminated(start):
    with StreamReceiver() as receiver:
        running = start("gelf", gelf_address=f"tcp://127.0.0.1:{receiver.address[1]}")
        running.write(b"one\ntwo\n")
        running.until(lambda: receiver.data.count(b"\0") == 2)
    texts = [json.loads(chunk)["short_message"] for chunk in receiver.data.split(b"\0")[:2]]
    assert texts == ["one", "two"]
