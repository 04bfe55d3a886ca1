"""DATA frames that don't go through h2."""

import pytest

from sampan.rpc.data_fast_path import DataFrameSplitter, FlowControlExceeded


def frame(stream, data, *, kind=0, flags=0):
    head = len(data).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big")
    return head + data


def make(**options):
    return DataFrameSplitter(
        **{"preface_bytes": 0, "max_frame_bytes": 100, "window_bytes": 10, **options}
    )


def pieces(inflow, data, streams=(1,)):
    return list(inflow.split(data, streams.__contains__))


def test_plain_data_frames_of_open_streams_take_the_fast_path_in_order():
    other = frame(1, b"h", kind=1)
    last = frame(1, b"z", flags=1)
    closed = frame(3, b"c")
    data = frame(1, b"a") + other + last + frame(1, b"b") + closed
    assert pieces(make(), data) == [(1, b"a"), (0, other + last), (1, b"b"), (0, closed)]


def test_frames_may_come_in_parts():
    inflow = make(preface_bytes=3)
    data = b"PRI" + frame(1, b"abc")
    chunks = [piece for byte in data for piece in pieces(inflow, bytes([byte]))]
    assert chunks == [(0, b"P"), (0, b"R"), (0, b"I"), (1, b"abc")]


def test_oversized_frames_are_left_for_h2_to_refuse():
    data = frame(1, b"x" * 101)
    assert pieces(make(), data[:50]) == [(0, data[:50])]


def test_flow_control_is_kept():
    inflow = make()
    pieces(inflow, frame(1, b"12345678"))
    rest, update = inflow.acknowledge(1, 10)  # two bytes of these came through h2
    assert rest == 2
    assert update == frame(1, (8).to_bytes(4, "big"), kind=8) + frame(
        0, (8).to_bytes(4, "big"), kind=8
    )
    pieces(inflow, frame(1, b"1234567890"))
    with pytest.raises(FlowControlExceeded):
        pieces(inflow, frame(1, b"1"))
    assert inflow.remove_stream(1) == frame(0, (11).to_bytes(4, "big"), kind=8)
