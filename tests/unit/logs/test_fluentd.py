"""Fluentd's forward protocol, against a receiver that reads MessagePack."""

import socket
import struct
from functools import partial

import pytest

from unit.logs.receivers import FACTS, StreamReceiver


def unpack(data, at=0):
    """One value, as far as the protocol uses them, and where the next begins."""
    kind = data[at]
    if kind < 0x80:
        return kind, at + 1
    if kind < 0x90 or kind == 0xDE:
        count, at = (
            (kind & 15, at + 1) if kind < 0x90 else (int.from_bytes(data[at + 1 : at + 3]), at + 3)
        )
        mapping = {}
        for _ in range(count):
            name, at = unpack(data, at)
            mapping[name], at = unpack(data, at)
        return mapping, at
    if kind < 0xA0:
        values = []
        at = at + 1
        for _ in range(kind & 15):
            value, at = unpack(data, at)
            values.append(value)
        return values, at
    if kind == 0xCE:
        return int.from_bytes(data[at + 1 : at + 5]), at + 5
    if kind == 0xD7:
        return struct.unpack(">bII", data[at + 1 : at + 10]), at + 10
    size, at = {
        0xD9: (data[at + 1 : at + 2], at + 2),
        0xDA: (data[at + 1 : at + 3], at + 3),
        0xDB: (data[at + 1 : at + 5], at + 5),
    }.get(kind, (bytes([kind & 31]), at + 1))
    end = at + int.from_bytes(size)
    if end > len(data):
        raise IndexError
    return data[at:end].decode(), end


def messages(data):
    messages = []
    at = 0
    try:
        while at < len(data):
            message, at = unpack(data, at)
            messages.append(message)
    except IndexError:  # the rest is still to come
        pass
    return messages


@pytest.fixture
def receiver():
    with StreamReceiver() as receiver:
        yield receiver


@pytest.fixture
def fluentd(start, receiver):
    return partial(start, "fluentd", fluentd_address=f"localhost:{receiver.address[1]}")


@pytest.mark.parametrize("fine", ["true", "false"])
def test_records_have_dockers_fields(fluentd, receiver, fine):
    running = fluentd(labels="app", tag="docker.{{.Name}}", fluentd_sub_second_precision=fine)
    running.write(b"hello\n" + b"\xff" * 300 + b"\n")
    running.until(lambda: len(messages(receiver.data)) == 2)
    (tag, moment, record, options), second = messages(receiver.data)
    assert (tag, options) == ("docker.box", {})
    assert (moment[1] if fine == "true" else moment) > 1_700_000_000
    assert record == {
        "container_id": FACTS.id,
        "container_name": "/box",
        "source": "stdout",
        "log": "hello",
        "app": "web",
    }
    assert second[2]["log"] == "\ufffd" * 300


def test_chunks_of_a_long_line_are_marked_as_partial(fluentd, receiver):
    running = fluentd()
    running.write(b"x" * 20_000 + b"\n")
    running.until(lambda: len(messages(receiver.data)) == 2)
    first, last = (message[2] for message in messages(receiver.data))
    assert first["partial_id"] == last["partial_id"]
    assert [message["partial_message"] for message in (first, last)] == ["true", "true"]
    assert [message["partial_ordinal"] for message in (first, last)] == ["1", "2"]
    assert [message["partial_last"] for message in (first, last)] == ["false", "true"]
    assert first["log"] + last["log"] == "x" * 20_000


def test_tls_uses_the_system_root_cas(start, certificate, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", certificate[0])
    with StreamReceiver(context=certificate[1]) as receiver:
        running = start("fluentd", fluentd_address=f"tls://localhost:{receiver.address[1]}")
        running.write(b"secret\n")
        running.until(lambda: messages(receiver.data))


def test_unacknowledged_records_are_sent_again(start):
    def accept(count, answers):
        with listener.accept()[0] as client:
            data = b""
            while len(received := messages(data)) < count:
                data += client.recv(1 << 16)
            for _, _, _, options in received[:answers]:
                mark = options["chunk"].encode()
                client.sendall(b"\x81\xa3ack" + bytes([0xA0 | len(mark)]) + mark)
        return [message[2]["log"] for message in received]

    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        running = start(
            "fluentd",
            fluentd_address=address,
            fluentd_request_ack="true",
            fluentd_retry_wait="10ms",
        )
        running.write(b"one\ntwo\nthree\n")
        assert accept(3, 1) == ["one", "two", "three"]
        assert accept(2, 2) == ["two", "three"]
        running.finish()


def test_a_peer_timeout_causes_a_reconnect(fluentd, receiver):
    running = fluentd(
        fluentd_request_ack="true", fluentd_read_timeout="50ms", fluentd_retry_wait="10ms"
    )
    running.write(b"one\n")
    running.until(lambda: len(messages(receiver.data)) > 1)
