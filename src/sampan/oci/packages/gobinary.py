"""Reads the module list embedded in a Go binary.

Since Go 1.18, the linker embeds a magic string, two numbers and two strings (the toolchain version
and the modules). `go version -m` reads the same data.
"""

from collections.abc import Iterable, Iterator

from sampan.oci.packages.package import Package

ELF_MAGIC = b"\x7fELF"
_MAGIC = b"\xff Go buildinf:"
_FLAG_INLINE = 2  # the strings are inline, instead of pointers to them
_HEADER_BYTES = 32
_MAX_BUILD_INFO_BYTES = 4 << 20  # both strings together
_SENTINEL_BYTES = 16  # size of the sentinel on each side of the module list


def read_go(blocks: Iterable[bytes], source: str) -> Iterator[Package]:
    """Yield the modules that a Go program, given as blocks of bytes, was built from.

    The first is `stdlib`, with the toolchain's version. Other files yield nothing.
    """
    for build_info in _scan_build_info(blocks):
        version, modules = build_info
        if version.startswith("go1"):
            yield Package("golang", "stdlib", version[2:].split()[0], source=source)
            yield from _read_modules(modules, source)
            return


def _read_modules(text: str, source: str) -> Iterator[Package]:
    """Yield the modules in a Go program's build information, with replacements applied.

    The main module is included. A replaced module is omitted in favor of its replacement.
    """
    rows = [line.split("\t") for line in text.splitlines()]
    for row, next_row in zip(rows, [*rows[1:], [""]], strict=True):
        is_replaced = next_row[0] == "=>"  # by the row that follows
        if row[0] in {"mod", "dep", "=>"} and len(row) > 2 and not is_replaced:
            yield _make_package(row, source)


def _make_package(row: list[str], source: str) -> Package:
    """Build a package from a module row of Go's build information; "(devel)" is no version."""
    version = row[2] if row[2] != "(devel)" else ""
    return Package("golang", row[1], version, source=source)


def _scan_build_info(blocks: Iterable[bytes]) -> Iterator[tuple[str, str]]:
    """Yield (Go version, module list) after each magic; they may span several blocks."""
    buffer = b""
    for block in blocks:
        buffer += block
        offset = buffer.find(_MAGIC)
        while offset >= 0:
            build_info = _parse_build_info(buffer[offset:])
            if build_info is None and len(buffer) - offset < _MAX_BUILD_INFO_BYTES:
                break  # the rest comes with the next block
            if build_info is not None:
                yield build_info
            offset = buffer.find(_MAGIC, offset + 1)
        buffer = buffer[offset:] if offset >= 0 else buffer[-len(_MAGIC) :]


def _parse_build_info(data: bytes) -> tuple[str, str] | None:
    """Parse (Go version, module list); None if truncated, empty strings if not inline."""
    if len(data) < _HEADER_BYTES:
        return None
    if not data[15] & _FLAG_INLINE:
        return "", ""
    version, end = _read_string(data, _HEADER_BYTES)
    modules, end = _read_string(data, end) if end else (b"", 0)
    if not end:
        return None
    return version.decode("utf-8", "replace"), modules[_SENTINEL_BYTES:-_SENTINEL_BYTES].decode(
        "utf-8", "replace"
    )


def _read_string(data: bytes, offset: int) -> tuple[bytes, int]:
    """Read a varint-prefixed string; return it and its end offset, which is 0 if truncated."""
    length = shift = 0
    for position in range(offset, min(offset + 5, len(data))):
        length |= (data[position] & 0x7F) << shift
        shift += 7
        if data[position] < 0x80:
            end = position + 1 + length
            return data[position + 1 : end], end if end <= len(data) else 0
    return b"", 0
