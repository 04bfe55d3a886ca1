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
from sampan.oci.packages.files import MAX_FILE_BYTES, find_reader, parse_os_release
from sampan.oci.packages.gobinary import ELF_MAGIC, read_go
from sampan.oci.packages.package import Package
from sampan.store.trees.decompress import open_decompressed

MAX_PACKAGES = 20_000
MAX_UNPACKED_BYTES = 100 << 30  # unpacked, of all layers
LENGTH_PREFIX_BYTES = 8
_OS_RELEASE_FILES = ("etc/os-release", "usr/lib/os-release")
_WHITEOUT_PREFIX = ".wh."
_OPAQUE_WHITEOUT = ".wh..wh..opq"
_EXECUTABLE_BITS = 0o111


class ScanLimitExceeded(DataLoss):
    """An image exceeds a limit of the scan."""


class ImageContents(Struct):
    release: dict[str, str] = field(default_factory=dict)
    packages: set[Package] = field(default_factory=set)

    def add(self, packages: Iterable[Package]) -> None:
        """Add the packages. Raises ScanLimitExceeded above MAX_PACKAGES."""
        for package in packages:
            self.packages.add(package)
            if len(self.packages) > MAX_PACKAGES:
                raise ScanLimitExceeded(f"it has more than {MAX_PACKAGES} packages")


class _ShadowedPaths(Struct):
    """The paths that the layers read so far replace or hide in earlier ones."""

    names: set[str] = field(default_factory=set)
    opaque_directories: set[str] = field(default_factory=set)  # they hide earlier content

    def is_shadowed(self, name: str) -> bool:
        """Return whether a later layer replaces or hides the path or one of its parents."""
        if name in self.names:
            return True
        parents = PurePosixPath(name).parents
        return any(
            str(parent) in self.names or str(parent) in self.opaque_directories
            for parent in parents
        )


def read_layers(layers: Iterable[AbstractContextManager[Readable]]) -> ImageContents:
    """Return the release and packages of `layers`, given last layer first. Raises DataLoss."""
    contents = ImageContents()
    shadowed = _ShadowedPaths()
    unpacked = _LimitedReader()
    for layer in layers:
        with layer as source:
            unpacked.source = open_decompressed(source)[1]
            _read_layer(TarReader(unpacked), contents, shadowed)
    return contents


class _LimitedReader:
    """A reader of the current layer (`source`) that limits the total of all layers."""

    source: Readable

    def __init__(self) -> None:
        self._remaining = MAX_UNPACKED_BYTES

    def read(self, size: int, /) -> Bytes:
        """Read up to `size` bytes; raise ScanLimitExceeded once the total passes the limit."""
        chunk = self.source.read(size)
        self._remaining -= len(chunk)
        if self._remaining < 0:
            raise ScanLimitExceeded(f"it has more than {MAX_UNPACKED_BYTES >> 30} GB")
        return chunk


def _read_layer(reader: TarReader, contents: ImageContents, shadowed: _ShadowedPaths) -> None:
    """Add the packages in the layer's visible regular files to `contents`.

    Afterwards extends `shadowed` with the layer's whiteouts, opaque directories, symlinks and the
    files that were read.
    """
    layer_paths = _ShadowedPaths()
    for entry in reader:
        name = entry.name.removeprefix("./").strip("/")
        directory, _, basename = name.rpartition("/")
        if basename == _OPAQUE_WHITEOUT:
            layer_paths.opaque_directories.add(directory or ".")
        elif basename.startswith(_WHITEOUT_PREFIX):
            layer_paths.names.add(f"{directory}/{basename[len(_WHITEOUT_PREFIX) :]}".lstrip("/"))
        elif entry.kind is TarKind.SYMLINK:
            layer_paths.names.add(name)
        elif (
            entry.kind is TarKind.REGULAR
            and _is_relevant(name, entry)
            and not shadowed.is_shadowed(name)
        ):
            layer_paths.names.add(name)
            _read_file(reader, entry, name, contents)
    shadowed.names |= layer_paths.names
    shadowed.opaque_directories |= layer_paths.opaque_directories


def _is_relevant(name: str, entry: TarEntry) -> bool:
    """Return whether the file is an OS release file, a package list or an executable."""
    return (
        name in _OS_RELEASE_FILES
        or bool(entry.mode & _EXECUTABLE_BITS)
        or find_reader(name) is not None
    )


def _read_file(reader: TarReader, entry: TarEntry, name: str, contents: ImageContents) -> None:
    """Add the file's OS release, listed packages or Go modules to `contents`.

    The first OS release found wins. A package list over MAX_FILE_BYTES and a non-ELF executable are
    skipped.
    """
    if name in _OS_RELEASE_FILES:
        contents.release = contents.release or parse_os_release(reader.read_all(MAX_FILE_BYTES))
    elif (read := find_reader(name)) is not None:
        if entry.size_bytes <= MAX_FILE_BYTES:
            contents.add(read(reader.read_all(MAX_FILE_BYTES), name))
    else:
        first = bytes(reader.read())
        if first.startswith(ELF_MAGIC):
            contents.add(read_go(chain([first], _read_rest(reader)), name))


def _read_rest(reader: TarReader) -> Iterator[bytes]:
    while chunk := reader.read():
        yield bytes(chunk)


class _LayerReader:
    """One layer on standard input; `drain` skips the unread remainder."""

    def __init__(self, source: BinaryIO, size: int) -> None:
        self._source = source
        self._remaining = size

    def read(self, size: int, /) -> bytes:
        """Read up to `size` bytes of the layer; raise DataLoss if the input ends early."""
        chunk = self._source.read(min(size, self._remaining))
        self._remaining -= len(chunk)
        if not chunk and self._remaining:
            raise DataLoss("a layer is truncated")
        return chunk

    def drain(self) -> None:
        """Read and discard the rest of the layer."""
        while self.read(CHUNK):
            pass


def _receive_layers(source: BinaryIO) -> Iterator[AbstractContextManager[Readable]]:
    """Yield a reader for each length-prefixed layer in the stream, skipping what is left unread."""
    while prefix := source.read(LENGTH_PREFIX_BYTES):
        layer = _LayerReader(source, int.from_bytes(prefix, "big"))
        yield nullcontext(layer)
        layer.drain()


if __name__ == "__main__":
    serve_reader(lambda: read_layers(_receive_layers(sys.stdin.buffer)))
