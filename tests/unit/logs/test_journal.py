"""The journal's JSON as journalctl writes it (recorded with systemd 252), and how it is asked."""

import asyncio
import json
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from integration.harness import eventually
from sampan.logs.journal import JournalctlNotInstalled, JournalReader, JournalReadError, parse_entry
from sampan.logs.journald import JournaldDestination
from sampan.logs.queue import QueuedLine
from support.programs import program

ID = "c" * 64


def entry(number=1, **fields):
    document = {
        "__CURSOR": f"s=1;i={number}",
        "__REALTIME_TIMESTAMP": str(1700000000000000 + number),
        "_TRANSPORT": "journal",
        "CONTAINER_ID_FULL": ID,
        "PRIORITY": "6",
        "MESSAGE": f"line {number}",
        **fields,
    }
    return json.dumps(document).encode() + b"\n"


def test_an_entry_is_a_line():
    record, cursor = parse_entry(entry(7, COM_X="1", _PID="9"))
    assert (record.stream, record.line, cursor) == ("stdout", b"line 7\n", "s=1;i=7")
    assert record.time_ns == 1700000000000007000
    assert record.attrs == {"COM_X": "1"}


@pytest.mark.parametrize(
    ("fields", "line"),
    [
        ({"MESSAGE": [104, 255, 10]}, b"h\xff\n\n"),
        ({"MESSAGE": ["a", "b"]}, b"a\n"),
        ({"MESSAGE": None}, b"\n"),
        ({"MESSAGE": "half", "CONTAINER_PARTIAL_MESSAGE": "true"}, b"half"),
    ],
)
def test_messages_of_all_shapes(fields, line):
    assert parse_entry(entry(**fields))[0].line == line


def test_errors_have_their_priority_and_malformed_entries_are_skipped():
    assert parse_entry(entry(PRIORITY="3"))[0].stream == "stderr"
    for line in (b"rubbish\n", b"{}\n", entry(MESSAGE=7), entry(__REALTIME_TIMESTAMP="x")):
        assert parse_entry(line) is None


@pytest.fixture
def stub(tmp_path):
    """A journalctl that notes what it was asked and says what it is told."""

    def make(body):
        note = f"open({str(tmp_path / 'asked')!r}, 'a').write(' '.join(sys.argv[1:]) + '\\n')"
        return JournalReader([sys.executable, "-c", f"import sys, time\n{note}\n{body}"])

    return make


async def read(journal, **options):
    return [record.line async for batch in journal.read(ID, **options) for record in batch]


def test_journalctl_is_queried_only_for_the_requested_entries(stub, tmp_path):
    journal = stub(f"sys.stdout.buffer.write({entry()!r} * 1200)")
    records = asyncio.run(read(journal, tail=5, since_ns=1_500_000_000, until_ns=9_000_000_000))
    assert len(records) == 1200
    asked = f" --lines=5 --since=@1.500000 --until=@9.000000 CONTAINER_ID_FULL={ID}\n"
    assert (tmp_path / "asked").read_text().endswith(asked)


def test_journalctl_errors_are_reported(stub):
    with pytest.raises(JournalReadError, match="no such journal"):
        asyncio.run(read(stub("sys.exit('no such journal')")))
    with pytest.raises(JournalctlNotInstalled, match="does not support reading"):
        JournalReader(["/nonexistent/journalctl"]).check_installed()


async def test_following_ends_with_the_container_and_misses_nothing(stub):
    first = entry(1)
    last = entry(2)
    journal = stub(
        "if '--sync' in sys.argv: sys.exit()\n"
        f"if '--follow' in sys.argv: sys.stdout.buffer.write({first!r}); sys.stdout.flush();"
        " time.sleep(60)\n"
        f"if '--after-cursor=s=1;i=1' in sys.argv: sys.stdout.buffer.write({last!r})"
    )
    stop = asyncio.get_running_loop().create_future()
    records = []
    async for batch in journal.read(ID, stop=stop):
        records += [record.line for record in batch]
        if not stop.done():
            stop.set_result(None)
    assert records == [b"line 1\n", b"line 2\n"]


@pytest.fixture
def journald(tmp_path):
    """Start a journal daemon in a mount namespace where no other is in reach; return its pid."""
    (tmp_path / "id").write_text("0" * 31 + "1\n")
    script = f"""
        mount --bind {tmp_path}/id /etc/machine-id; mount -t tmpfs t /var/log
        mount -t tmpfs t /run && mkdir -p /run/systemd/journal /run/log/journal &&
        echo && exec {program("systemd-journald")}"""
    with subprocess.Popen(["unshare", "-m", "sh", "-c", script], stdout=subprocess.PIPE) as daemon:
        try:
            assert daemon.stdout.readline()
            eventually(Path(f"/proc/{daemon.pid}/root/run/systemd/journal/socket").exists)
            yield daemon.pid
        finally:
            daemon.kill()


async def test_a_real_journal_gives_back_what_the_driver_sent(journald):
    pieces = [("stdout", b"one\n"), ("stderr", b"two \xff\n")]
    pieces += [("stdout", b"half "), ("stdout", b"whole\n")]
    journal = JournaldDestination({"fields": {"CONTAINER_ID_FULL": ID, "COM_X": "1"}}, print)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
        sender.connect(f"/proc/{journald}/root/run/systemd/journal/socket")
        for stream, piece in pieces:
            line = QueuedLine(stream, 0, "", 0, piece.endswith(b"\n"), piece.rstrip(b"\n"))
            sender.send(journal.encode(line)[0])
    reader = JournalReader(["nsenter", "-m", f"-t{journald}", "journalctl"])
    stop = asyncio.get_running_loop().create_future()
    stop.set_result(None)
    records = [record async for batch in reader.read(ID, stop=stop) for record in batch]
    assert [(record.stream, record.line) for record in records] == pieces
    assert all(record.attrs == {"COM_X": "1"} for record in records)
    assert await read(reader, tail=1) == [b"whole\n"]
    assert await read(reader, since_ns=records[-1].time_ns) == [b"whole\n"]


async def test_until_also_applies_after_the_container_has_exited(stub):
    lines = entry(1) + entry(2)
    journal = stub(f"if '--follow' not in sys.argv: sys.stdout.buffer.write({lines!r})")
    stop = asyncio.get_running_loop().create_future()
    stop.set_result(None)
    batches = journal.read(ID, stop=stop, until_ns=parse_entry(entry(1))[0].time_ns)
    assert [record.line async for batch in batches for record in batch] == [b"line 1\n"]
