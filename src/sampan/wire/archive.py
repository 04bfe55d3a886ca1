"""Wire types for container files: path stat (`X-Docker-Container-Path-Stat`) and changes.

File modes are Go's os.FileMode: the nine permission bits of Unix with the type and special bits
at other positions (Go, io/fs/fs.go).
"""

import base64
import stat

from sampan.wire.codec import Wire, encode

_GO_TYPE_BITS = {
    stat.S_IFDIR: 1 << 31,
    stat.S_IFLNK: 1 << 27,
    stat.S_IFBLK: 1 << 26,
    stat.S_IFCHR: 1 << 26 | 1 << 21,
    stat.S_IFIFO: 1 << 25,
    stat.S_IFSOCK: 1 << 24,
}
_GO_SPECIAL_BITS = {stat.S_ISUID: 1 << 23, stat.S_ISGID: 1 << 22, stat.S_ISVTX: 1 << 20}


class PathStat(Wire, frozen=True, kw_only=True):
    """`size` in bytes, `mode` as Go's FileMode, `mtime` RFC 3339."""

    name: str
    size: int
    mode: int
    mtime: str
    linkTarget: str

    def encode_header(self) -> str:
        """Return the value of the header X-Docker-Container-Path-Stat: base64 of the JSON."""
        return base64.b64encode(encode(self).strip()).decode()


class FilesystemChange(Wire, frozen=True, kw_only=True):
    """`Kind`: 0 modified, 1 added, 2 deleted."""

    Path: str
    Kind: int


def convert_mode(mode: int) -> int:
    """Convert a Unix st_mode to Go's FileMode."""
    special = sum(bit for flag, bit in _GO_SPECIAL_BITS.items() if mode & flag)
    return (mode & 0o777) | _GO_TYPE_BITS.get(stat.S_IFMT(mode), 0) | special
