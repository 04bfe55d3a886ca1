"""Sends a result to the build's client: its files one by one, or one archive.

`send_files` implements the fsutil protocol (rpc/filesync.py). `send_bytes` sends a byte stream,
such as the output of `write_tar`. The exporter's index in the request selects the destination on
the client.
"""

from collections.abc import AsyncIterator, Hashable, Iterator

import msgspec

from sampan.builder.files.trees import ChunkStreamReader, FileTree, walk
from sampan.errors import Unsupported
from sampan.lib.concurrency.thread_streams import BlockingSink
from sampan.lib.concurrency.workers import Workers
from sampan.lib.tar.reader import TarEntry, TarKind
from sampan.lib.tar.writer import TarWriter
from sampan.lib.units import NANOS
from sampan.rpc.calls import GrpcCaller
from sampan.rpc.filesync import SENDABLE_KINDS, FileSender
from sampan.wire.buildkit.common import BytesMessage
from sampan.wire.buildkit.protobuf import encode
from sampan.wire.buildkit.session import EXPORTER_HEADER, FILES_OUT, MULTI_PLATFORM_HEADER

CHUNK_BYTES = 1 << 20  # clients refuse messages of more than 4 MiB


class OutputNotAccepted(Unsupported):
    def __init__(self) -> None:
        super().__init__("the client's session doesn't accept files")


async def send_bytes(caller: GrpcCaller, exporter_index: int, chunks: AsyncIterator[bytes]) -> None:
    """Stream bytes to the client's exporter. Raises OutputNotAccepted, CallFailed, SessionLost."""
    if not caller.supports(FILES_OUT):
        raise OutputNotAccepted
    async with caller.call(FILES_OUT, [(EXPORTER_HEADER, str(exporter_index))]) as exchange:
        async for chunk in chunks:
            for start in range(0, len(chunk), CHUNK_BYTES):
                await exchange.send(encode(BytesMessage(chunk[start : start + CHUNK_BYTES])))
        await exchange.finish()
        while await exchange.receive() is not None:
            pass


async def send_files(
    caller: GrpcCaller,
    exporter_index: int,
    tree: FileTree,
    workers: Workers,
    *,
    max_mtime_ns: int | None = None,
    delete_others: bool = False,
) -> None:
    """Send a tree to the client's exporter, clamping mtimes to `max_mtime_ns`.

    With `delete_others`, the client may delete other files in the destination. Raises
    OutputNotAccepted, CallFailed, SessionLost or SenderFailed.
    """
    if not caller.supports(FILES_OUT):
        raise OutputNotAccepted

    async def read_chunk(chunks: Iterator[bytes]) -> bytes:
        return await workers.run(next, chunks, b"")

    def open_content(entry: TarEntry) -> Iterator[bytes]:
        return map(bytes, tree.data(entry))

    entries = await workers.run(_list_entries, tree, max_mtime_ns)
    headers = [
        (EXPORTER_HEADER, str(exporter_index)),
        *([(MULTI_PLATFORM_HEADER, "1")] if delete_others else []),
    ]
    async with caller.call(FILES_OUT, headers) as exchange:
        await FileSender(exchange, entries, open_content, read_chunk).run()
        await exchange.finish()
        while await exchange.receive() is not None:
            pass


def write_tar(tree: FileTree, max_mtime_ns: int | None, out: BlockingSink) -> None:
    """Write a tree as a tar; equal trees give equal bytes.

    Blocks. Mtimes are clamped to `max_mtime_ns` and truncated to seconds.
    """
    writer = TarWriter(out)
    for entry in _list_entries(tree, max_mtime_ns):
        truncated_ns = entry.mtime_ns // NANOS * NANOS
        data = ChunkStreamReader(tree.data(entry)) if entry.kind is TarKind.REGULAR else None
        writer.add(msgspec.structs.replace(entry, mtime_ns=truncated_ns), data)
    writer.finish()


def _list_entries(tree: FileTree, max_mtime_ns: int | None) -> list[TarEntry]:
    """Return the entries of sendable kinds, with mtimes clamped to `max_mtime_ns`.

    Further names of a file become hard links.
    """
    entries = []
    first_names: dict[Hashable, str] = {}
    for entry in walk(tree, ""):
        if entry.kind not in SENDABLE_KINDS:
            continue
        inode = tree.inode(entry) if entry.kind is TarKind.REGULAR else None
        first = entry.name if inode is None else first_names.setdefault(inode, entry.name)
        changes: dict[str, object] = {}
        if first != entry.name:
            changes = {"kind": TarKind.HARD_LINK, "link": first}
        if max_mtime_ns is not None:
            changes["mtime_ns"] = min(entry.mtime_ns, max_mtime_ns)
        entries.append(msgspec.structs.replace(entry, **changes) if changes else entry)
    return entries
