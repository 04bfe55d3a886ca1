import array
import os
import socket
import struct

import pytest
from msgspec.structs import replace

from sampan.logs.journald import make_settings
from unit.logs.receivers import FACTS, receive


def entry(message):
    """Fields of a journal entry."""
    fields = {}
    while message:
        name, separator, rest = message.partition(b"\n")
        if b"=" in name:
            key, _, value = name.partition(b"=")
            message = rest
        else:
            assert separator
            (length,) = struct.unpack_from("<Q", rest)
            key = name
            value = rest[8 : 8 + length]
            assert rest[8 + length : 9 + length] == b"\n"
            message = rest[9 + length :]
        fields[key.decode()] = value.decode()
    return fields


@pytest.fixture
def journal(start, datagrams, tmp_path):
    """Start the driver with these fields; return its pipeline and the journal's socket."""
    path = str(tmp_path / "j")
    return lambda **fields: (
        start("journald", {"paths": [path], "fields": fields}),
        datagrams(path),
    )


def test_fields_match_docker_and_selected_attributes_use_journal_naming():
    options = {"labels": "com.x/y,-_", "env": "STAGE", "tag": "t-{{.Name}}"}
    assert make_settings(options, replace(FACTS, labels={"com.x/y": "2", "-_": "x"}))["fields"] == {
        "CONTAINER_ID": "0123456789ab",
        "CONTAINER_ID_FULL": FACTS.id,
        "CONTAINER_NAME": "box",
        "CONTAINER_TAG": "t-box",
        "IMAGE_NAME": "busybox",
        "SYSLOG_IDENTIFIER": "t-box",
        "COM_X_Y": "2",
        "STAGE": "test",
    }


def test_entries_have_a_priority_and_values_with_newlines_are_length_prefixed(journal):
    running, receiver = journal(LABEL="a\nb=c")
    running.write(b"out\n")
    running.write(b"err\n", "stderr")
    assert [entry(message) for message in receive(receiver, 2)] == [
        {"LABEL": "a\nb=c", "PRIORITY": "6", "MESSAGE": "out"},
        {"LABEL": "a\nb=c", "PRIORITY": "3", "MESSAGE": "err"},
    ]


def test_chunks_of_a_long_line_are_marked_as_partial(journal):
    running, receiver = journal(CONTAINER_NAME="box")
    running.write(b"x" * 40_000 + b"\nshort\n")
    *pieces, short = map(entry, receive(receiver, 4))

    def read(name):
        return [piece.get(f"CONTAINER_PARTIAL_{name}") for piece in pieces]

    assert (read("MESSAGE"), read("LAST")) == (["true", "true", None], ["false", "false", "true"])
    assert (read("ID"), read("ORDINAL")) == ([pieces[0]["CONTAINER_PARTIAL_ID"]] * 3, list("123"))
    assert sum(len(piece["MESSAGE"]) for piece in pieces) == 40_000
    assert set(short) == {"CONTAINER_NAME", "PRIORITY", "MESSAGE"}


def test_entries_too_large_for_a_datagram_come_as_a_sealed_memory_file(journal):
    running, receiver = journal(LABEL="x" * 1_000_000)
    running.write(b"hello\n")
    data, ancillary, _, _ = receiver.recvmsg(1 << 20, socket.CMSG_SPACE(4))
    assert data == b""
    fd = array.array("i", ancillary[0][2])[0]
    message = os.pread(fd, 2_000_000, 0)
    with pytest.raises(OSError):
        os.write(fd, b"x")
    os.close(fd)
    assert entry(message)["MESSAGE"] == "hello"
    assert len(entry(message)["LABEL"]) == 1_000_000


def test_a_journal_that_is_restarted_gets_everything(journal, datagrams, tmp_path):
    running, receiver = journal()
    running.write(b"one\n")
    receive(receiver, 1)
    receiver.close()
    (tmp_path / "j").unlink()
    running.write(b"two\n")
    running.until(lambda: running.reports)
    assert entry(datagrams(tmp_path / "j").recv(999))["MESSAGE"] == "two"
