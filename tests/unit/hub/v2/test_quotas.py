"""A push that doesn't fit into its quota leaves nothing; what a removal frees counts no more."""

import os
import socket
import time

import pytest
from sqlalchemy import select

from sampan.hub.accounts import quota_settings
from sampan.hub.db.schema import blobs, namespaces, repositories, uploads
from sampan.hub.v2.quotas import IDLE_TIMEOUT_S
from unit.hub.running import LEASE_S, RunningRegistry, digest_of, index_of
from unit.hub.servers import wait_until

QUOTA = 40_000


@pytest.fixture
def hub(tmp_path):
    with RunningRegistry(tmp_path, organisation_quota=QUOTA) as running:
        yield running


def _nothing_is_left(hub):
    rows = [*hub.select(select(uploads)), *hub.select(select(blobs))]
    return not [*rows, *hub.staging.iterdir(), *hub.storage.list()]


def _used(hub, name="team"):
    return hub.read(quota_settings.count_used_bytes, name)


def _set_quota(hub, size):
    hub.write(quota_settings.set_quota, hub.select(select(namespaces))[0].id, size)


def test_a_blob_in_one_request_that_doesn_t_fit(hub):
    content = os.urandom(QUOTA + 1)
    answer = hub.upload(content)
    assert (answer.status, answer.code) == (403, "DENIED")
    assert "storage quota of team" in answer.json["errors"][0]["message"]
    assert answer.json["errors"][0]["detail"] == {"namespace": "team", "used": 0, "quota": QUOTA}
    assert _nothing_is_left(hub)


def test_chunks_that_exceed_the_quota_abort_the_upload(hub):
    place = hub.open_upload(os.urandom(QUOTA - 1000))
    answer = hub.patch(place, os.urandom(2000))
    assert (answer.status, answer.code) == (403, "DENIED")
    assert hub.get(place).code == "BLOB_UPLOAD_UNKNOWN"
    assert _nothing_is_left(hub)
    hub.push_blob(os.urandom(QUOTA - 1000))  # there is room again


def test_a_body_without_a_length_is_aborted_mid_transfer(hub):
    """Docker sends its layers so."""
    assert hub.patch(hub.open_upload(), iter([os.urandom(QUOTA + 1)])).status == 403
    assert _nothing_is_left(hub)


def test_uploads_in_progress_count_also_across_a_restart(tmp_path):
    with RunningRegistry(tmp_path, organisation_quota=QUOTA) as hub:
        first = hub.open_upload()
        second = hub.open_upload(name="team/other")
        assert hub.patch(first, os.urandom(QUOTA - 1000)).status == 202
        assert hub.patch(second, os.urandom(2000)).status == 403
        third = hub.open_upload(name="team/other")
    with RunningRegistry(tmp_path, organisation_quota=QUOTA) as again:
        assert again.patch(third, os.urandom(2000)).status == 403
        assert again.delete(first).status == 204
        assert again.push_blob(os.urandom(2000), "team/other")


def test_quotas_are_per_namespace_and_shared_blobs_count_once(hub):
    content = os.urandom(QUOTA - 2000)
    digest = hub.push_blob(content)
    assert hub.mount(digest, "team/other").status == 201
    assert _used(hub) == len(content)
    hub.push_blob(os.urandom(QUOTA - 2000), "crew/app")
    answer = hub.mount(digest, "crew/other")
    assert (answer.status, answer.code) == (403, "DENIED")
    assert _used(hub, "crew") == QUOTA - 2000


def test_manifests_count_and_existing_manifests_may_be_tagged_again(hub):
    image = hub.image(os.urandom(QUOTA - 3000))
    hub.push_manifest(image, "1")
    answer = hub.put_manifest({**image, "annotations": {"x": "y" * 3000}}, "2")
    assert (answer.status, answer.code) == (403, "DENIED")
    assert hub.get("/v2/team/app/manifests/2").status == 404
    _set_quota(hub, 10)
    assert hub.push_manifest(image, "again")
    assert hub.begin().status == 403, "full: not even begun"


def test_a_namespace_quota_overrides_the_plan(hub):
    hub.push_blob(b"first")
    _set_quota(hub, quota_settings.UNLIMITED)
    hub.push_blob(os.urandom(QUOTA * 2))
    _set_quota(hub, None)
    assert hub.upload(b"one more").status == 403


def test_a_refused_push_leaves_nothing_that_counts_or_shows(hub):
    """The first of two layers had room: another image may have that room now."""
    hub.push_blob(os.urandom(QUOTA - 1000))
    content = os.urandom(2000)
    assert hub.upload(content).status == 403
    assert _used(hub) == 0
    assert hub.get("/v2/_catalog").json == {"repositories": []}
    hub.push_image("1", os.urandom(QUOTA - 2000), "team/other")
    assert hub.get("/v2/_catalog").json == {"repositories": ["team/other"]}
    hub.collect(2)
    assert len(hub.select(select(repositories))) == 1


