"""Small archives for tests of builds."""

import io
import tarfile


def member(name, content=b"", *, kind=tarfile.REGTYPE, link="", mode=0o644, **more):
    """`more` are further attributes of the TarInfo."""
    info = tarfile.TarInfo(name)
    info.type, info.linkname, info.mode, info.size = kind, link, mode, len(content)
    for key, value in ({"mtime": 1_000_000_000, "uid": 1234, "gid": 1234} | more).items():
        setattr(info, key, value)
    return info, content


def folder(name, mode=0o755):
    return member(name, kind=tarfile.DIRTYPE, mode=mode)


def symlink(name, target):
    return member(name, kind=tarfile.SYMTYPE, link=target)


def packed(*members):
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as out:
        for info, content in members:
            out.addfile(info, io.BytesIO(content))
    return buffer.getvalue()
