import gzip
import json
import re

import pytest

from unit.logs.receivers import HttpReceiver


def events(body):
    events = []
    decoder = json.JSONDecoder()
    at = 0
    while at < len(body):
        event, at = decoder.raw_decode(body, at)
        events.append(event)
    return events


@pytest.fixture
def splunk(start):
    def begin(receiver, *overrides, scheme="http", **options):
        url = f"{scheme}://127.0.0.1:{receiver.port}"
        return start("splunk", *overrides, splunk_url=url, splunk_token="secret", **options)

    return begin


@pytest.mark.parametrize(
    ("form", "expected"),
    [
        ("inline", {"line": '{"a": 1}', "source": "stdout", "tag": "box", "attrs": {"app": "web"}}),
        ("json", {"line": {"a": 1}, "source": "stdout", "tag": "box", "attrs": {"app": "web"}}),
        ("raw", 'box app=web {"a": 1}'),
    ],
)
def test_event_formats_match_docker(splunk, form, expected):
    with HttpReceiver() as receiver:
        running = splunk(
            receiver, splunk_format=form, splunk_index="main", labels="app", tag="{{.Name}}"
        )
        running.finish(b'{"a": 1}\n')
    ((path, headers, body),) = receiver.requests
    (event,) = events(body.decode())
    assert re.fullmatch(r"\d{10}\.\d{6}", event.pop("time"))
    assert event == {"event": expected, "host": "machine", "index": "main"}
    assert path == "/services/collector/event/1.0"
    assert headers["Authorization"] == "Splunk secret"
    assert headers["Host"] == f"127.0.0.1:{receiver.port}"


def test_only_strictly_valid_json_is_embedded(splunk):
    with HttpReceiver() as receiver:
        running = splunk(receiver, splunk_format="json", tag="")
        lines = [b"NaN", b'{"a": 1', b"2 3", b" [1.50] ", b"[" * 100_000, b"text"]
        running.finish(b"\n".join(lines) + b"\n")
    received = events("".join(body.decode() for _, _, body in receiver.requests))
    values = [event["event"]["line"] for event in received]
    assert values[:4] == ["NaN", '{"a": 1', "2 3", [1.5]]
    assert values[-1] == "text"
    assert "tag" not in received[0]["event"]


def test_events_come_in_batches_compressed_if_wanted(splunk):
    with HttpReceiver() as receiver:
        running = splunk(receiver, splunk_gzip="true", splunk_index_acknowledgment="true")
        running.finish(b"".join(b"%d\n" % number for number in range(2500)))
    bodies = [events(gzip.decompress(body).decode()) for _, _, body in receiver.requests]
    assert [len(body) for body in bodies] == [1000, 1000, 500]
    lines = [event["event"]["line"] for body in bodies for event in body]
    assert lines == [str(number) for number in range(2500)]
    channel = receiver.requests[0][1]["X-Splunk-Request-Channel"]
    assert re.fullmatch(
        r"[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}", channel
    )


@pytest.mark.parametrize(("every_s", "batches"), [(0.01, [1, 1]), (600, [2])])
def test_lines_are_batched_until_the_interval_elapses_or_the_container_exits(
    splunk, every_s, batches
):
    with HttpReceiver() as receiver:
        running = splunk(receiver, {"every_s": every_s})
        running.write(b"one\n")
        running.until(lambda: len(receiver.requests) == len(batches) - 1)
        running.finish(b"two\n")
    assert [len(events(body.decode())) for _, _, body in receiver.requests] == batches


def test_a_busy_collector_is_retried_and_a_refusal_is_final(splunk):
    with HttpReceiver(503, 503, 400, answer=b"busy" + b"." * 1_000_000) as receiver:
        running = splunk(receiver)
        running.finish(b"one\n")
    assert len({body for _, _, body in receiver.requests}) == 1
    assert running.reports == [f"box splunk: status {n}: busy{'.' * 496}" for n in (503, 400)]
    assert len(receiver.requests) == 3


@pytest.mark.parametrize("name", ["localhost", "other"])
def test_tls_verifies_the_certificate_and_hostname(splunk, certificate, name):
    receiver = HttpReceiver()
    receiver.server.socket = certificate[1].wrap_socket(
        receiver.server.socket, server_side=True, do_handshake_on_connect=False
    )
    with receiver:
        running = splunk(receiver, scheme="https", splunk_capath=certificate[0], splunk_caname=name)
        running.write(b"secret\n")
        running.end_run()
        running.until(lambda: running.reports or not running.folder.exists())
    assert len(receiver.requests) == (name == "localhost")
