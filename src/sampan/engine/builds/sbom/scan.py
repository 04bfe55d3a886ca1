"""Scans a file system for packages, without executing anything in it.

`python -m` runs this module as a reader subprocess (lib/concurrency/reader_process.py), with the
root directory as its argument.
"""

import sys
from collections.abc import Iterator
from itertools import chain
from pathlib import Path

import msgspec
from msgspec import Struct

from sampan.builder.files.directory import DirectoryTree
from sampan.builder.files.trees import resolve, walk
from sampan.lib.concurrency.reader_process import run_reader, serve_reader
from sampan.lib.concurrency.workers import Workers
from sampan.lib.tar.reader import TarEntry, TarKind
from sampan.oci.packages.files import MAX_FILE_BYTES, find_reader, parse_os_release
from sampan.oci.packages.gobinary import ELF_MAGIC, read_go
from sampan.oci.packages.package import Package

_EXECUTABLE_BITS = 0o111


class ScannedPackages(Struct, frozen=True):
    """The packages of an image, and ID, VERSION_ID and PRETTY_NAME from its os-release."""

    distribution: str
    release: str
    title: str
    packages: tuple[Package, ...]


async def read_packages(tree: DirectoryTree, workers: Workers) -> ScannedPackages:
    """Scan an untrusted file system in a resource-limited subprocess. Raises ReaderFailed."""
    output = await run_reader(__name__, str(tree.root), workers=workers)
    return msgspec.json.decode(output, type=ScannedPackages)


def scan(tree: DirectoryTree) -> ScannedPackages:
    """Return the distribution and all packages of a file system. Blocks."""
    packages = set()
    for entry in walk(tree, ""):
        if entry.kind is TarKind.REGULAR:
            packages |= set(_read_file(tree, entry))
    release = _read_os_release(tree)
    return ScannedPackages(
        release.get("ID", ""),
        release.get("VERSION_ID", ""),
        release.get("PRETTY_NAME", ""),
        tuple(sorted(packages)),
    )


def _read_file(tree: DirectoryTree, entry: TarEntry) -> Iterator[Package]:
    """Yield the packages that a package database, manifest or executable Go binary lists.

    Skips databases and manifests above `MAX_FILE_BYTES`.
    """
    read = find_reader(entry.name)
    if read is not None:
        if entry.size_bytes <= MAX_FILE_BYTES:
            yield from read(b"".join(tree.data(entry)), entry.name)
    elif entry.mode & _EXECUTABLE_BITS:
        blocks = iter(tree.data(entry))
        first = bytes(next(blocks, b""))
        if first.startswith(ELF_MAGIC):
            yield from read_go(chain([first], map(bytes, blocks)), entry.name)


def _read_os_release(tree: DirectoryTree) -> dict[str, str]:
    """Return the fields of the tree's /etc/os-release, or an empty dict."""
    resolved = resolve(tree, "etc/os-release")
    if resolved is None or resolved.entry.kind is not TarKind.REGULAR:
        return {}
    return parse_os_release(b"".join(tree.data(resolved.entry)))


if __name__ == "__main__":
    serve_reader(lambda: scan(DirectoryTree(Path(sys.argv[1]))))
