import pytest

from sampan.cli.progress import format_progress
from sampan.cli.terminal import DetachKeys, parse_detach_keys
from sampan.errors import InvalidArgument


def test_detach_keys_are_parsed():
    assert parse_detach_keys("ctrl-p,ctrl-q,a,ctrl-X,ctrl-[") == b"\x10\x11a\x18\x1b"
    with pytest.raises(InvalidArgument):
        parse_detach_keys("ctrl-?!")


def test_the_sequence_detaches_and_is_not_passed_on():
    keys = DetachKeys(b"\x10\x11")
    assert keys.filter(b"ab\x10") == (b"ab", False)
    assert keys.filter(b"\x11") == (b"", True)


def test_an_incomplete_sequence_is_forwarded():
    keys = DetachKeys(b"\x10\x11")
    assert keys.filter(b"\x10x") == (b"\x10x", False)
    assert keys.filter(b"\x10\x10\x11") == (b"\x10", True)


def test_progress_bars():
    half = {"current": 500, "total": 1000}
    assert format_progress(half, 80, 0) == "    500B/1kB"
    assert format_progress(half, 200, 0).startswith("[" + "=" * 25 + ">" + " " * 25 + "] ")
    assert format_progress({"current": 5}, 80, 0) == "      5B"
    assert format_progress({}, 80, 0) == ""
