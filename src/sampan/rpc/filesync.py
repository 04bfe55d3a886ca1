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
NextPiece = Callable[[Iterator[bytes]], Awaitable[bytes]]  # b"" at the end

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
_KIND_BITS = 1 << 31 | 1 << 27 | 1 << 26 | 1 << 25 | 1 << 24 | 1 << 21 | 1 << 19
_SPECIAL_BITS = ((1 << 23, 0o4000), (1 << 22, 0o2000), (1 << 20, 0o1000))

_GATHERED_BYTES = 32 << 10  # a write for each small packet would cost more than the packet

SENDABLE = frozenset({*_MODES, TarKind.HARD_LINK})


class SenderFailed(InvalidArgument):
    def __init__(self, reason: str) -> None:
        super().__init__(f"error from sender: {reason}")


class ReceiverSink(Protocol):
    """The destination of the files that a `FileReceiver` gets."""

    def reuse_cached(self, said: bytes, /) -> bool:
        """Return whether the entry in this raw STAT message is cached, with its content.

        Called for every message, in order. For an entry that isn't cached, `announce` is called
        next.
        """
        ...

    def announce(self, entry: TarEntry, said: bytes, /) -> int | None:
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
        content: Callable[[TarEntry], Iterator[bytes]],
        piece: NextPiece,
    ) -> None:
        self._exchange = exchange
        self._entries = entries
        self._content = content
        self._piece = piece
        self._sent: list[TarEntry] = []
        self._gathered: list[bytes] = []
        self._gathered_bytes = 0
        self._wanted: asyncio.Queue[int | None] = asyncio.Queue()

    async def run(self) -> None:
        """Announce all entries and send the requested contents.

        Raises SenderFailed with the receiver's reason, SessionLost and CallFailed.
        """
        reading = asyncio.ensure_future(self._read())
        try:
            for entry in self._entries:
                self._sent.append(entry)
                await self._send(Packet(PacketType.STAT, make_stat(entry)))
            await self._send(Packet(PacketType.STAT), may_wait=False)
            while (index := await self._wanted.get()) is not None:
                await self._send_content(index)
            await reading
            await self._send(Packet(PacketType.FIN), may_wait=False)
        finally:
            reading.cancel()
            await asyncio.wait([reading])
            if not reading.cancelled():
                # Retrieve the exception, so that asyncio doesn't log it.
                reading.exception()

    async def _read(self) -> None:
        """Queue the receiver's requests until it reports that it has everything."""
        try:
            while (message := await self._exchange.receive()) is not None:
                packet = decode(Packet, message)
                if packet.type == PacketType.FIN:
                    return
                if packet.type == PacketType.ERR:
                    raise SenderFailed(packet.data.decode("utf-8", "replace"))
                if not 0 <= packet.ID < len(self._sent):
                    raise SenderFailed(f"there is no file {packet.ID}")
                self._wanted.put_nowait(packet.ID)
            raise SessionLost
        finally:
            self._wanted.put_nowait(None)

    async def _send_content(self, index: int) -> None:
        """Send a file's content, followed by an empty DATA packet that marks its end."""
        pieces = self._content(self._sent[index])
        while piece := await self._piece(pieces):
            await self._send(Packet(PacketType.DATA, ID=index, data=piece))
        await self._send(Packet(PacketType.DATA, ID=index), may_wait=not self._wanted.empty())

    async def _send(self, packet: Packet, *, may_wait: bool = True) -> None:
        """Send a packet, or with `may_buffer`, batch it with those that follow."""
        self._gathered.append(message := encode(packet))
        self._gathered_bytes += len(message)
        if not may_wait or self._gathered_bytes >= _GATHERED_BYTES:
            gathered, self._gathered, self._gathered_bytes = self._gathered, [], 0
            await self._exchange.send(*gathered)


class FileReceiver:
    def __init__(self, exchange: GrpcExchange, sink: ReceiverSink, on_progress: OnProgress) -> None:
        self._exchange = exchange
        self._sink = sink
        self._on_progress = on_progress
        self._outgoing: asyncio.Queue[Packet | None] = asyncio.Queue()
        self._wanted = 0
        self._announced = False
        self._size_bytes = 0

    async def run(self) -> None:
        """Receive a tree into the sink. Raises SenderFailed, SessionLost and CallFailed."""
        sending = asyncio.ensure_future(self._send())
        try:
            await self._receive()
            await sending
        finally:
            sending.cancel()
            await asyncio.wait([sending])

    async def _send(self) -> None:
        """Send the queued packets in batches, until None is queued."""
        while True:
            packets = [await self._outgoing.get()]
            packets += [self._outgoing.get_nowait() for _ in range(self._outgoing.qsize())]
            await self._exchange.send(*(encode(packet) for packet in packets if packet is not None))
            if None in packets:
                return

    async def _receive(self) -> None:
        """Process the peer's packets until the transfer ends; raise SessionLost if it breaks."""
        while (message := await self._exchange.receive()) is not None:
            self._size_bytes += len(message)
            if self._sink.reuse_cached(message):
                continue
            finished = self._take(decode(Packet, message), message)
            self._on_progress(self._size_bytes)
            if finished:
                return
        raise SessionLost

    def _take(self, packet: Packet, message: bytes) -> bool:
        """Handle one packet; return whether it was the last."""
        match packet.type:
            case PacketType.STAT:
                self._announce(packet.stat, message)
            case PacketType.DATA:
                if packet.data:
                    self._sink.write(packet.ID, packet.data)
                else:
                    self._sink.finish_file(packet.ID)
                    self._wanted -= 1
            case PacketType.ERR:
                raise SenderFailed(packet.data.decode("utf-8", "replace"))
            case PacketType.FIN:
                self._outgoing.put_nowait(None)
                return True
        if self._announced and self._wanted == 0:
            self._announced = False
            self._outgoing.put_nowait(Packet(PacketType.FIN))
        return False

    def _announce(self, stat: Stat | None, said: bytes) -> None:
        """Pass a file's stat to the sink and request its content if wanted; None ends the list."""
        if stat is None:
            self._announced = True
            return
        index = self._sink.announce(convert_stat(stat), said)
        if index is not None:
            self._wanted += 1
            self._outgoing.put_nowait(Packet(PacketType.REQ, ID=index))


def convert_stat(stat: Stat) -> TarEntry:
    """Convert fsutil's description of a file to a tar entry."""
    kind = _KINDS.get(stat.mode & _KIND_BITS, TarKind.UNKNOWN)
    if kind is TarKind.REGULAR and stat.linkname:
        kind = TarKind.HARD_LINK
    mode = stat.mode & 0o777
    for bit, meaning in _SPECIAL_BITS:
        if stat.mode & bit:
            mode |= meaning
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
    for bit, meaning in _SPECIAL_BITS:
        if entry.mode & meaning:
            mode |= bit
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
