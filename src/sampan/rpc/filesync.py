"""fsutil's protocol: transfers a file tree over one call, in either direction.

    sender                             receiver
    STAT, STAT, ..., STAT (empty)  ->  all names, sorted; entries count from 0
                                   <-  REQ n      for each file whose content is wanted
    DATA n ..., DATA n (empty)     ->  contents, several at a time
                                   <-  FIN        when all is here
    FIN                            ->

Both sides handle requests in a separate task to avoid a deadlock, because the peer may be waiting
for this side to read. The caller must end the call. File owners are sent, but build context
receivers ignore them.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator
from typing import Protocol

from sampan.errors import InvalidArgument
from sampan.lib.tar.reader import TarEntry, TarKind
from sampan.rpc.calls import GrpcExchange, SessionLost
from sampan.wire.buildkit.protobuf import decode, encode
from sampan.wire.buildkit.session import Packet, PacketType, Stat

OnProgress = Callable[[int], None]  # bytes so far
ChunkReader = Callable[[Iterator[bytes]], Awaitable[bytes]]  # b"" at the end

# The file type bits of Go's os.FileMode.
_MODES = {
    TarKind.REGULAR: 0,
    TarKind.DIRECTORY: 1 << 31,
    TarKind.SYMLINK: 1 << 27,
    TarKind.BLOCK_DEVICE: 1 << 26,
    TarKind.CHARACTER: 1 << 26 | 1 << 21,
    TarKind.FIFO: 1 << 25,
}
_KINDS = {mode: kind for kind, mode in _MODES.items()}
_TYPE_MASK = 1 << 31 | 1 << 27 | 1 << 26 | 1 << 25 | 1 << 24 | 1 << 21 | 1 << 19
_SPECIAL_BITS = ((1 << 23, 0o4000), (1 << 22, 0o2000), (1 << 20, 0o1000))

_BATCH_BYTES = 32 << 10  # a write for each small packet would cost more than the packet

SENDABLE_KINDS = frozenset({*_MODES, TarKind.HARD_LINK})


class SenderFailed(InvalidArgument):
    def __init__(self, reason: str) -> None:
        super().__init__(f"error from sender: {reason}")


class ReceiverSink(Protocol):
    """The destination of the files that a `FileReceiver` gets."""

    def reuse_cached(self, message: bytes, /) -> bool:
        """Return whether the entry in this raw STAT message is cached, with its content.

        Called for every message, in order. For an entry that isn't cached, `announce` is called
        next.
        """
        ...

    def announce(self, entry: TarEntry, message: bytes, /) -> int | None:
        """Record an entry; return its number if its content is wanted."""
        ...

    def write(self, index: int, chunk: bytes, /) -> object: ...
    def finish_file(self, index: int) -> None: ...


class FileSender:
    """Sends a file tree. `iter_content` yields a file's chunks; `read_chunk` awaits one."""

    def __init__(
        self,
        exchange: GrpcExchange,
        entries: Iterable[TarEntry],
        iter_content: Callable[[TarEntry], Iterator[bytes]],
        read_chunk: ChunkReader,
    ) -> None:
        self._exchange = exchange
        self._entries = entries
        self._iter_content = iter_content
        self._read_chunk = read_chunk
        self._sent: list[TarEntry] = []
        self._batch: list[bytes] = []
        self._batch_bytes = 0
        self._requests: asyncio.Queue[int | None] = asyncio.Queue()

    async def run(self) -> None:
        """Announce all entries and send the requested contents.

        Raises SenderFailed with the receiver's reason, SessionLost and CallFailed.
        """
        reader = asyncio.ensure_future(self._read_requests())
        try:
            for entry in self._entries:
                self._sent.append(entry)
                await self._send(Packet(PacketType.STAT, make_stat(entry)))
            await self._send(Packet(PacketType.STAT), may_buffer=False)
            while (index := await self._requests.get()) is not None:
                await self._send_content(index)
            await reader
            await self._send(Packet(PacketType.FIN), may_buffer=False)
        finally:
            reader.cancel()
            await asyncio.wait([reader])
            if not reader.cancelled():
                # Retrieve the exception, so that asyncio doesn't log it.
                reader.exception()

    async def _read_requests(self) -> None:
        """Queue the receiver's requests until its FIN; always queue None at the end.

        Raises SenderFailed for an ERR packet or an unknown file, and SessionLost if the call ends
        first.
        """
        try:
            while (message := await self._exchange.receive()) is not None:
                packet = decode(Packet, message)
                if packet.type == PacketType.FIN:
                    return
                if packet.type == PacketType.ERR:
                    raise SenderFailed(packet.data.decode("utf-8", "replace"))
                if not 0 <= packet.ID < len(self._sent):
                    raise SenderFailed(f"there is no file {packet.ID}")
                self._requests.put_nowait(packet.ID)
            raise SessionLost
        finally:
            self._requests.put_nowait(None)

    async def _send_content(self, index: int) -> None:
        """Send a file's content, followed by an empty DATA packet that marks its end."""
        chunks = self._iter_content(self._sent[index])
        while chunk := await self._read_chunk(chunks):
            await self._send(Packet(PacketType.DATA, ID=index, data=chunk))
        await self._send(Packet(PacketType.DATA, ID=index), may_buffer=not self._requests.empty())

    async def _send(self, packet: Packet, *, may_buffer: bool = True) -> None:
        """Send a packet, or with `may_buffer`, batch it with those that follow."""
        self._batch.append(message := encode(packet))
        self._batch_bytes += len(message)
        if not may_buffer or self._batch_bytes >= _BATCH_BYTES:
            batch, self._batch, self._batch_bytes = self._batch, [], 0
            await self._exchange.send(*batch)


