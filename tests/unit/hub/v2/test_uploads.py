"""Upload sessions below the endpoints: who may append, full disks, lost hash states."""

import errno
import hashlib
import os
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from sampan.hub.v2.disk_reserve import RESERVE_BYTES
from sampan.hub.v2.errors import DigestInvalid, UploadInvalid, UploadUnknown
from sampan.hub.v2.session import BlobUpload
from unit.hub.running import digest_of


@pytest.fixture
def session(tmp_path):
    upload = BlobUpload("id", 1, tmp_path / "id")
    yield upload
    upload.remove()


def test_a_later_request_takes_over(session):
    first = session.acquire()
    session.append(first, b"one")
    second = session.acquire()
    with pytest.raises(UploadInvalid):
        session.append(first, b"lost")
    with pytest.raises(UploadInvalid):
        session.verify(first, digest_of(b"one"))
    session.release(first)  # changes nothing for the second
    session.append(second, b"two")
    assert (session.size, session.path.read_bytes()) == (6, b"onetwo")
    session.verify(second, digest_of(b"onetwo"))
    with pytest.raises(UploadInvalid):
        session.append(second, b"after the end")


def test_a_reloaded_session_is_hashed_again(session, tmp_path):
    session.append(session.acquire(), b"before ")
    again = BlobUpload("id", 1, tmp_path / "id")
    owner = again.acquire()
    assert again.size == 7
    again.append(owner, b"after")
    with pytest.raises(DigestInvalid):
        again.verify(owner, digest_of(b"after"))
    owner = again.acquire()
    again.verify(owner, digest_of(b"before after"))


def test_sha512_is_checked_too(session):
    owner = session.acquire()
    session.append(owner, b"x")
    with pytest.raises(DigestInvalid):
        session.verify(owner, "sha512:" + hashlib.sha512(b"y").hexdigest())
    session.verify(session.acquire(), "sha512:" + hashlib.sha512(b"x").hexdigest())


def test_a_full_disk_leaves_the_session_offset_unchanged(session):
    owner = session.acquire()
    write = os.write
    session.append(owner, b"good")

    def fill(descriptor, piece):
        if len(piece) < len(b"partly"):
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(descriptor, piece[:2])

    reserve = SimpleNamespace(f_frsize=1, f_bavail=RESERVE_BYTES)  # the last room is the database's
    for disk in (patch("os.statvfs", return_value=reserve), patch("os.write", fill)):
        with disk, pytest.raises(OSError, match="No space left on device"):
            session.append(owner, b"partly")
        assert session.path.read_bytes() == b"good"
    session.append(owner, b" again")
    session.verify(owner, digest_of(b"good again"))


def test_a_verified_session_cannot_be_taken_over(session):
    owner = session.acquire()
    session.append(owner, b"x")
    session.verify(owner, digest_of(b"x"))
    assert not session.is_idle, "it would be met again by its file, as another session"
    with pytest.raises(UploadInvalid):
        session.acquire()
    session.reopen()
    session.path.unlink()
    with pytest.raises(UploadUnknown):
        session.verify(session.acquire(), digest_of(b"x"))
