"""Under a quota, what a removal sets free can be used at once, and is collected after a lease."""

import json
import os
import time

import pytest

from sampan.hub.accounts import quota_settings
from sampan.hub.accounts.quota_settings import DefaultQuotas
from unit.hub.running import INDEX, LEASE_S, MANIFEST, RunningRegistry, descriptor, digest_of

QUOTA = 40_000
LAYER_BYTES = 30_000
SMALL = 2_000  # more than what manifests and configs take


@pytest.fixture
def hub(tmp_path):
    with RunningRegistry(tmp_path, plan=DefaultQuotas(organisation_bytes=QUOTA)) as running:
        yield running


def _used(hub):
    return hub.database.read_now(
        lambda connection: quota_settings.count_used_bytes(connection, "team")
    )


def _delete(hub, reference, name="team/app"):
    assert hub.call("DELETE", f"/v2/{name}/manifests/{reference}").status == 202


def _collect(hub, leases):
    return hub.collector(
        lambda: time.time_ns() + int(leases * LEASE_S * 10**9), untagged_s=100 * LEASE_S
    ).collect()


@pytest.mark.parametrize("by", ["tag", "digest"])
def test_a_deleted_image_makes_room_at_once(hub, by):
    digest = hub.push_image("1", os.urandom(LAYER_BYTES))
    _delete(hub, "1" if by == "tag" else digest)
    assert _used(hub) == 0
    hub.push_image("2", os.urandom(LAYER_BYTES))


def test_pulls_under_way_end_well_and_the_collection_waits_for_a_lease(hub):
    layer = os.urandom(LAYER_BYTES)
    digest = hub.push_image("1", layer)
    _delete(hub, "1")
    _collect(hub, 0.5)
    assert hub.call("HEAD", f"/v2/team/app/manifests/{digest}").status == 200
    assert hub.call("GET", f"/v2/team/app/blobs/{digest_of(layer)}").body == layer
    assert _used(hub) == 0
    found = _collect(hub, 1.5)
    assert (found.manifests, found.blobs) == (1, 2)


def test_what_another_tag_or_image_has_still_counts(hub):
    layer = os.urandom(LAYER_BYTES)
    image = hub.image(layer)
    hub.push_manifest(image, "1")
    hub.push_manifest(image, "same")
    hub.push_manifest({**image, "annotations": {"x": "y"}}, "other")
    _delete(hub, "1")
    _delete(hub, "same")
    assert LAYER_BYTES < _used(hub) < LAYER_BYTES + SMALL
    _collect(hub, 1.5)
    assert hub.call("GET", f"/v2/team/app/blobs/{digest_of(layer)}").body == layer
    _delete(hub, "other")
    assert _used(hub) == 0


def test_an_index_goes_with_its_images_and_their_signatures(hub):
    child = hub.image(os.urandom(LAYER_BYTES))
    payload = json.dumps(child).encode()
    hub.push_manifest(child)
    index = {"schemaVersion": 2, "mediaType": INDEX, "manifests": [descriptor(payload, MANIFEST)]}
    hub.push_manifest(index, "multi")
    subject = {"mediaType": MANIFEST, "digest": digest_of(payload), "size": len(payload)}
    hub.push_image("", b"signature", subject=subject)
    _delete(hub, "multi")
    assert _used(hub) == 0


def test_a_push_that_relies_on_what_was_deleted_keeps_it_and_it_counts(hub):
    """The push's HEAD may come before the deletion or after it."""
    layer = os.urandom(LAYER_BYTES)
    image = hub.image(layer)
    hub.push_manifest(image, "1")
    _delete(hub, "1")
    assert hub.call("HEAD", f"/v2/team/app/blobs/{digest_of(layer)}").status == 200
    assert _used(hub) >= LAYER_BYTES
    hub.push_manifest({**image, "annotations": {"x": "y"}}, "2")
    _collect(hub, 1.5)
    assert hub.call("GET", f"/v2/team/app/blobs/{digest_of(layer)}").body == layer
    assert LAYER_BYTES < _used(hub) < LAYER_BYTES + SMALL


def test_what_a_push_relied_on_is_still_checked_against_the_quota(hub):
    image = hub.image(os.urandom(LAYER_BYTES))
    hub.push_manifest(image, "1")
    _delete(hub, "1")
    hub.push_image("2", os.urandom(LAYER_BYTES))
    answer = hub.call(
        "PUT", "/v2/team/app/manifests/1", json.dumps(image).encode(), Content_Type=MANIFEST
    )
    assert (answer.status, answer.code) == (403, "DENIED")


def test_without_a_quota_untagged_images_stay_their_time(tmp_path):
    with RunningRegistry(tmp_path) as hub:
        digest = hub.push_image("1", os.urandom(LAYER_BYTES))
        _delete(hub, "1")
        assert _used(hub) > LAYER_BYTES
        _collect(hub, 50)
        assert hub.call("GET", f"/v2/team/app/manifests/{digest}").status == 200
