"""Blobs as a client sees them: uploads in one piece and in many, ranges, mounts."""

import pytest

from unit.hub.running import digest_of

BLOB = bytes(range(256)) * 100


def test_a_blob_in_one_patch_without_a_range_as_docker_sends_it(hub, name):
    location = hub.open_upload(name=name)
    assert hub.get(location).headers["Range"] == "0-0"
    answer = hub.patch(location, iter([BLOB[:1000], BLOB[1000:]]))
    assert (answer.status, answer.headers["Range"]) == (202, f"0-{len(BLOB) - 1}")
    path = hub.finish(location, BLOB).headers["Location"]
    assert path == f"/v2/{name}/blobs/{digest_of(BLOB)}"
    got = hub.get(path)
    assert (got.body, got.headers["Docker-Content-Digest"]) == (BLOB, digest_of(BLOB))
    assert got.headers["Content-Type"] == "application/octet-stream"
    assert hub.get(location).code == "BLOB_UPLOAD_UNKNOWN"
    assert hub.begin(name, "?digest-algorithm=sha512").status == 202


def test_chunks_in_order(hub, name):
    location = hub.open_upload(name=name)
    first = hub.patch(location, BLOB[:1000], Content_Range="0-999")
    assert (first.status, first.headers["Range"]) == (202, "0-999")
    ahead = hub.patch(location, BLOB[2000:3000], Content_Range="2000-2999")
    assert (ahead.status, ahead.code, ahead.headers["Range"]) == (416, "RANGE_INVALID", "0-999")
    again = hub.patch(location, BLOB[:1000], Content_Range="0-999")
    assert again.status == 416
    short = hub.patch(location, BLOB[1000:1500], Content_Range="1000-1999")
    assert (short.status, short.code) == (400, "SIZE_INVALID")
    assert hub.get(location).headers["Range"] == "0-999"
    last = hub.finish(location, BLOB, BLOB[1000:], Content_Range=f"1000-{len(BLOB) - 1}")
    assert (last.status, hub.has_blob(BLOB, name)) == (201, True)


def test_a_wrong_digest_aborts_the_upload(hub, name):
    location = hub.open_upload(name=name)
    assert hub.finish(location, b"other", BLOB).refusal == (400, "DIGEST_INVALID")
    assert hub.get(location).status == hub.get_blob(b"other", name).status == 404
    assert hub.begin(name, f"?digest={digest_of(b'other')}", BLOB).refusal == (
        400,
        "DIGEST_INVALID",
    )
    assert list(hub.staging.iterdir()) == []


def test_put_needs_a_digest_and_the_upload_s_own_repository(hub, name):
    location = hub.open_upload(name=name)
    assert hub.put(location, b"x").code == "DIGEST_INVALID"
    hub.open_upload(name=f"{name}/other")
    foreign = location.replace(name, f"{name}/other")
    assert hub.patch(foreign, b"x").code == "BLOB_UPLOAD_UNKNOWN"
    assert hub.delete(location).status == 204
    assert hub.delete(location).status == 404


RANGES = [
    ("bytes=0-9", 206, BLOB[:10], "bytes 0-9/25600"),
    ("bytes=500-1499", 206, BLOB[500:1500], "bytes 500-1499/25600"),
    ("bytes=25590-", 206, BLOB[25590:], "bytes 25590-25599/25600"),
    ("bytes=25590-99999", 206, BLOB[25590:], "bytes 25590-25599/25600"),
    ("bytes=-5", 206, BLOB[-5:], "bytes 25595-25599/25600"),
    ("bytes=-99999", 206, BLOB, "bytes 0-25599/25600"),
    ("bytes=30000-40000", 416, None, "bytes */25600"),
    ("bytes=25600-", 416, None, "bytes */25600"),
    ("bytes=-0", 416, None, "bytes */25600"),
    ("bytes=9-2", 200, BLOB, None),
    ("bytes=0-1,5-6", 200, BLOB, None),
    ("lines=1-2", 200, BLOB, None),
]


@pytest.mark.parametrize(("header", "status", "body", "content_range"), RANGES)
def test_ranges(hub, header, status, body, content_range):
    digest = hub.push_blob(BLOB, "t/ranges")
    answer = hub.get(f"/v2/t/ranges/blobs/{digest}", Range=header)
    assert (answer.status, answer.headers["Content-Range"]) == (status, content_range)
    assert answer.body == body if body else answer.code == "RANGE_INVALID"


def test_conditional_requests(hub, name):
    digest = hub.push_blob(BLOB, name)
    path = f"/v2/{name}/blobs/{digest}"
    tag = hub.get(path).headers["ETag"]
    assert hub.get(path, If_None_Match=tag).status == 304
    assert hub.get(path, If_None_Match='"other"').status == 200
    assert hub.get(path, If_Range='"other"', Range="bytes=0-1").status == 200
    assert hub.get(path, If_Range=tag, Range="bytes=0-1").status == 206
    manifest = hub.push_image("1", name=name)
    path = f"/v2/{name}/manifests/1"
    assert hub.get(path, If_None_Match=f'"{manifest}"').status == 304


def test_mount(hub, name):
    digest = hub.push_blob(b"to be mounted " + name.encode(), name)
    target = f"{name}/target"
    answer = hub.post(f"/v2/{target}/blobs/uploads/?mount={digest}&from={name}")
    assert (answer.status, answer.headers["Location"]) == (201, f"/v2/{target}/blobs/{digest}")
    assert hub.head(f"/v2/{target}/blobs/{digest}").status == 200
    for source in (f"{name}/elsewhere", "Not-A-Name"):
        other = hub.mount(digest, f"{target}2", source)
        assert other.status == 202
        assert other.headers["Location"].startswith(f"/v2/{target}2/blobs/uploads/")
    elsewhere = hub.get(f"/v2/{target}2/blobs/{digest}")
    assert elsewhere.refusal == (404, "BLOB_UNKNOWN"), "a blob is only read in its repositories"
