"""Find a process that has one of the given files open or mapped. All functions block.

Files are identified by device and inode, since paths differ between mount namespaces. /proc reports
a descriptor's inode without querying the file system, so a dead file server causes no hang.
"""

import os
import re
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

_INODE_PATTERN = re.compile(r"^ino:\s*(\d+)", re.MULTILINE)  # since Linux 5.14
_FLAGS_PATTERN = re.compile(r"^flags:\s*(\d+)", re.MULTILINE)
# The process has exited or closed the file, or belongs to another user (rootless engine).
_INACCESSIBLE_ERRORS = (FileNotFoundError, ProcessLookupError, PermissionError)


def find_holder(files: Collection[tuple[int, int]], *, writers_only: bool) -> str:
    """Return "NAME (pid N)" of another process that holds a (device, inode) of `files`, or "".

    Open descriptors and memory mappings count; with `writers_only`, only writable ones. Skips
    processes that can't be inspected.
    """
    inodes = {inode for _, inode in files}
    for process in Path("/proc").glob("[0-9]*"):
        if int(process.name) == os.getpid():
            continue
        with suppress(*_INACCESSIBLE_ERRORS):
            for link, may_write in (*_list_open(process, inodes), *_list_mapped(process, inodes)):
                if (may_write or not writers_only) and _read_file_id(link) in files:
                    name = (process / "comm").read_text(errors="replace").strip()
                    return f"{name} (pid {process.name})"
    return ""


def _read_file_id(link: Path) -> tuple[int, int] | None:
    """Return the (device, inode) behind a /proc link; None if it is gone or inaccessible."""
    with suppress(*_INACCESSIBLE_ERRORS):
        file_stat = link.stat()
        return file_stat.st_dev, file_stat.st_ino
    return None


def _list_open(process: Path, inodes: Collection[int]) -> Iterator[tuple[Path, bool]]:
    """Yield (/proc path, is writable) for each descriptor that may have one of the inodes."""
    for entry in (process / "fdinfo").iterdir():
        with suppress(*_INACCESSIBLE_ERRORS), entry.open(errors="replace") as file:
            text = file.read(256)
            inode = _INODE_PATTERN.search(text)
            flags = _FLAGS_PATTERN.search(text)
            if flags and (inode is None or int(inode[1]) in inodes):
                may_write = int(flags[1], 8) & os.O_ACCMODE != os.O_RDONLY
                yield process / "fd" / entry.name, may_write


def _list_mapped(process: Path, inodes: Collection[int]) -> Iterator[tuple[Path, bool]]:
    """Yield (/proc path, is writable) for each memory mapping of one of the inodes."""
    for line in (process / "maps").read_bytes().splitlines():
        address_range, permissions, _offset, _device, inode = line.decode(errors="replace").split()[
            :5
        ]
        if int(inode) in inodes:
            name = "-".join(address.lstrip("0") for address in address_range.split("-"))
            yield process / "map_files" / name, permissions[1] == "w" and permissions[3] == "s"
