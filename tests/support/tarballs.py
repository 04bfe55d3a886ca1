"""Small archives for the tests."""

import io
import tarfile


def member(name, content=b"", *, kind=tarfile.REGTYPE, link="", mode=0o644, **more):
    """`more` are further attributes of the TarInfo."""
    info = tarfile.TarInfo(name)
    info.type = kind
    info.linkname = link
    info.mode = mode
    info.size = len(content)
    for key, value in ({"mtime": 1_000_000_000, "uid": 1234, "gid": 1234} | more).items():
        setattr(info, key, value)
    return info, content


def folder(name, mode=0o755):
    return member(name, kind=tarfile.DIRTYPE, mode=mode)


def symlink(name, target):
    return member(name, kind=tarfile.SYMTYPE, link=target)


def bare(name, kind=tarfile.REGTYPE, **facts):
    """A header with tarfile's own defaults: root's, and of the year 1970."""
    info = tarfile.TarInfo(name)
    for key, value in {"type": kind, **facts}.items():
        setattr(info, key, value)
    return info


def make_tar(files=None, members=(), **options):
    """`{"dir/": None, "file": b"data"}`, then `members`: headers, or pairs with content."""
    first = [
        bare(name, tarfile.DIRTYPE, mode=0o755)
        if body is None
        else (bare(name, size=len(body)), body)
        for name, body in (files or {}).items()
    ]
    pairs = [
        member if isinstance(member, tuple) else (member, b"") for member in (*first, *members)
    ]
    return packed(*pairs, **options)


async def once(data, *, size=65536):
    for start in range(0, len(data), size):
        yield data[start : start + size]


def packed(*members, compression="", fmt=tarfile.PAX_FORMAT):
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode=f"w:{compression}", format=fmt) as out:
        for info, content in members:
            out.addfile(info, io.BytesIO(content) if content or not info.size else None)
    return buffer.getvalue()
