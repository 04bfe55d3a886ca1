from itertools import product

import pytest

from sampan.engine.containers.io import session
from sampan.engine.containers.io.session import (
    DEFAULT_DETACH_KEYS,
    DetachScanner,
    parse_detach_keys,
)


def test_parse_knows_control_letters_signs_and_plain_keys():
    assert parse_detach_keys(DEFAULT_DETACH_KEYS) == b"\x10\x11"
    assert parse_detach_keys("a,ctrl-[,ctrl-@,DEL") == b"a\x1b\x00\x7f"


@pytest.mark.parametrize("keys", ["", "ctrl-", "ctrl-1", "word", "ctrl-p,", "ctrl-A,a", "\u20ac"])
def test_parse_refuses_what_no_terminal_sends(keys):
    with pytest.raises(session.InvalidDetachKeys):
        parse_detach_keys(keys)


def test_scanner_finds_the_sequence_across_reads():
    scanner = DetachScanner(parse_detach_keys(DEFAULT_DETACH_KEYS))
    assert scanner.feed(b"ls\n\x10") == (b"ls\n", False)
    assert scanner.feed(b"\x11rest") == (b"", True)


def test_scanner_forwards_an_incomplete_sequence():
    scanner = DetachScanner(parse_detach_keys(DEFAULT_DETACH_KEYS))
    assert scanner.feed(b"\x10") == (b"", False)
    assert scanner.feed(b"x") == (b"\x10x", False)
    assert scanner.feed(b"\x10\x10\x11") == (b"\x10", True)


def test_scanner_without_a_sequence_forwards_all_input():
    piped = b"\x10\x11" * 1000
    passed, detached = DetachScanner(b"").feed(piped)
    assert passed is piped
    assert not detached


@pytest.mark.parametrize("step", [1, 2, 3, 50])
@pytest.mark.parametrize("keys", [b"a", b"ab", b"aba", b"aab"])
def test_scanner_passes_everything_before_the_sequence_and_nothing_after(keys, step):
    for typed in map(bytes, product(b"ab", repeat=7)):
        scanner = DetachScanner(keys)
        passed = b""
        detached = False
        for at in range(0, len(typed), step):
            if not detached:
                more, detached = scanner.feed(typed[at : at + step])
                passed += more
        expected = _scan(keys, typed)
        assert (passed, detached) == expected, typed


def _scan(keys, typed):
    """As Docker's proxy reads it: byte by byte, beginning anew with the byte that broke it off."""
    passed = b""
    seen = 0
    for byte in typed:
        if byte != keys[seen]:
            passed += keys[:seen]
            seen = 0
        if byte == keys[seen]:
            seen += 1
        else:
            passed += bytes([byte])
        if seen == len(keys):
            return passed, True
    return passed, False
