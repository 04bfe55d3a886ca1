"""A fast path that lets plain DATA frames bypass h2, which dominates their cost (pure).

A plain frame has no flags: it is unpadded and does not end its stream. A build context has one per
file. Plain frames of open streams go directly to the stream, and all other frames go to h2
unchanged. Flow control for the bypassed frames is tracked here.
"""

import struct
from collections.abc import Callable, Iterator

from sampan.errors import InvalidArgument

_HEAD = struct.Struct(">HBHI")  # length (two bytes and one), type and flags, stream
_HEAD_BYTES = 9
_UPDATE = struct.Struct(">HBBBII")
_UPDATE_TYPE = 8


class FlowControlExceeded(InvalidArgument):
    def __init__(self) -> None:
        super().__init__("the other side doesn't keep to flow control")


class Inflow:
    """Splits the incoming bytes of one connection; `preface_bytes` precede the frames.

    The peer may send `max_frame_bytes` in one frame, and `window_bytes` unacknowledged.
    """

    def __init__(self, *, begin_bytes: int, frame_bytes: int, window_bytes: int) -> None:
        self._begin_bytes = begin_bytes
        self._frame_bytes = frame_bytes
        self._window_bytes = window_bytes
        self._rest = b""
        self._owed: dict[int, int] = {}  # stream id -> unacknowledged bytes

    def split(self, data: bytes, is_open: Callable[[int], bool]) -> Iterator[tuple[int, bytes]]:
        """Yield (stream id, payload) for DATA, (0, frames) for h2. Raises FlowControlExceeded."""
        data = self._rest + data if self._rest else data
        self._rest = b""
        end = len(data)
        start = 0  # start of the bytes not yet passed to h2
        at = min(self._begin_bytes, end)
        self._begin_bytes -= at
        while end - at >= _HEAD_BYTES:
            high, low, kind, stream = _HEAD.unpack_from(data, at)
            size = high << 8 | low
            following = at + _HEAD_BYTES + size
            if size > self._frame_bytes:  # let h2 report the oversized frame
                yield 0, data[start:]
                return
            if following > end:
                break
            if kind == 0 and is_open(stream):
                if at > start:
                    yield 0, data[start:at]
                start = following
                owed = self._owed[stream] = self._owed.get(stream, 0) + size
                if owed > self._window_bytes:
                    raise FlowControlExceeded
                yield stream, data[at + _HEAD_BYTES : following]
            at = following
        if at > start:
            yield 0, data[start:at]
        self._rest = data[at:]

    def settle(self, stream: int, size_bytes: int) -> tuple[int, bytes]:
        """Acknowledge bytes; return the count left for h2, and WINDOW_UPDATE frames to send."""
        owed = self._owed.get(stream, 0)
        own = min(owed, size_bytes)
        if not own:
            return size_bytes, b""
        self._owed[stream] = owed - own
        return size_bytes - own, _encode_window_update(stream, own) + _encode_window_update(0, own)

    def forget(self, stream: int) -> bytes:
        """Drop an ended stream; return the frame that acknowledges its remaining bytes."""
        owed = self._owed.pop(stream, 0)
        return _encode_window_update(0, owed) if owed else b""


def _encode_window_update(stream: int, size_bytes: int) -> bytes:
    return _UPDATE.pack(0, 4, _UPDATE_TYPE, 0, stream, size_bytes)
