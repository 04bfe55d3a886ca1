import os
import re
import socket

import pytest

from sampan.logs.syslog import LOCAL_SYSLOG_PATHS, parse_address, parse_facility
from unit.logs.receivers import StreamReceiver, receive

HOST = re.escape(os.uname().nodename)
PID = os.getpid()
OLD = r"[A-Z][a-z]{2} [ \d]\d \d\d:\d\d:\d\d"
NEW = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d"
ZONE = r"(Z|[+-]\d\d:\d\d)"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", ["unixgram", LOCAL_SYSLOG_PATHS]),
        ("unix:///a/b", ["unix", ("/a/b",)]),
        ("unixgram:///a/b", ["unixgram", ("/a/b",)]),
        ("udp://10.0.0.1:1514", ["udp", "10.0.0.1", 1514]),
        ("tcp://logs.example", ["tcp", "logs.example", 514]),
        ("tcp+tls://[::1]:6514", ["tcp+tls", "::1", 6514]),
    ],
)
def test_addresses(text, expected):
    assert list(parse_address(text).values()) == expected


@pytest.mark.parametrize(
    ("text", "number"), [("", 3), ("kern", 0), ("local7", 23), ("5", 5), ("ftp", 11)]
)
def test_facilities(text, number):
    assert parse_facility(text) == number


@pytest.mark.parametrize(
    ("form", "pattern"),
    [
        ("", rf"<30>{OLD} tag\[{PID}\]: hello\n"),
        ("rfc3164", rf"<30>{OLD} {HOST} tag\[{PID}\]: hello\n"),
        ("rfc5424", rf"<30>1 {NEW}{ZONE} {HOST} tag {PID} tag - hello\n"),
        ("rfc5424micro", rf"<30>1 {NEW}\.\d{{6}}{ZONE} {HOST} tag {PID} tag - hello\n"),
    ],
    ids=["default", "rfc3164", "rfc5424", "rfc5424micro"],
)
def test_message_formats_match_docker(start, datagrams, tmp_path, form, pattern):
    receiver = datagrams(tmp_path / "s")
    start("syslog", syslog_address=f"unix://{tmp_path}/s", syslog_format=form, tag="tag").finish(
        b"hello\n"
    )
    assert re.fullmatch(pattern, receiver.recv(999).decode())


def test_stderr_has_error_severity_and_the_facility_is_applied(start, datagrams, tmp_path):
    receiver = datagrams(tmp_path / "s")
    paths = [str(tmp_path / "nosuch"), str(tmp_path / "s")]
    running = start("syslog", {"paths": paths}, syslog_facility="local0")
    running.write(b"b", "stderr")
    running.finish(b"a \xff\n")
    assert [(m[:5], m[-3:]) for m in receive(receiver, 2)] == [
        (b"<134>", b" \xff\n"),
        (b"<131>", b" b\n"),
    ]


def test_over_udp(start, datagrams):
    receiver = datagrams()
    running = start("syslog", syslog_address=f"udp://localhost:{receiver.getsockname()[1]}")
    running.finish(b"".join(b"%d\n" % number for number in range(100)))
    assert [int(message.split()[-1]) for message in receive(receiver, 100)] == list(range(100))


@pytest.mark.parametrize("network", ["tcp", "unix"])
def test_over_a_stream_a_message_is_a_line(start, tmp_path, network):
    place = () if network == "tcp" else (socket.AF_UNIX, str(tmp_path / "s"))
    with StreamReceiver(*place) as receiver:
        where = receiver.address if place else f"127.0.0.1:{receiver.address[1]}"
        running = start("syslog", syslog_address=f"{network}://{where}")
        running.finish(b"".join(b"%0500d\n" % n for n in range(2500)))
        running.until(lambda: receiver.data.count(b"\n") == 2500)
    assert [int(row.split()[-1]) for row in receiver.data.splitlines()] == list(range(2500))


@pytest.mark.parametrize("trust", ["ca_cert", "skip_verify", ""])
def test_tls_uses_octet_counting_and_verifies_the_certificate(start, certificate, trust):
    options = {f"syslog_tls_{trust}": certificate[0]} if trust else {}
    with StreamReceiver(context=certificate[1]) as receiver:
        address = f"tcp+tls://localhost:{receiver.address[1]}"
        running = start("syslog", syslog_address=address, syslog_format="rfc5424", **options)
        running.write(b"secret\n")
        running.until(lambda: running.reports or b"secret\n" in receiver.data)
    count, _, message = receiver.data.partition(b" ")
    if trust:
        assert int(count) == len(message)
    else:
        assert not receiver.data
        assert "certificate verify failed" in running.reports[0]
