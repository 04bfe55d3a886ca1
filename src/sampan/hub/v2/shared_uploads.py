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


class UploadChunkStore(Protocol):
    """Stores the chunks of shared uploads. Methods block and raise Unavailable."""

    def put_chunk(self, upload_id: str, start: int, staged: Path) -> None:
        """Store the file's bytes from `start` on."""
        ...

    def list_chunks(self, upload_id: str) -> Sequence[tuple[int, int]]:
        """Return start and end (exclusive) of each chunk."""
        ...

    def open_chunk(self, upload_id: str, start: int) -> AbstractContextManager[BinaryIO]: ...

    def remove_chunks(self, upload_id: str) -> None:
        """Remove all chunks of the upload, if there are any."""
        ...


def publish_chunk(session: BlobUpload, owner: object, store: UploadChunkStore) -> None:
    """Store the session's unshared bytes for other hubs, and advance `shared_bytes`.

    Blocks. Does nothing for a monolithic upload, or if `owner` is no longer the writer.
    """
    size = session.size
    if session.is_resumable and session.is_owned_by(owner) and size > session.shared_bytes:
        store.put_chunk(session.id, session.shared_bytes, session.path)
        session.shared_bytes = size


def fetch_chunks(session: BlobUpload, store: UploadChunkStore) -> None:
    """Fetch the bytes that other hubs received, unless a request here is appending.

    Blocks. If the store has other data, local bytes that were not shared are discarded first.
    """
    if not session.is_idle:
        return
    contiguous = list_contiguous(store.list_chunks(session.id))
    if not contiguous or contiguous[-1][1] == session.shared_bytes:
        return
    owner = session.acquire()
    try:
        ends = {end for _, end in contiguous}
        session.truncate(owner, session.shared_bytes if session.shared_bytes in ends else 0)
        for start, end in contiguous:
            if start < session.size:
                continue
            with store.open_chunk(session.id, start) as stream:
                while data := stream.read(min(READ_BYTES, end - session.size)):
                    session.append(owner, data)
        session.shared_bytes = session.size
    finally:
        session.release(owner)


def list_contiguous(chunks: Sequence[tuple[int, int]]) -> list[tuple[int, int]]:
    """Return the contiguous chunks from byte 0; repeated requests may overlap."""
    contiguous: list[tuple[int, int]] = []
    offset = 0
    for start, end in sorted(chunks):
        if start == offset and end > start:
            contiguous.append((start, end))
            offset = end
    return contiguous
