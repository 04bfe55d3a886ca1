"""A growing log shows every line up to its end, and none from after the loss of the right."""

import pytest

from sampan.hub.web.views.live import LogAccessLost, _read_chunks


async def test_a_line_written_after_permission_was_lost_is_not_shown():
    lost = []

    async def read(_offset, _size):
        lost.append(True)  # signed out while the read waited for a thread
        return b"secret\n"

    async def ended():
        if lost:
            raise LogAccessLost
        return ""

    with pytest.raises(LogAccessLost):
        await anext(_read_chunks(read, ended))


async def test_a_line_written_just_before_the_end_is_shown():
    log = bytearray()

    async def read(offset, _size):
        return bytes(log[offset:])

    async def ended():
        log[:] = b"last\n"
        return "Build success."

    pieces = [piece async for piece in _read_chunks(read, ended)]
    assert "".join(text for text, _ in pieces) == "last\n"
    assert pieces[-1][1] == "Build success."
