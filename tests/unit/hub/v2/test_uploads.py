"""Upload sessions below the endpoints: who may append, full disks, lost hash states."""

import errno
import hashlib
import os
from types import SimpleNamespace

import pytest

from sampan.hub.v2.disk_reserve import RESERVE_BYTES
from sampan.hub.v2.errors import DigestInvalid, UploadInvalid
from sampan.hub.v2.session import BlobUpload
from unit.hub.running import digest_of


@pytest.fixture
def session(tmp_path):
    found = BlobUpload("id", 1, tmp_path / "id")
    yield found
    found.remove()


def test_pieces_are_kept_in_order(session):
    owner = session.take()
    content = b"begin, end"
    session.append(owner, b"begin, ")
    session.append(owner, b"end")
    assert (session.size, session.path.read_bytes()) == (len(content), content)
    session.check(owner, digest_of(content))


def test_a_later_request_takes_over(session):
    first = session.take()
    session.append(first, b"one")
    second = session.take()
    with pytest.raises(UploadInvalid):
        session.append(first, b"lost")
    with pytest.raises(UploadInvalid):
        session.check(first, digest_of(b"one"))
    session.release(first)  # changes nothing for the second
    session.append(second, b"two")
    session.check(second, digest_of(b"onetwo"))
    with pytest.raises(UploadInvalid):
        session.append(second, b"after the end")


def test_a_session_that_is_met_again_is_hashed_anew(session, tmp_path):
    session.append(session.take(), b"before ")
    again = BlobUpload("id", 1, tmp_path / "id")
    owner = again.take()
    assert again.size == 7
    again.append(owner, b"after")
    with pytest.raises(DigestInvalid):
        again.check(owner, digest_of(b"after"))
    owner = again.take()
    again.check(owner, digest_of(b"before after"))


def test_sha512_is_checked_too(session):
    owner = session.take()
    session.append(owner, b"x")
    with pytest.raises(DigestInvalid):
        session.check(owner, "sha512:" + hashlib.sha512(b"y").hexdigest())
    session.check(session.take(), "sha512:" + hashlib.sha512(b"x").hexdigest())


def test_the_last_room_is_the_databases(session, monkeypatch):
    owner, plain = session.take(), os.statvfs
    session.append(owner, b"good")

    def nearly_full(descriptor):
        found = plain(descriptor)
        return SimpleNamespace(f_frsize=found.f_frsize, f_bavail=RESERVE_BYTES // found.f_frsize)

    monkeypatch.setattr(os, "statvfs", nearly_full)
    with pytest.raises(OSError, match="No space left on device"):
        session.append(owner, b"more")
    monkeypatch.undo()
    session.append(owner, b" again")
    session.check(owner, digest_of(b"good again"))


def test_a_full_disk_leaves_the_session_where_it_stood(session, monkeypatch):
    owner = session.take()
    session.append(owner, b"good")
    write = os.write

    def fill(descriptor, piece):
        if len(piece) < len(b"partly"):
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(descriptor, piece[:2])

    with monkeypatch.context() as patch:
        patch.setattr(os, "write", fill)
        with pytest.raises(OSError, match="No space"):
            session.append(owner, b"partly")
    assert session.path.read_bytes() == b"good"
    session.append(owner, b" again")
    session.check(owner, digest_of(b"good again"))
