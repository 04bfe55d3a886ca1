"""Uploads that another hub can resume, because the received data is also stored in the bucket.

    PREFIX/uploads/ID/START     the bytes of one request, from offset START

Each hub keeps the session in its own staging directory and fetches the data received by other hubs
before it continues. The digest is verified over the whole upload. The chunks are deleted when the
upload ends.
"""

from collections.abc import Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import BinaryIO, Protocol

from sampan.hub.v2.session import READ_BYTES, BlobUpload


class Pieces(Protocol):
    """Stores the chunks of shared uploads. Methods block and raise Unavailable."""

    def put_piece(self, upload: str, start: int, staged: Path) -> None:
        """Store the file's bytes from `start` on."""
        ...

    def list_pieces(self, upload: str) -> Sequence[tuple[int, int]]:
        """Return start and end (exclusive) of each chunk."""
        ...

    def open_piece(self, upload: str, start: int) -> AbstractContextManager[BinaryIO]: ...

    def remove_pieces(self, upload: str) -> None:
        """Remove all chunks of the upload, if there are any."""
        ...


def share(session: BlobUpload, owner: object, pieces: Pieces) -> None:
    """Store the bytes that the request `owner` appended, for other hubs. Blocks."""
    size = session.size
    if session.is_listed and session.is_owned(owner) and size > session.shared:
        pieces.put_piece(session.id, session.shared, session.path)
        session.shared = size


def catch_up(session: BlobUpload, pieces: Pieces) -> None:
    """Fetch the bytes that other hubs received, unless a request here is appending. Blocks."""
    if not session.is_idle:
        return
    joined = join(pieces.list_pieces(session.id))
    if not joined or joined[-1][1] == session.shared:
        return
    owner = session.take()
    try:
        ends = {end for _, end in joined}
        session.shorten(owner, session.shared if session.shared in ends else 0)
        for start, end in joined:
            if start < session.size:
                continue
            with pieces.open_piece(session.id, start) as stream:
                while data := stream.read(min(READ_BYTES, end - session.size)):
                    session.append(owner, data)
        session.shared = session.size
    finally:
        session.release(owner)


def join(pieces: Sequence[tuple[int, int]]) -> list[tuple[int, int]]:
    """Return the contiguous chunks from byte 0; repeated requests may overlap."""
    joined: list[tuple[int, int]] = []
    reached = 0
    for start, end in sorted(pieces):
        if start == reached and end > start:
            joined.append((start, end))
            reached = end
    return joined
