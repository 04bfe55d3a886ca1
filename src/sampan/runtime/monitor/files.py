"""Small files read and written whole, without a file object.

Python's file objects would dirty 90 KB of copy-on-write pages that all monitors otherwise share.
"""

from __future__ import annotations

import os

CHUNK_BYTES = 1 << 16


def read(path: str) -> bytes:
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        content = chunk = os.read(fd, CHUNK_BYTES)
        while chunk:
            chunk = os.read(fd, CHUNK_BYTES)
            content += chunk
        return content
    finally:
        os.close(fd)


def write_all(fd: int, content: bytes) -> None:
    """Write all of `content`, continuing after partial writes (as on a full disk)."""
    while content:
        content = content[os.write(fd, content) :]


def write(path: str, content: bytes) -> None:
    """Create (mode 0644) or overwrite a file, neither atomically nor with a sync."""
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o644)
    try:
        write_all(fd, content)
    finally:
        os.close(fd)
