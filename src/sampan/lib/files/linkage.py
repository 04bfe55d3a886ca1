"""Distinguish statically linked executables from those that need a dynamic loader. See elf(5)."""

import struct
from pathlib import Path

_ELF_64 = b"\x7fELF\x02"
_PROGRAM_HEADERS = struct.Struct("=32xQ14xHH")  # e_phoff, e_phentsize and e_phnum
_SEGMENT = struct.Struct("=I4xQ16xQ")  # p_type, p_offset and p_filesz
_PT_INTERP = 3


def is_static(path: Path) -> bool:
    """Return whether a file is a 64-bit ELF program without a dynamic loader. Raises OSError."""
    program = path.read_bytes()
    if not program.startswith(_ELF_64):
        return False
    start, size, count = _PROGRAM_HEADERS.unpack_from(program)
    offsets = range(start, start + size * count, size)
    return all(struct.unpack_from("=I", program, offset) != (_PT_INTERP,) for offset in offsets)


def find_loader(head: bytes) -> str:
    """Return the dynamic loader that the first bytes of a 64-bit ELF program name, or ""."""
    if not head.startswith(_ELF_64) or len(head) < _PROGRAM_HEADERS.size:
        return ""
    start, size, count = _PROGRAM_HEADERS.unpack_from(head)
    end = min(start + size * count, len(head) - _SEGMENT.size)
    for position in range(start, end, size or 1):
        kind, offset, length = _SEGMENT.unpack_from(head, position)
        if kind == _PT_INTERP and offset + length <= len(head):
            return head[offset : offset + length].partition(b"\0")[0].decode(errors="replace")
    return ""
