# ruff: noqa: INP001 - a script
"""Make the unpacked Python and crun use the libraries in the folder that the first argument names.

The second argument is the name of the loader there.

The kernel finds a program's loader by an absolute path only, so this can't be done in advance.
The paths go into a new segment at the program's end, which takes the header of a note (elf(5)).
"""

import os
import struct
import sys
from pathlib import Path
from types import SimpleNamespace

PT_LOAD, PT_DYNAMIC, PT_INTERP, PT_NOTE = 1, 2, 3, 4
DT_NULL, DT_STRTAB, DT_RPATH = 0, 5, 15
PAGE, READABLE = 65536, 4  # the largest page of arm64
HEADER, ENTRY = struct.Struct("<IIQQQQQQ"), struct.Struct("<qQ")
FIELDS = ("kind", "flags", "offset", "address", "physical", "size", "memory", "alignment")


def bind(program: bytearray, libraries: bytes) -> None:
    """Set the program's loader and its search path for libraries."""
    table, count = struct.unpack_from("<32xQ16xH", program)
    headers = [
        SimpleNamespace(place=at, **dict(zip(FIELDS, HEADER.unpack_from(program, at), strict=True)))
        for at in range(table, table + count * HEADER.size, HEADER.size)
    ]
    last = {header.kind: header for header in headers}
    assert last[PT_NOTE].place > last[PT_LOAD].place  # segments must stay in ascending order

    # The loader's path comes first, the libraries' follows.
    loader = libraries + os.fsencode(f"/{sys.argv[2]}\0")
    paths = loader + libraries + b"\0"
    program += bytes(-len(program) % PAGE)
    address = ((last[PT_LOAD].address + last[PT_LOAD].memory) // PAGE + 1) * PAGE
    for old, kind, size in ((PT_NOTE, PT_LOAD, len(paths)), (PT_INTERP, PT_INTERP, len(loader))):
        values = (kind, READABLE, len(program), address, address, size, size, PAGE)
        HEADER.pack_into(program, last[old].place, *values)
    program += paths

    dynamic = last[PT_DYNAMIC]
    entries = list(ENTRY.iter_unpack(program[dynamic.offset : dynamic.offset + dynamic.size]))
    spare = entries[:-1].index((DT_NULL, 0))  # the linker leaves some, and the last one stays
    path = address + len(loader) - dict(entries)[DT_STRTAB]
    ENTRY.pack_into(program, dynamic.offset + spare * ENTRY.size, DT_RPATH, path)


if {":", "$"} & set(sys.argv[1]):
    sys.exit(f"sampan: can't run from {sys.argv[1]}: the loader gives : and $ a meaning")
for name in ("python", "libexec/sampan/crun"):
    file = Path(__file__).parent / name
    content = bytearray(file.read_bytes())
    bind(content, os.fsencode(sys.argv[1]) + b"/lib")
    file.unlink()  # Python is running
    file.write_bytes(content)
    file.chmod(0o755)
