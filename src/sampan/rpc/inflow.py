"""Pass plain DATA frames around h2, which takes longer for each than everything else together.

    plain DATA of an open stream       ->  that stream; a context has one for each file
    all other frames, as they came     ->  h2

Plain frames have no flags: they aren't padded and don't end their stream. h2 never sees them, so
their share of flow control is kept here as well. Pure.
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
    """Splits the incoming bytes of one connection. `begin_bytes` come before the first frame.

    The other side may send `frame_bytes` in one frame, and `window_bytes` unacknowledged.
    """

    def __init__(self, *, begin_bytes: int, frame_bytes: int, window_bytes: int) -> None:
        self._begin_bytes = begin_bytes
        self._frame_bytes = frame_bytes
        self._window_bytes = window_bytes
        self._rest = b""
        self._owed: dict[int, int] = {}  # what streams have had and not acknowledged

    def split(self, data: bytes, is_open: Callable[[int], bool]) -> Iterator[tuple[int, bytes]]:
        """Yield (stream id, payload) for DATA, (0, frames) for h2. Raises FlowControlExceeded."""
        data = self._rest + data if self._rest else data
        self._rest = b""
        end = len(data)
        start = 0  # of what h2 gets next
        at = min(self._begin_bytes, end)
        self._begin_bytes -= at
        while end - at >= _HEAD_BYTES:
            high, low, kind, stream = _HEAD.unpack_from(data, at)
            size = high << 8 | low
            following = at + _HEAD_BYTES + size
            if size > self._frame_bytes:  # h2 knows what to say to that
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
        """Acknowledge bytes of a stream; return how many are left for h2, and the frames to
        send.
        """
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
