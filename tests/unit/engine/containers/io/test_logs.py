"""Records as `docker logs` sends them."""

from sampan.engine.containers.io.logs import LogSelection, _Renderer
from sampan.logs.jsonfile import JsonLogRecord
from sampan.runtime.monitor.lines import split_long
from sampan.wire.stdcopy import Stream, encode_frame

TIME = "2026-01-02T03:04:05.5Z"
LONG = b"\xc3\xa9" * 20_000 + b"\n"


def records(*lines, stream="stdout"):
    return [JsonLogRecord(line.decode(), stream, TIME, {"a": "b"}) for line in lines]


def test_each_record_is_a_frame_with_its_time_and_details():
    render = _Renderer(LogSelection(timestamps=True, details=True), tty=False)
    rendered = render.render_batch([*records(b"one\n"), *records(b"two", stream="stderr")])
    head = b"2026-01-02T03:04:05.500000000Z a=b "
    assert rendered == encode_frame(Stream.STDOUT, head + b"one\n") + encode_frame(
        Stream.STDERR, head + b"two"
    )


def test_a_line_of_several_records_has_its_time_once():
    pieces = split_long(LONG)
    assert len(pieces) == 3
    render = _Renderer(LogSelection(timestamps=True), tty=True)
    rendered = render.render_batch([*records(*pieces[:2]), *records(b"!\n", stream="stderr")])
    rendered += render.render_batch(records(pieces[2], b"next\n"))
    lines = rendered.split(b"2026-01-02T03:04:05.500000000Z ")
    assert lines == [b"", b"".join(pieces[:2]), b"!\n" + pieces[2], b"next\n"]


def test_a_short_record_without_a_newline_still_ends_its_line():
    render = _Renderer(LogSelection(timestamps=True), tty=True)
    assert render.render_batch(records(b"end of one run", b"next\n")).count(TIME[:19].encode()) == 2
