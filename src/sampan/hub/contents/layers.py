"""Read the packages of an image from its stored layers.

Layers are read from the last to the first, so files that a later layer replaces or hides
(whiteouts, links) are skipped. Only files that can describe packages are opened.

`python -m` of this module is the reader's process (lib/concurrency/reader_process.py). Its standard
input has the layers, each as a size of eight bytes and that many bytes.
"""

import sys
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, nullcontext
from itertools import chain
from pathlib import PurePosixPath
from typing import BinaryIO

from msgspec import Struct, field

from sampan.errors import DataLoss
from sampan.lib.concurrency.reader_process import serve_reader
from sampan.lib.tar.reader import CHUNK, Bytes, Readable, TarEntry, TarKind, TarReader
from sampan.oci.packages.files import LIMIT_BYTES, find_reader, read_release
from sampan.oci.packages.gobinary import ELF, read_go
from sampan.oci.packages.package import Package
from sampan.store.trees.decompress import open_decompressed

MOST_PACKAGES = 20_000
MOST_BYTES = 100 << 30  # unpacked, of all layers
SIZE_BYTES = 8
_RELEASES = ("etc/os-release", "usr/lib/os-release")
_WHITEOUT = ".wh."
_OPAQUE = ".wh..wh..opq"
_EXECUTABLE = 0o111


class ScanLimitExceeded(DataLoss):
    """An image exceeds a limit of the scan."""


class Contents(Struct):
    release: dict[str, str] = field(default_factory=dict)
    packages: set[Package] = field(default_factory=set)

    def add(self, packages: Iterable[Package]) -> None:
        """Add the packages. Raises ScanLimitExceeded above MOST_PACKAGES."""
        for package in packages:
            self.packages.add(package)
            if len(self.packages) > MOST_PACKAGES:
                raise ScanLimitExceeded(f"it has more than {MOST_PACKAGES} packages")


class _Shadow(Struct):
    """The paths that the layers read so far replace or hide in earlier ones."""

    names: set[str] = field(default_factory=set)
    below: set[str] = field(default_factory=set)  # opaque directories, hiding earlier content

    def covers(self, name: str) -> bool:
        """Return whether a later layer replaces or hides the path or one of its parents."""
        if name in self.names:
            return True
        parents = PurePosixPath(name).parents
        return any(str(parent) in self.names or str(parent) in self.below for parent in parents)


def read_layers(layers: Iterable[AbstractContextManager[Readable]]) -> Contents:
    """Return the release and packages of `layers`, given last layer first. Raises DataLoss."""
    contents = Contents()
    shadow = _Shadow()
    unpacked = _Unpacked()
    for layer in layers:
        with layer as source:
            unpacked.source = open_decompressed(source)[1]
            _read_layer(TarReader(unpacked), contents, shadow)
    return contents


class _Unpacked:
    """A reader of the current layer (`source`) that limits the total of all layers."""

    source: Readable

    def __init__(self) -> None:
        self._left = MOST_BYTES

    def read(self, size: int, /) -> Bytes:
        """Read up to `size` bytes; raise ScanLimitExceeded once the total passes the limit."""
        piece = self.source.read(size)
        self._left -= len(piece)
        if self._left < 0:
            raise ScanLimitExceeded(f"it has more than {MOST_BYTES >> 30} GB")
        return piece


def _read_layer(reader: TarReader, contents: Contents, shadow: _Shadow) -> None:
    """Add the packages in the layer's visible files to `contents`, and extend `shadow`."""
    own = _Shadow()
    for entry in reader:
        name = entry.name.removeprefix("./").strip("/")
        folder, _, last = name.rpartition("/")
        if last == _OPAQUE:
            own.below.add(folder or ".")
        elif last.startswith(_WHITEOUT):
            own.names.add(f"{folder}/{last[len(_WHITEOUT) :]}".lstrip("/"))
        elif entry.kind is TarKind.SYMLINK:
            own.names.add(name)
        elif (
            entry.kind is TarKind.REGULAR
            and _is_of_interest(name, entry)
            and not shadow.covers(name)
        ):
            own.names.add(name)
            _read_file(reader, entry, name, contents)
    shadow.names |= own.names
    shadow.below |= own.below


def _is_of_interest(name: str, entry: TarEntry) -> bool:
    """Return whether the file is an OS release file, a package list or an executable."""
    return name in _RELEASES or bool(entry.mode & _EXECUTABLE) or find_reader(name) is not None


def _read_file(reader: TarReader, entry: TarEntry, name: str, contents: Contents) -> None:
    """Add the file's OS release, listed packages or Go modules to `contents`."""
    if name in _RELEASES:
        contents.release = contents.release or read_release(reader.read_all(LIMIT_BYTES))
    elif (read := find_reader(name)) is not None:
        if entry.size_bytes <= LIMIT_BYTES:
            contents.add(read(reader.read_all(LIMIT_BYTES), name))
    else:
        first = bytes(reader.read())
        if first.startswith(ELF):
            contents.add(read_go(chain([first], _read_rest(reader)), name))


def _read_rest(reader: TarReader) -> Iterator[bytes]:
    while piece := reader.read():
        yield bytes(piece)


class _Sent:
    """One layer on standard input; `drain` skips the unread remainder."""

    def __init__(self, source: BinaryIO, size: int) -> None:
        self._source = source
        self._left = size

    def read(self, size: int, /) -> bytes:
        """Read up to `size` bytes of the layer; raise DataLoss if the input ends early."""
        piece = self._source.read(min(size, self._left))
        self._left -= len(piece)
        if not piece and self._left:
            raise DataLoss("a layer is truncated")
        return piece

    def finish(self) -> None:
        """Read and discard the rest of the layer."""
        while self.read(CHUNK):
            pass


def _receive_layers(source: BinaryIO) -> Iterator[AbstractContextManager[Readable]]:
    """Yield a reader for each length-prefixed layer in the stream."""
    while head := source.read(SIZE_BYTES):
        layer = _Sent(source, int.from_bytes(head, "big"))
        yield nullcontext(layer)
        layer.finish()


if __name__ == "__main__":
    serve_reader(lambda: read_layers(_receive_layers(sys.stdin.buffer)))
