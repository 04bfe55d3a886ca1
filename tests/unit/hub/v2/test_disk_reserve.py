"""A full disk: pushes stop before the last megabytes, removals make room within minutes."""

import errno
import os
from types import SimpleNamespace

import pytest

from sampan.hub.v2 import disk_reserve
from sampan.hub.v2.disk_reserve import RESERVE_BYTES
from sampan.hub.v2.gc import HURRIED_S
from sampan.lib.sqlitespare import RESERVED_BYTES, SPARE_PAGES
from unit.hub.running import LEASE_S, RunningRegistry
from unit.hub.v2.test_gc import Later, blob_files


@pytest.fixture
def hub(tmp_path):
    with RunningRegistry(tmp_path) as running:
        yield running


@pytest.fixture
def nearly_full(monkeypatch):
    left = SimpleNamespace(f_frsize=1, f_bavail=RESERVE_BYTES)
    monkeypatch.setattr(disk_reserve.os, "statvfs", lambda _path: left)


def test_pushes_are_refused_and_removals_are_not(hub, nearly_full, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(disk_reserve, "has_room", lambda _folder, _more: True)
        patch.setattr("sampan.hub.v2.session.has_room", lambda _folder, _more: True)
        hub.push_image("1", b"old")
        document = hub.image(b"new")
    refused = hub.call("POST", f"/v2/team/app/blobs/uploads/?digest=sha256:{64 * '0'}", b"more")
    assert (refused.status, refused.json["errors"][0]["message"]) == (
        403,
        "the disk of this hub is full: remove images that nobody needs",
    )
    refused = hub.call("PUT", "/v2/team/app/manifests/2", b"{}", Content_Type=document["mediaType"])
    assert refused.status == 403, "manifests take the database's room"
    assert hub.call("DELETE", "/v2/team/app/manifests/1").status == 202


def test_what_is_removed_on_a_short_disk_goes_soon(hub, nearly_full, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(disk_reserve, "has_room", lambda _folder, _more: True)
        patch.setattr("sampan.hub.v2.session.has_room", lambda _folder, _more: True)
        hub.push_image("1", b"old")
        under_way = hub.push_blob(b"of a push that goes on")
    assert hub.call("DELETE", "/v2/team/app/manifests/1").status == 202
    soon = Later(1.5 * HURRIED_S / LEASE_S)
    found = hub.collector(soon).relieve()
    assert (found.manifests, found.blobs) == (1, 2)
    assert blob_files(hub) == {under_way}


def test_with_room_an_image_without_its_tag_stays(hub):
    hub.push_image("1", b"old")
    hub.call("DELETE", "/v2/team/app/manifests/1")
    assert hub.collector(Later(0.5)).relieve().manifests == 0


def test_the_database_has_room_of_its_own(hub):
    hub.database.keep_spare()
    log = hub.root / "hub.db-wal"
    assert log.stat().st_blocks * 512 >= RESERVED_BYTES
    free = hub.database.read_now(
        lambda connection: connection.exec_driver_sql("PRAGMA freelist_count").scalar_one()
    )
    assert free >= SPARE_PAGES // 2


def test_only_a_lack_of_room_counts_as_such():
    assert disk_reserve.is_full(OSError(errno.ENOSPC, os.strerror(errno.ENOSPC)))
    assert not disk_reserve.is_full(OSError(errno.EIO, os.strerror(errno.EIO)))
    assert not disk_reserve.is_full(ValueError())
