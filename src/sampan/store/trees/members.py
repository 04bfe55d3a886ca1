"""The rules for names of archive members, and the errors of extraction.

Messages have the form of Docker's: the call that fails, with the path seen from the tree's root.
"""

import errno
import os

from sampan.errors import Internal, InvalidArgument
from sampan.linux.privileges import read_privileges

OVERLAY_XATTR_PREFIX = read_privileges().overlay_xattrs
OPAQUE_XATTR = f"{OVERLAY_XATTR_PREFIX}opaque"
WHITEOUT_PREFIX = ".wh."
OPAQUE_NAME = ".wh..wh..opq"
META_PREFIX = ".wh..wh."

NO_SPACE_HINT = "`system prune` removes unused data"

Parts = tuple[str, ...]

# Errors caused by a member's name, rather than by the host.
_BAD_NAME_ERRNOS = frozenset(
    {errno.ENOENT, errno.ENOTDIR, errno.EISDIR, errno.ELOOP, errno.ENAMETOOLONG}
)
# Errors caused by a member's xattrs, size or device number.
_BAD_METADATA_ERRNOS = frozenset(
    {errno.EINVAL, errno.E2BIG, errno.ERANGE, errno.EFBIG, errno.EOVERFLOW}
)
_SPECIAL_COMPONENTS = frozenset({"", ".", ".."})
_DISK_FULL_ERRNOS = frozenset({errno.ENOSPC, errno.EDQUOT})


class EntryOutsideTarget(InvalidArgument):
    def __init__(self, name: str) -> None:
        super().__init__(f"archive member {name!r} is outside of the target directory")


class BadEntry(InvalidArgument):
    def __init__(self, action: str, name: str, reason: str) -> None:
        super().__init__(f"{action} /{name.lstrip('/')}: {reason}")


class DirectoryInTheWay(InvalidArgument):
    def __init__(self, name: str) -> None:
        super().__init__(f'cannot overwrite directory "{name}" with non-directory')


class FileInTheWay(InvalidArgument):
    def __init__(self, name: str) -> None:
        super().__init__(f'cannot overwrite non-directory "{name}" with directory "{name}"')


class NoSpace(Internal):
    def __init__(self, target: str) -> None:
        super().__init__(f"write {target}: no space left on device", hint=NO_SPACE_HINT)


def is_no_space_error(error: OSError) -> bool:
    """Return whether the error means that the disk or its quota is full."""
    return error.errno in _DISK_FULL_ERRNOS


def convert_extract_error(error: OSError, name: str, owner: tuple[int, int] = (0, 0)) -> Exception:
    """Convert an extraction OSError to BadEntry or NoSpace; return others unchanged.

    BadEntry is for errors caused by the member's name or metadata, or by an `owner` outside the
    engine's user namespace.
    """
    ids = read_privileges().ids
    if error.errno == errno.EINVAL and ids and not ids.is_mapped(*owner):
        reason = (
            "its owner {}:{} is outside the ID range of the engine's user namespace (/etc/subuid)"
        )
        return BadEntry("lchown", name, reason.format(*owner))
    if error.errno in _BAD_NAME_ERRNOS | _BAD_METADATA_ERRNOS:
        return BadEntry("open", name, os.strerror(error.errno).lower())
    if is_no_space_error(error):
        return NoSpace(f"/{name.lstrip('/')}")
    return error


def split_clean(name: str) -> Parts:
    """Split a member's name into components; ".." is lexical and stops at the root."""
    return _split(name)[0]


def split_strict(name: str) -> Parts:
    """Split a member's name into components; raise EntryOutsideTarget if it leaves the root."""
    parts, escapes = _split(name)
    if escapes:
        raise EntryOutsideTarget(name)
    return parts


def _split(name: str) -> tuple[Parts, bool]:
    """Return the path's parts with `.` and `..` resolved, and whether it climbs above its root."""
    components = name.split("/")
    if _SPECIAL_COMPONENTS.isdisjoint(components):
        return tuple(components), False
    parts: list[str] = []
    escapes = False
    for part in components:
        if part == "..":
            escapes |= not parts
            del parts[-1:]
        elif part not in {"", "."}:
            parts.append(part)
    return tuple(parts), escapes