def test_quota_held_by_an_interrupted_upload_is_reclaimed(hub):
    hub.push_blob(b"a layer that was done")
    place = hub.open_upload(os.urandom(QUOTA - 2000))
    with socket.create_connection(("127.0.0.1", hub.port), timeout=20) as connection:
        half = f"PATCH {place} HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nx"
        connection.sendall(half.encode())
    content = os.urandom(QUOTA - 100)
    wait_until(lambda: not _used(hub))  # until the hub has seen that the client is gone
    assert hub.get(place).headers["Range"] == f"0-{QUOTA - 2001}", "it could go on"
    hub.push_blob(content, "team/other")
    assert hub.get(place).status == 404


def test_quota_held_by_an_abandoned_upload_is_reclaimed(hub):
    place = hub.open_upload(os.urandom(QUOTA - 1000))
    then = time.time() - 2 * IDLE_TIMEOUT_S
    os.utime(hub.staging / place.rpartition("/")[2], (then, then))
    hub.push_blob(os.urandom(2000), "team/other")
    assert not hub.select(select(uploads))


LAYER_BYTES = 30_000
SMALL = 2_000  # more than what manifests and configs take


def _delete(hub, reference, name="team/app"):
    assert hub.delete(f"/v2/{name}/manifests/{reference}").status == 202


def _collect(hub, leases):
    return hub.collect(leases, untagged_s=100 * LEASE_S)


@pytest.mark.parametrize("by", ["tag", "digest"])
def test_a_deleted_image_frees_quota_immediately(hub, by):
    digest = hub.push_image("1", os.urandom(LAYER_BYTES))
    _delete(hub, "1" if by == "tag" else digest)
    assert _used(hub) == 0
    hub.push_image("2", os.urandom(LAYER_BYTES))


def test_pulls_in_progress_complete_and_gc_waits_for_a_lease(hub):
    layer = os.urandom(LAYER_BYTES)
    digest = hub.push_image("1", layer)
    _delete(hub, "1")
    _collect(hub, 0.5)
    assert hub.head(f"/v2/team/app/manifests/{digest}").status == 200
    assert hub.has_blob(layer)
    assert _used(hub) == 0
    counts = _collect(hub, 1.5)
    assert (counts.manifests, counts.blobs) == (1, 2)


def test_blobs_used_by_another_tag_or_image_still_count(hub):
    layer = os.urandom(LAYER_BYTES)
    image = hub.image(layer)
    hub.push_manifest(image, "1")
    hub.push_manifest(image, "same")
    hub.push_manifest({**image, "annotations": {"x": "y"}}, "other")
    _delete(hub, "1")
    _delete(hub, "same")
    assert LAYER_BYTES < _used(hub) < LAYER_BYTES + SMALL
    _collect(hub, 1.5)
    assert hub.has_blob(layer)
    _delete(hub, "other")
    assert _used(hub) == 0


def test_an_index_is_deleted_with_its_images_and_their_signatures(hub):
    index = index_of(hub.push_image("", os.urandom(LAYER_BYTES)))
    hub.push_manifest(index, "multi")
    hub.push_image("", b"signature", subject=index["manifests"][0])
    _delete(hub, "multi")
    assert _used(hub) == 0


def test_deleted_blobs_that_a_push_relies_on_are_kept_and_counted(hub):
    """The push's HEAD may come before the deletion or after it."""
    layer = os.urandom(LAYER_BYTES)
    image = hub.image(layer)
    hub.push_manifest(image, "1")
    _delete(hub, "1")
    assert hub.head(f"/v2/team/app/blobs/{digest_of(layer)}").status == 200
    assert _used(hub) >= LAYER_BYTES
    hub.push_manifest({**image, "annotations": {"x": "y"}}, "2")
    _collect(hub, 1.5)
    assert hub.has_blob(layer)
    assert LAYER_BYTES < _used(hub) < LAYER_BYTES + SMALL


def test_blobs_that_a_push_relied_on_are_still_checked_against_the_quota(hub):
    image = hub.image(os.urandom(LAYER_BYTES))
    hub.push_manifest(image, "1")
    _delete(hub, "1")
    hub.push_image("2", os.urandom(LAYER_BYTES))
    answer = hub.put_manifest(image, "1")
    assert (answer.status, answer.code) == (403, "DENIED")


def test_without_a_quota_untagged_images_are_retained_until_they_expire(tmp_path):
    with RunningRegistry(tmp_path) as hub:
        digest = hub.push_image("1", os.urandom(LAYER_BYTES))
        _delete(hub, "1")
        assert _used(hub) > LAYER_BYTES
        _collect(hub, 50)
        assert hub.get(f"/v2/team/app/manifests/{digest}").status == 200
