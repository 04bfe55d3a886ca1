"""Kill the daemon while it removes, restores and copies: nothing may be lost or duplicated."""

import hashlib
import os
import stat
from pathlib import Path


def fill_tree(top: Path) -> None:
    """Write files with all that a careless copy loses."""
    (top / "folder").mkdir(mode=0o750)
    file = top / "folder/file"
    file.write_bytes(os.urandom(5000))
    os.chown(file, 12, 34)
    file.chmod(0o4751)
    os.setxattr(file, "user.note", b"kept")
    os.link(file, top / "hard")
    (top / "soft").symlink_to("/nowhere")
    os.mkfifo(top / "pipe")
    with (top / "sparse").open("wb") as out:
        out.seek(4 << 20)
        out.write(b"end")
    os.chown(top, 56, 78)


def describe_tree(top: Path) -> dict[str, tuple[object, ...]]:
    found = {}
    for path in (top, *top.rglob("*")):
        facts = path.lstat()
        shown: tuple[object, ...] = (facts.st_mode, facts.st_uid, facts.st_gid, facts.st_mtime_ns)
        if stat.S_ISREG(facts.st_mode):
            xattrs = {name: os.getxattr(path, name) for name in os.listxattr(path)}
            is_sparse = facts.st_blocks * 512 < facts.st_size
            shown += (facts.st_nlink, is_sparse, xattrs, hashlib.sha256(path.read_bytes()).digest())
        found[str(path.relative_to(top))] = shown
    return found
