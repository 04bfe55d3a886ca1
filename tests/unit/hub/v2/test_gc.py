"""Garbage collection: what it takes, what it leaves, what a push keeps; and a full disk."""

import errno
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from sqlalchemy import delete, select, text, update

from sampan.hub.db.schema import (
    DELETING,
    LIVE,
    PENDING,
    blobs,
    manifests,
    repositories,
    repository_blobs,
)
from sampan.hub.v2 import blobs as blobs_module
from sampan.hub.v2 import disk_reserve
from sampan.hub.v2.disk_reserve import RESERVE_BYTES
from sampan.hub.v2.gc import LOW_SPACE_GRACE_S
from sampan.lib.sqlite_reserve import RESERVED_BYTES, SPARE_PAGES
from unit.hub.running import INDEX, LEASE_S, RunningRegistry, digest_of, index_of, later


@pytest.fixture
def hub(tmp_path):
    with RunningRegistry(tmp_path) as running:
        yield running


def blob_files(hub):
    return {blob.digest for blob in hub.storage.list()}


def states(hub):
    return dict(hub.select(select(blobs.c.digest, blobs.c.state)))


def test_content_reachable_from_a_tag_is_retained(hub):
    hub.push_image("1", b"kept")
    stray = hub.push_blob(b"stray")
    before = blob_files(hub)
    preview = hub.collector(later()).preview()
    counts = hub.collect(3)
    assert preview == counts
    assert (counts.manifests, counts.links, counts.blobs, counts.size_bytes) == (0, 1, 1, 5)
    assert blob_files(hub) == before - {stray} == set(states(hub))
    assert hub.has_blob(b"kept")
    assert hub.head(f"/v2/team/app/blobs/{stray}").status == 404


def test_nothing_is_deleted_before_it_expires(hub):
    stray = hub.push_blob(b"stray")
    hub.push_image("", b"untagged")
    counts = hub.collect(0.5)
    assert (counts.manifests, counts.links, counts.blobs) == (0, 0, 0)
    assert hub.head(f"/v2/team/app/blobs/{stray}").status == 200


def test_untagged_images_are_deleted_completely_and_only_on_request(hub):
    digest = hub.push_image("1", b"old layer")
    hub.push_image("1", b"new layer")
    kept = hub.collect(1.5, untagged_s=0)
    assert kept.manifests == 0
    assert hub.get(f"/v2/team/app/manifests/{digest}").status == 200
    preview = hub.collector(later()).preview()
    counts = hub.collect(1.5)
    assert preview == counts
    assert (counts.manifests, counts.blobs) == (1, 1)
    assert hub.get(f"/v2/team/app/manifests/{digest}").status == 404
    assert hub.has_blob(b"new layer")
    assert digest_of(b"old layer") not in blob_files(hub)


def test_children_of_an_index_and_referrers_live_as_long_as_it(hub):
    digest = hub.push_manifest(index_of(hub.push_image("", b"child")), "multi")
    subject = {"mediaType": INDEX, "digest": digest, "size": 1}
    signature = hub.push_image("", b"signature", subject=subject)
    assert hub.collect(1.5).manifests == 0
    assert hub.get(f"/v2/team/app/manifests/{signature}").status == 200
    hub.delete("/v2/team/app/manifests/multi")
    counts = hub.collect(1.5)
    assert (counts.manifests, counts.blobs) == (3, 3)
    assert blob_files(hub) == set()


def test_deleted_repository_frees_its_blobs_unless_others_have_them(hub):
    hub.push_image("1", b"shared", name="team/one")
    hub.push_image("1", b"shared", name="team/two")
    own = hub.push_blob(b"own", "team/one")
    hub.execute(delete(repositories).where(repositories.c.name == "one"))
    assert hub.collect(1.5).blobs == 1
    assert own not in blob_files(hub)
    assert hub.get(f"/v2/team/two/blobs/{digest_of(b'shared')}").body == b"shared"


