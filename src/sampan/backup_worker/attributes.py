"""Read and write an entry's owner, mode, times and extended attributes."""

import errno
import os
import stat
from contextlib import suppress
from pathlib import Path


def read_attributes(path: Path) -> dict[str, bytes]:
    """Return an entry's extended attributes, without following symlinks.

    Returns {} if the file system doesn't support them, or one is removed while they are read.
    """
    try:
        keys = os.listxattr(path, follow_symlinks=False)
        return {key: os.getxattr(path, key, follow_symlinks=False) for key in keys}
    except OSError as error:
        if error.errno not in {errno.ENOTSUP, errno.ENODATA}:
            raise
        return {}


def write_attributes(path: Path, file_stat: os.stat_result, attributes: dict[str, bytes]) -> None:
    """Set owner, mode, extended attributes and times, without following symlinks.

    Removes all other extended attributes. Errors from extended attributes are ignored.
    """
    os.chown(path, file_stat.st_uid, file_stat.st_gid, follow_symlinks=False)
    with suppress(OSError):  # like restic, ignore attributes that the file system rejects
        for key in read_attributes(path).keys() - attributes.keys():
            os.removexattr(path, key, follow_symlinks=False)
    for key, value in attributes.items():
        with suppress(OSError):
            os.setxattr(path, key, value, follow_symlinks=False)
    if not stat.S_ISLNK(file_stat.st_mode):
        path.chmod(stat.S_IMODE(file_stat.st_mode))
    os.utime(path, ns=(file_stat.st_atime_ns, file_stat.st_mtime_ns), follow_symlinks=False)
