"""Reads the module list embedded in a Go binary.

Since Go 1.18, the linker embeds a magic string, two numbers and two strings (the toolchain version
and the modules). `go version -m` reads the same data.
"""

from collections.abc import Iterable, Iterator

from sampan.oci.packages.package import Package

ELF = b"\x7fELF"
_MAGIC = b"\xff Go buildinf:"
_INLINE = 2  # the strings are inline, instead of pointers to them
_HEAD = 32
_MOST = 4 << 20  # both strings together
_FRAME = 16  # size of the sentinel on each side of the module list


def read_go(blocks: Iterable[bytes], source: str) -> Iterator[Package]:
    """Yield the modules that a Go program, given as blocks of bytes, was built from."""
    for texts in _find_texts(blocks):
        version, modules = texts
        if version.startswith("go1"):
            yield Package("golang", "stdlib", version[2:].split()[0], source=source)
            yield from _read_modules(modules, source)
            return


def _read_modules(text: str, source: str) -> Iterator[Package]:
    """Yield the modules in a Go program's build information, with replacements applied."""
    rows = [line.split("\t") for line in text.splitlines()]
    for row, after in zip(rows, [*rows[1:], [""]], strict=True):
        is_replaced = after[0] == "=>"  # by the row that follows
        if row[0] in {"mod", "dep", "=>"} and len(row) > 2 and not is_replaced:
            yield _make(row, source)


def _make(row: list[str], source: str) -> Package:
    """Build a package from one module row of a Go program's build information."""
    version = row[2] if row[2] != "(devel)" else ""
    return Package("golang", row[1], version, source=source)


def _find_texts(blocks: Iterable[bytes]) -> Iterator[tuple[str, str]]:
    """Yield (Go version, module list) after each magic; they may span several blocks."""
    kept = b""
    for block in blocks:
        kept += block
        at = kept.find(_MAGIC)
        while at >= 0:
            texts = _read_texts(kept[at:])
            if texts is None and len(kept) - at < _MOST:
                break  # the rest comes with the next block
            if texts is not None:
                yield texts
            at = kept.find(_MAGIC, at + 1)
        kept = kept[at:] if at >= 0 else kept[-len(_MAGIC) :]


def _read_texts(data: bytes) -> tuple[str, str] | None:
    """Parse (Go version, module list); None if truncated, empty strings if not inline."""
    if len(data) < _HEAD:
        return None
    if not data[15] & _INLINE:
        return "", ""
    version, end = _read_text(data, _HEAD)
    modules, end = _read_text(data, end) if end else (b"", 0)
    if not end:
        return None
    return version.decode("utf-8", "replace"), modules[_FRAME:-_FRAME].decode("utf-8", "replace")


def _read_text(data: bytes, at: int) -> tuple[bytes, int]:
    """Read a varint-prefixed string; return it and its end offset, which is 0 if truncated."""
    length = shift = 0
    for at_next in range(at, min(at + 5, len(data))):
        length |= (data[at_next] & 0x7F) << shift
        shift += 7
        if data[at_next] < 0x80:
            end = at_next + 1 + length
            return data[at_next + 1 : end], end if end <= len(data) else 0
    return b"", 0
