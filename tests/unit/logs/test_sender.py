"""The way from a monitor through its queue to a receiver, with syslog as the driver."""

import socket

import pytest

from sampan.logs import sender
from sampan.logs.destinations import SocketDestination
from sampan.runtime.monitor import logqueue
from unit.logs.receivers import StreamReceiver, receive

FULL = "the log's queue is full: lines are dropped"


@pytest.fixture
def syslog(start, tmp_path):
    return lambda **settings: start("syslog", settings, syslog_address=f"unix://{tmp_path}/s")


def numbers(receiver, count):
    return [int(message.split()[-1]) for message in receive(receiver, count)]


def test_queued_lines_survive_container_and_sender_restarts(syslog, datagrams, tmp_path):
    running = syslog(buffer_bytes=4000)
    for number in range(50):
        running.write(b"%d\n" % number)
    running.end_run()
    running.begin_run()
    running.write(b"50\n")
    running.until(lambda: running.reports)
    receiver = datagrams(tmp_path / "s")
    assert numbers(receiver, 51) == list(range(51))
    running.stop_sender()
    running.write(b"51")
    running.end_run()
    running.start_sender()
    assert numbers(receiver, 1) == [51]
    running.until(lambda: not running.folder.exists())


def test_records_torn_by_a_power_cut_are_skipped(syslog, datagrams, tmp_path):
    running = syslog()
    running.stop_sender()
    running.write(b"1\n")
    running.end_run()
    with (running.folder / "1").open("ab") as segment:
        segment.write(b"rubbish\nstdout 17" + bytes(1 << 20))
    (running.folder / "2").write_bytes(b'{"driver"')
    running.begin_run()
    running.write(b"2\n")
    receiver = datagrams(tmp_path / "s")
    running.start_sender()
    assert numbers(receiver, 2) == [1, 2]


def test_a_recovered_receiver_gets_the_queued_lines(start):
    with StreamReceiver() as receiver:
        running = start("syslog", syslog_address=f"tcp://127.0.0.1:{receiver.address[1]}")
        running.write(b"one\n")
        running.until(lambda: b"one\n" in receiver.data)
    running.write(b"two\n")
    running.until(lambda: running.reports)
    with StreamReceiver(address=receiver.address) as receiver:
        running.until(lambda: b"two\n" in receiver.data)
    assert b"one" not in receiver.data


async def test_a_receiver_disconnect_is_detected_before_the_loop_reads_it():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        settings = {"network": "tcp", "host": "127.0.0.1", "port": listener.getsockname()[1]}
        destination = SocketDestination(settings, print)
        await destination.connect()
        listener.accept()[0].close()
    with pytest.raises(ConnectionRefusedError):
        await destination.connect()


def fill(running):
    """Write lines until the container is held back; return how many."""
    for number in range(1000):
        running.write(b"%d\n" % number)
        if running.log.holds_back:
            return number + 1
    raise AssertionError("the queue has no limit")


def test_a_full_queue_blocks_the_container_until_there_is_space(syslog, datagrams, tmp_path):
    running = syslog(buffer_bytes=4000)
    count = fill(running)
    assert numbers(datagrams(tmp_path / "s"), count) == list(range(count))
    running.until(lambda: not running.log.holds_back)
    assert FULL not in running.reports


def test_an_unreachable_receiver_blocks_the_container_only_for_a_limited_time(
    syslog, datagrams, tmp_path, monkeypatch
):
    monkeypatch.setattr(logqueue, "STALL_S", 0.05)
    running = syslog(buffer_bytes=4000)
    count = fill(running)
    running.until(lambda: not running.log.holds_back)
    running.write(b"-1\n")
    assert FULL in running.reports
    receiver = datagrams(tmp_path / "s")
    assert numbers(receiver, count) == list(range(count))
    running.until(lambda: not (running.folder / "1").exists())
    running.write(b"7\n")
    assert numbers(receiver, 1) == [7]


def test_non_blocking_mode_drops_lines_when_the_queue_is_full(syslog, datagrams, tmp_path):
    running = syslog(buffer_bytes=4000, drops=True)
    for number in range(500):
        running.write(b"%d\n" % number)
        assert not running.log.holds_back
    assert sum(path.stat().st_size for path in running.folder.iterdir()) < 4400
    assert running.reports.count(FULL) == 1
    assert numbers(datagrams(tmp_path / "s"), 20) == list(range(20))


@pytest.mark.parametrize(("limit", "value"), [("RETENTION_S", 0), ("MIN_FREE_BYTES", 1 << 62)])
def test_lines_of_an_exited_container_are_not_queued_forever(syslog, monkeypatch, limit, value):
    monkeypatch.setattr(sender, limit, value)
    running = syslog()
    running.finish(b"last")
    running.until(lambda: "its last lines weren't delivered" in running.reports[-1])


def test_a_receiver_that_reads_nothing_delays_no_other_and_gets_whole_messages_later(
    start, datagrams, tmp_path
):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(20)
        running = start("syslog", syslog_address=f"tcp://127.0.0.1:{listener.getsockname()[1]}")
        running.write((b"x" * 16000 + b"\n") * 1000)  # more than both kernels' buffers take
        with listener.accept()[0]:
            receiver = datagrams(tmp_path / "s")
            running.end_run()
            running.settings |= {
                "queue": f"{running.folder}2",
                "network": "unix",
                "paths": [f"{tmp_path}/s"],
            }
            running.begin_run()
            running.write(b"1\n")
            assert numbers(receiver, 1) == [1]
        with listener.accept()[0] as second:
            assert second.recv(4) == b"<30>"
