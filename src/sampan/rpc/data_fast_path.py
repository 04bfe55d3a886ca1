"""A fast path that lets plain DATA frames bypass h2, which dominates their cost (pure).

A plain frame has no flags: it is unpadded and does not end its stream. A build context has one per
file. Plain frames of open streams go directly to the stream, and all other frames go to h2
unchanged. Flow control for the bypassed frames is tracked here.
"""

import struct
from collections.abc import Callable, Iterator

from sampan.errors import InvalidArgument

_FRAME_HEADER = struct.Struct(">HBHI")  # length (two bytes and one), type and flags, stream
_FRAME_HEADER_BYTES = 9
_WINDOW_UPDATE = struct.Struct(">HBBBII")
_WINDOW_UPDATE_TYPE = 8


class FlowControlExceeded(InvalidArgument):
    def __init__(self) -> None:
        super().__init__("the other side doesn't keep to flow control")


class DataFrameSplitter:
    """Splits the incoming bytes of one connection; `preface_bytes` precede the frames.

    The peer may send `max_frame_bytes` in one frame, and `window_bytes` unacknowledged.
    """

    def __init__(self, *, preface_bytes: int, max_frame_bytes: int, window_bytes: int) -> None:
        self._preface_bytes = preface_bytes
        self._max_frame_bytes = max_frame_bytes
        self._window_bytes = window_bytes
        self._partial = b""
        self._unacknowledged: dict[int, int] = {}  # stream id -> unacknowledged bytes

    def split(self, data: bytes, is_open: Callable[[int], bool]) -> Iterator[tuple[int, bytes]]:
        """Yield (stream id, payload) for plain DATA of open streams, and (0, frames) for h2.

        An incomplete frame is kept for the next call. From an oversized frame on, everything goes
        to h2. Raises FlowControlExceeded.
        """
        data = self._partial + data if self._partial else data
        self._partial = b""
        end = len(data)
        start = 0  # start of the bytes not yet passed to h2
        offset = min(self._preface_bytes, end)
        self._preface_bytes -= offset
        while end - offset >= _FRAME_HEADER_BYTES:
            high, low, type_and_flags, stream_id = _FRAME_HEADER.unpack_from(data, offset)
            size = high << 8 | low
            frame_end = offset + _FRAME_HEADER_BYTES + size
            if size > self._max_frame_bytes:  # let h2 report the oversized frame
                yield 0, data[start:]
                return
            if frame_end > end:
                break
            if type_and_flags == 0 and is_open(stream_id):
                if offset > start:
                    yield 0, data[start:offset]
                start = frame_end
                unacknowledged = self._unacknowledged[stream_id] = (
                    self._unacknowledged.get(stream_id, 0) + size
                )
                if unacknowledged > self._window_bytes:
                    raise FlowControlExceeded
                yield stream_id, data[offset + _FRAME_HEADER_BYTES : frame_end]
            offset = frame_end
        if offset > start:
            yield 0, data[start:offset]
        self._partial = data[offset:]

    def acknowledge(self, stream_id: int, size_bytes: int) -> tuple[int, bytes]:
        """Acknowledge bytes; return the count left for h2, and WINDOW_UPDATE frames to send."""
        unacknowledged = self._unacknowledged.get(stream_id, 0)
        bypassed = min(unacknowledged, size_bytes)
        if not bypassed:
            return size_bytes, b""
        self._unacknowledged[stream_id] = unacknowledged - bypassed
        return size_bytes - bypassed, _encode_window_update(
            stream_id, bypassed
        ) + _encode_window_update(0, bypassed)

    def remove_stream(self, stream_id: int) -> bytes:
        """Drop an ended stream; return the frame that acknowledges its remaining bytes."""
        unacknowledged = self._unacknowledged.pop(stream_id, 0)
        return _encode_window_update(0, unacknowledged) if unacknowledged else b""


def _encode_window_update(stream_id: int, size_bytes: int) -> bytes:
    return _WINDOW_UPDATE.pack(0, 4, _WINDOW_UPDATE_TYPE, 0, stream_id, size_bytes)
