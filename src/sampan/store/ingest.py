"""Ingest a layer in one pass: store, decompress, hash and extract it concurrently.

    with LayerIngest(content, snapshotter, lease) as ingest:
        ingest.write(chunk) ...                 # bytes as they come, compressed or not
        layer = ingest.finish(expected=digest)  # the blob is committed; the stage is the caller's

Two threads consume the same chunks through bounded pipes: one writes and hashes the blob, and the
other extracts it. A third thread decompresses and hashes compressed data, which takes as long as
the extraction. `write` blocks while a pipe is full. On an event loop, call `try_write` first, and
use a worker thread only if it returns False.

With `resume`, the blob may begin with `resumed_bytes` from an earlier attempt, and the caller
writes the rest. Leaving the context without a successful `finish` deletes the stage and the
unfinished blob; `suspend` retains the blob's bytes for the next attempt. A blob that was committed
although its extraction failed is left to garbage collection.
"""

import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import BinaryIO, Self

from msgspec import Struct

from sampan.errors import Cancelled, DataLoss
from sampan.lib.tar.reader import CHUNK, Bytes, Readable
from sampan.oci.digest import Digest
from sampan.store.content import ContentBlob, ContentStore
from sampan.store.leases import Lease
from sampan.store.snapshots import LayerStage, Snapshotter, Usage
from sampan.store.trees.apply import ExtractResult, extract
from sampan.store.trees.decompress import Compression

_CAPACITY_BYTES = 4 << 20
_BATCH_BYTES = 1 << 20
_BATCH_TIMEOUT_S = 0.02


class IngestedLayer(Struct, frozen=True):
    """The blob is in the content store; the stage waits for `commit_stage` or `drop_stage`."""

    digest: Digest
    size_bytes: int
    diff_id: Digest
    compression: Compression
    stage: LayerStage
    usage: Usage


class _Pipe:
    """A bounded queue of chunks from one thread to another.

    Waking a thread is costly, so the reader of a fast writer is woken once for each batch.
    """

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._chunks: deque[Bytes] = deque()
        self._queued_bytes = 0
        self._ended = False
        self._aborted = False
        self._is_reader_closed = False
        self._is_idle = True

    @property
    def is_full(self) -> bool:
        return self._queued_bytes >= _CAPACITY_BYTES and not self._is_reader_closed

    def write(self, chunk: Bytes) -> None:
        """Queue a chunk, blocking while the pipe is full; drop it if the reader has closed."""
        with self._changed:
            while self.is_full:
                self._changed.wait()
            if not self._is_reader_closed:
                self._chunks.append(chunk)
                self._queued_bytes += len(chunk)
                if self._queued_bytes >= _BATCH_BYTES or self._is_idle:
                    self._changed.notify_all()

    def read(self, size: int, /) -> Bytes:
        """Wait for up to `size` bytes; return b"" at the end. Raises Cancelled if aborted."""
        with self._changed:
            while not (self._chunks or self._ended or self._aborted):
                self._changed.wait(None if self._is_idle else _BATCH_TIMEOUT_S)
                self._is_idle = not self._chunks
            if self._aborted:
                raise Cancelled("the transfer was aborted")
            if not self._chunks:
                return b""
            chunk = self._chunks.popleft()
            if len(chunk) > size:
                self._chunks.appendleft(chunk[size:])
                chunk = chunk[:size]
            self._queued_bytes -= len(chunk)
            if self._queued_bytes <= _CAPACITY_BYTES - _BATCH_BYTES:
                self._changed.notify_all()
            return chunk

    @property
    def aborted(self) -> bool:
        return self._aborted

    def end(self) -> None:
        """Mark the end of the data; the reader still gets the queued chunks."""
        with self._changed:
            self._ended = True
            self._changed.notify_all()

    def abort(self) -> None:
        """Make pending and later reads raise Cancelled, even if chunks are queued."""
        with self._changed:
            self._aborted = True
            self._changed.notify_all()

    def close(self) -> None:
        """Close the reading side: discard queued chunks and all later writes."""
        with self._changed:
            self._is_reader_closed = True
            self._chunks.clear()
            self._queued_bytes = 0
            self._changed.notify_all()


class _ResumingReader:
    """Reads the bytes of an earlier attempt, then the pipe."""

    def __init__(self, partial_file: BinaryIO, resumed_bytes: int, pipe: _Pipe) -> None:
        self._partial_file = partial_file
        self._remaining_bytes = resumed_bytes
        self._pipe = pipe

    def read(self, size: int, /) -> Bytes:
        """Return up to `size` bytes from the partial file, or from the pipe once that is read.

        Raises Cancelled if the pipe was aborted, and DataLoss if the partial file is too short.
        """
        if not self._remaining_bytes:
            return self._pipe.read(size)
        if self._pipe.aborted:
            raise Cancelled("the transfer was aborted")
        chunk = self._partial_file.read(min(size, self._remaining_bytes))
        if not chunk:
            raise DataLoss("a partial download has lost bytes")
        self._remaining_bytes -= len(chunk)
        return chunk