@pytest.mark.parametrize("rely", ["head", "mount", "push again", "nobody"])
def test_an_old_blob_that_a_push_relies_on_is_retained(hub, rely):
    """The lease is renewed by every way in which a push leaves a blob out."""
    digest = hub.push_blob(b"old")
    age(hub, digest, 5)
    if rely == "head":
        assert hub.head(f"/v2/team/app/blobs/{digest}").status == 200
    elif rely == "mount":
        assert hub.mount(digest, "team/new").status == 201
    elif rely == "push again":
        hub.push_blob(b"old")
    assert hub.collect(0.5).blobs == (rely == "nobody") == (digest not in blob_files(hub))
    assert hub.has_blob(b"old", "team/new" if rely == "mount" else "") == (rely != "nobody")


def age(hub, digest, leases):
    for table in (blobs, repository_blobs):
        hub.execute(update(table).filter_by(digest=digest).values(touched_ns=later(-leases)()))


def test_push_of_a_blob_that_is_being_removed_waits_and_wins(hub, monkeypatch):
    digest = hub.push_blob(b"back again")
    age(hub, digest, 5)
    removing = threading.Event()
    waiting = threading.Event()
    go_on = threading.Event()
    remove = hub.storage.remove
    wait = blobs_module.BlobService._wait_for_sweep

    def slowly(wanted: str) -> None:
        removing.set()
        assert go_on.wait(60)
        remove(wanted)

    hub.storage.remove = slowly
    monkeypatch.setattr(
        blobs_module.BlobService, "_wait_for_sweep", lambda me: waiting.set() or wait(me)
    )
    with ThreadPoolExecutor() as pool:
        collecting = pool.submit(hub.collect, 0)
        assert removing.wait(60)
        assert states(hub)[digest] == DELETING
        assert hub.head(f"/v2/team/app/blobs/{digest}").status == 404
        assert hub.mount(digest, "team/other").status == 202
        pushing = pool.submit(hub.push_blob, b"back again")
        assert waiting.wait(60)
        go_on.set()
    assert (collecting.result().blobs, pushing.result()) == (1, digest)
    assert states(hub)[digest] == LIVE
    assert hub.get(f"/v2/team/app/blobs/{digest}").body == b"back again"


def test_a_killed_collection_is_finished_by_the_next(hub):
    digest = hub.push_blob(b"half gone")
    hub.execute(update(blobs).where(blobs.c.digest == digest).values(state=DELETING))
    hub.execute(delete(repository_blobs))
    hub.collect(0)
    assert states(hub) == {}
    assert blob_files(hub) == set()


def test_an_abandoned_blob_reservation_is_removed(hub):
    digest = hub.push_blob(b"claimed")
    hub.execute(delete(repository_blobs))
    hub.execute(update(blobs).where(blobs.c.digest == digest).values(state=PENDING))
    hub.collect(0.5)
    assert states(hub) == {digest: PENDING}
    hub.collect(1.5)
    assert states(hub) == {}


def test_files_without_a_database_row_are_kept(hub, caplog):
    caplog.set_level("INFO")
    digest = hub.push_blob(b"of another database")
    hub.execute(delete(repository_blobs))
    hub.execute(delete(blobs))
    hub.collect(5)
    assert blob_files(hub) == {digest}
    assert "blobs kept that the database doesn't know blobs=1 size_bytes=19" in caplog.text


def test_old_uploads_are_deleted_and_recent_uploads_are_retained(hub):
    old = hub.open_upload(b"old")
    fresh = hub.open_upload(b"fresh")
    then = time.time() - 3 * LEASE_S
    os.utime(hub.staging / old.rpartition("/")[2], (then, then))
    leftover = hub.staging / "leftover"
    leftover.write_bytes(b"of a crash")
    os.utime(leftover, (then, then))
    assert hub.collector(later(0)).preview().uploads == 2
    hub.collect(0)
    assert [path.name for path in hub.staging.iterdir()] == [fresh.rpartition("/")[2]]
    answer = hub.finish(fresh, b"fresh")
    assert answer.status == 201