class FileReceiver:
    def __init__(self, exchange: GrpcExchange, sink: ReceiverSink, on_progress: OnProgress) -> None:
        self._exchange = exchange
        self._sink = sink
        self._on_progress = on_progress
        self._outgoing: asyncio.Queue[Packet | None] = asyncio.Queue()
        self._pending_files = 0
        self._is_listing_complete = False
        self._size_bytes = 0

    async def run(self) -> None:
        """Receive a tree into the sink. Raises SenderFailed, SessionLost and CallFailed."""
        sender = asyncio.ensure_future(self._send_queued())
        try:
            await self._receive()
            await sender
        finally:
            sender.cancel()
            await asyncio.wait([sender])

    async def _send_queued(self) -> None:
        """Send the queued packets in batches, until None is queued."""
        while True:
            packets = [await self._outgoing.get()]
            packets += [self._outgoing.get_nowait() for _ in range(self._outgoing.qsize())]
            await self._exchange.send(*(encode(packet) for packet in packets if packet is not None))
            if None in packets:
                return

    async def _receive(self) -> None:
        """Process the peer's packets until the transfer ends; raise SessionLost if it breaks.

        Reports the total bytes received after each packet that the sink does not have cached.
        """
        while (message := await self._exchange.receive()) is not None:
            self._size_bytes += len(message)
            if self._sink.reuse_cached(message):
                continue
            finished = self._handle_packet(decode(Packet, message), message)
            self._on_progress(self._size_bytes)
            if finished:
                return
        raise SessionLost

    def _handle_packet(self, packet: Packet, message: bytes) -> bool:
        """Handle one packet; return whether it was the sender's FIN.

        Queues our FIN once the listing and all requested files are complete. Raises SenderFailed
        for an ERR packet.
        """
        match packet.type:
            case PacketType.STAT:
                self._handle_stat(packet.stat, message)
            case PacketType.DATA:
                if packet.data:
                    self._sink.write(packet.ID, packet.data)
                else:
                    self._sink.finish_file(packet.ID)
                    self._pending_files -= 1
            case PacketType.ERR:
                raise SenderFailed(packet.data.decode("utf-8", "replace"))
            case PacketType.FIN:
                self._outgoing.put_nowait(None)
                return True
        if self._is_listing_complete and self._pending_files == 0:
            self._is_listing_complete = False
            self._outgoing.put_nowait(Packet(PacketType.FIN))
        return False

    def _handle_stat(self, stat: Stat | None, message: bytes) -> None:
        """Pass a file's stat to the sink and request its content if wanted; None ends the list."""
        if stat is None:
            self._is_listing_complete = True
            return
        index = self._sink.announce(convert_stat(stat), message)
        if index is not None:
            self._pending_files += 1
            self._outgoing.put_nowait(Packet(PacketType.REQ, ID=index))


def convert_stat(stat: Stat) -> TarEntry:
    """Convert fsutil's description of a file to a tar entry.

    A regular file with a link name is a hard link, and a socket is UNKNOWN. Only regular files keep
    their size, and only they and directories their xattrs.
    """
    kind = _KINDS.get(stat.mode & _TYPE_MASK, TarKind.UNKNOWN)
    if kind is TarKind.REGULAR and stat.linkname:
        kind = TarKind.HARD_LINK
    mode = stat.mode & 0o777
    for go_bit, unix_bit in _SPECIAL_BITS:
        if stat.mode & go_bit:
            mode |= unix_bit
    return TarEntry(
        name=stat.path,
        kind=kind,
        mode=mode,
        uid=stat.uid,
        gid=stat.gid,
        size_bytes=stat.size if kind is TarKind.REGULAR else 0,
        mtime_ns=stat.modTime,
        link=stat.linkname,
        device=(stat.devmajor, stat.devminor),
        xattrs=stat.xattrs if kind in {TarKind.REGULAR, TarKind.DIRECTORY} else {},
    )


def make_stat(entry: TarEntry) -> Stat:
    """Convert a tar entry to fsutil's form; a hard link is a regular file with a link name."""
    mode = entry.mode & 0o777 | _MODES.get(entry.kind, 0)
    for go_bit, unix_bit in _SPECIAL_BITS:
        if entry.mode & unix_bit:
            mode |= go_bit
    return Stat(
        path=entry.name,
        mode=mode,
        uid=entry.uid,
        gid=entry.gid,
        size=entry.size_bytes,
        modTime=entry.mtime_ns,
        linkname=entry.link,
        devmajor=entry.device[0],
        devminor=entry.device[1],
        xattrs=entry.xattrs,
    )