class LayerIngest:
    """Ingests one layer; the constructor starts the threads. Use from one caller at a time.

    `resume` is the blob's digest and size, to continue a partial download.
    """

    def __init__(
        self,
        content: ContentStore,
        snapshotter: Snapshotter,
        lease: Lease,
        resume: tuple[Digest, int] | None = None,
    ) -> None:
        self._snapshotter = snapshotter
        self._lease = lease
        self._suspended = False
        self._blob_pipe = _Pipe()
        self._extract_pipe = _Pipe()
        self._decompressed = _Pipe()
        self._expected: tuple[Digest | None, int | None] = (None, None)
        self._blob: ContentBlob | None = None
        self._unpacked: ExtractResult | None = None
        self._failure: BaseException | None = None
        self._handed_over = False
        self._writer = content.resume(*resume) if resume else content.writer()
        self.resumed_bytes = self._writer.resumed_bytes
        self._partial_file = self._writer.open_reader()
        try:
            self._stage = snapshotter.create_stage()
        except BaseException:
            self._discard_writer()
            raise
        self._threads = [
            threading.Thread(target=self._run_worker, args=(work, pipe), name=f"layer-{name}")
            for name, work, pipe in (
                ("blob", self._store_blob, self._blob_pipe),
                ("tree", self._extract, self._extract_pipe),
            )
        ]
        for thread in self._threads:
            thread.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.abort()

    def write(self, chunk: Bytes) -> None:
        """Queue the next chunk, blocking while the threads are behind. Raises their failure."""
        self._raise_if_failed()
        self._blob_pipe.write(chunk)
        self._extract_pipe.write(chunk)

    def try_write(self, chunk: Bytes) -> bool:
        """Queue the next chunk unless that would block; return whether it was queued.

        Raises the threads' failure.
        """
        self._raise_if_failed()
        if self._blob_pipe.is_full or self._extract_pipe.is_full:
            return False
        self._blob_pipe.write(chunk)
        self._extract_pipe.write(chunk)
        return True

    def finish(
        self, expected: Digest | None = None, expected_size: int | None = None
    ) -> IngestedLayer:
        """Commit the blob and hand the filled stage to the caller.

        Raises BlobDigestMismatch, BlobSizeMismatch, or the error that made the archive unreadable.
        """
        self._raise_if_failed()
        self._expected = (expected, expected_size)
        self._blob_pipe.end()
        self._extract_pipe.end()
        self._join()
        self._raise_if_failed()
        assert self._blob is not None
        assert self._unpacked is not None
        diff_id = self._unpacked.diff_id or self._blob.digest
        self._handed_over = True
        return IngestedLayer(
            self._blob.digest,
            self._blob.size_bytes,
            diff_id,
            self._unpacked.compression,
            self._stage,
            Usage(self._unpacked.size_bytes, self._unpacked.inodes),
        )

    def abort(self) -> None:
        """Stop and join the threads, and delete the partial results. A no-op after `finish`."""
        self._abort_pipes()
        self._join()
        if not self._handed_over:
            self._snapshotter.drop_stage(self._stage)

    def suspend(self) -> None:
        """Stop and drop the stage, but keep the blob's bytes for a later download."""
        self._suspended = True
        self._blob_pipe.end()
        self._threads[0].join()
        self.discard()

    def discard(self) -> None:
        """Stop and drop the stage, even if `finish` has handed it over."""
        self._handed_over = False
        self.abort()

    def _raise_if_failed(self) -> None:
        """Raise the first failure of the worker threads, if there was one."""
        if self._failure is not None:
            raise self._failure

    def _join(self) -> None:
        for thread in self._threads:
            thread.join()

    def _run_worker(self, work: Callable[[], None], pipe: _Pipe) -> None:
        """Run `work`, record its failure for the caller, and close the pipe that it reads."""
        try:
            work()
        except BaseException as error:  # noqa: BLE001 - raised again by the caller's next call
            self._fail(error)
        finally:
            pipe.close()

    def _fail(self, error: BaseException) -> None:
        """Record the error unless one is recorded already, and abort all pipes."""
        if self._failure is None:
            self._failure = error
        self._abort_pipes()

    def _abort_pipes(self) -> None:
        for pipe in (self._blob_pipe, self._extract_pipe, self._decompressed):
            pipe.abort()

    def _store_blob(self) -> None:
        """Write the incoming bytes to a blob; unless suspended, lease and commit the blob.

        The commit verifies the digest and size that `finish` was given.
        """
        with self._writer as writer:
            writer.hash_resumed(lambda: self._blob_pipe.aborted or self._suspended)
            while chunk := self._blob_pipe.read(CHUNK):
                writer.write(chunk)
                self._snapshotter.early_sync.record_write(len(chunk))
            if self._suspended:
                writer.suspend()
                return
            self._lease.add_content(writer.digest)
            self._blob = writer.commit(*self._expected)

    def _extract(self) -> None:
        """Extract the resumed and the incoming bytes into the stage, and set `_unpacked`."""
        # the blob's thread hashes the same bytes if they aren't compressed
        with self._partial_file:
            source = _ResumingReader(self._partial_file, self.resumed_bytes, self._extract_pipe)
            self._unpacked = extract(
                source, self._stage.path, hash_uncompressed=False, read_ahead=self._read_ahead
            )

    @contextmanager
    def _read_ahead(self, plain: Readable) -> Iterator[Readable]:
        """Yield a reader of `plain` that another thread fills in advance.

        An error in the block or the thread fails the whole ingest. The thread is joined on exit.
        """

        def work() -> None:
            while chunk := plain.read(CHUNK):
                self._decompressed.write(chunk)
                self._snapshotter.early_sync.record_write(len(chunk))
            self._decompressed.end()

        thread = threading.Thread(
            target=self._run_worker, args=(work, self._extract_pipe), name="layer-plain"
        )
        thread.start()
        try:
            yield self._decompressed
        except BaseException as error:
            self._fail(error)  # record the cause before the thread fails with Cancelled
            raise
        finally:
            self._decompressed.close()
            thread.join()

    def _discard_writer(self) -> None:
        """Close the partial file's reader, and delete the blob without committing it."""
        self._partial_file.close()
        with self._writer:
            pass  # exiting without a commit deletes the file