def test_pushing_again_restores_a_lost_file(hub):
    digest = hub.push_blob(b"lost")
    hub.storage.remove(digest)
    assert hub.get(f"/v2/team/app/blobs/{digest}").status == 500
    hub.push_blob(b"lost")
    assert hub.get(f"/v2/team/app/blobs/{digest}").body == b"lost"


@pytest.mark.parametrize("is_cut_short", [False, True])
def test_a_push_uploads_a_damaged_blob_again(hub, is_cut_short):
    digest = hub.push_blob(b"lost")
    if is_cut_short:
        os.truncate(hub.storage.local_path(digest), 2)
    else:
        hub.storage.remove(digest)
    assert hub.head(f"/v2/team/app/blobs/{digest}").status == 404
    assert hub.mount(digest, "team/other").status == 202
    hub.push_blob(b"lost")
    assert hub.mount(digest, "team/other").status == 201


def fill_disk(monkeypatch):
    left = SimpleNamespace(f_frsize=1, f_bavail=RESERVE_BYTES)
    monkeypatch.setattr(disk_reserve.os, "statvfs", lambda _path: left)


def test_pushes_are_refused_and_removals_are_not(hub, monkeypatch):
    hub.push_image("1", b"old")
    document = hub.image(b"new")
    fill_disk(monkeypatch)
    refused = hub.upload(b"more")
    assert refused.status == 403
    assert "the disk of this hub is full: remove unused images" in refused
    assert hub.put_manifest(document, "2").status == 403, "manifests take the database's room"
    assert hub.delete("/v2/team/app/manifests/1").status == 202


def test_removed_content_is_collected_soon_when_disk_space_is_low(hub, monkeypatch):
    hub.push_image("1", b"old")
    under_way = hub.push_blob(b"of a push that goes on")
    fill_disk(monkeypatch)
    assert hub.delete("/v2/team/app/manifests/1").status == 202
    counts = hub.collector(later(1.5 * LOW_SPACE_GRACE_S / LEASE_S)).collect_released()
    assert (counts.manifests, counts.blobs) == (1, 2)
    assert blob_files(hub) == {under_way}


def test_with_enough_space_an_untagged_image_is_retained(hub):
    hub.push_image("1", b"old")
    hub.delete("/v2/team/app/manifests/1")
    assert hub.collector(later(0.5)).collect_released().manifests == 0


def test_the_database_has_reserved_space(hub):
    assert (hub.root / "hub.db-wal").stat().st_blocks * 512 >= RESERVED_BYTES
    assert hub.select(text("PRAGMA freelist_count"))[0][0] >= SPARE_PAGES // 2


def test_only_out_of_space_errors_count_as_a_full_disk():
    assert disk_reserve.is_disk_full_error(OSError(errno.ENOSPC, os.strerror(errno.ENOSPC)))
    assert not disk_reserve.is_disk_full_error(OSError(errno.EIO, os.strerror(errno.EIO)))
    assert not disk_reserve.is_disk_full_error(ValueError())


@pytest.mark.parametrize("loss", ["moved", "removed"])
def test_a_lifetime_begins_with_the_loss_of_the_tag(hub, loss):
    child = hub.push_image("", b"old layer")
    index = hub.push_manifest(index_of(child), "latest")
    for table in (manifests, repository_blobs, blobs):
        hub.execute(update(table).values(touched_ns=later(-50)()))
    if loss == "moved":
        hub.push_image("latest", b"new layer")
    else:
        hub.delete("/v2/team/app/manifests/latest")
    assert hub.collect(0.5).manifests == 0
    for digest in (index, child):
        assert hub.get(f"/v2/team/app/manifests/{digest}").status == 200
    assert hub.has_blob(b"old layer")
    assert hub.collect(1.5).manifests == 2
