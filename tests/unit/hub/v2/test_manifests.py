"""Manifests and indexes, their tags and referrers."""

import json
from functools import partial

import pytest

from sampan.hub.v2 import manifests
from unit.hub.running import CONFIG, INDEX, LAYER, MANIFEST, descriptor, digest_of, index_of


def test_manifest_comes_back_byte_for_byte(hub, name):
    document = hub.image(name=name)
    payload = json.dumps(document, indent=3).encode()
    put = hub.put(f"/v2/{name}/manifests/v1", payload, Content_Type=MANIFEST)
    digest = digest_of(payload)
    assert put.headers["Location"] == f"/v2/{name}/manifests/{digest}"
    for reference in ("v1", digest):
        got = hub.get(f"/v2/{name}/manifests/{reference}")
        assert (got.body, got.headers["Content-Type"]) == (payload, MANIFEST)
        assert got.headers["Docker-Content-Digest"] == digest
        head = hub.head(f"/v2/{name}/manifests/{reference}")
        assert (head.body, head.headers["Content-Length"]) == (b"", str(len(payload)))


def test_manifest_with_missing_parts(hub, name):
    document = hub.image(name=name)
    document["layers"].append(descriptor(b"absent", "x"))
    document["layers"].append(descriptor(b"foreign", "x") | {"urls": ["https://example.com/x"]})
    answer = hub.put_manifest(document, "v1", name)
    assert answer.status == 400
    entries = [(entry["code"], entry["detail"]["digest"]) for entry in answer.json["errors"]]
    assert entries == [("MANIFEST_BLOB_UNKNOWN", digest_of(b"absent"))]
    assert hub.get(f"/v2/{name}/tags/list").json["tags"] == []


INVALID = [
    ({}, MANIFEST),
    ({"schemaVersion": 1, "fsLayers": []}, "application/vnd.docker.distribution.manifest.v1+json"),
    ({"schemaVersion": 2, "manifests": []}, MANIFEST),
    ({"schemaVersion": 2, "manifests": [], "layers": [{}]}, INDEX),
    ({"schemaVersion": 2, "mediaType": INDEX, "manifests": []}, MANIFEST),
    ({"schemaVersion": 2, "manifests": []}, "text/plain"),
    ({"schemaVersion": 2, "manifests": [{"digest": "sha256:../../x", "size": 1}]}, INDEX),
    ({"schemaVersion": 2, "manifests": [{"digest": digest_of(b""), "size": -1}]}, INDEX),
]


@pytest.mark.parametrize(("document", "content_type"), INVALID)
def test_invalid_manifests(hub, document, content_type):
    path = "/v2/t/invalid/manifests/1"
    answer = hub.put(path, json.dumps(document).encode(), Content_Type=content_type)
    assert (answer.status, answer.code) == (400, "MANIFEST_INVALID")


def test_manifest_by_digest_must_match_and_may_be_tagged(hub, name):
    document = hub.image(name=name)
    payload = json.dumps(document).encode()
    wrong = hub.put_manifest(document, digest_of(b""), name)
    assert (wrong.status, wrong.code) == (400, "DIGEST_INVALID")
    answer = hub.put_manifest(document, f"{digest_of(payload)}?tag=a&tag=b", name)
    assert answer.headers.get_all("OCI-Tag") == ["a", "b"]
    assert hub.get(f"/v2/{name}/tags/list").json == {"name": name, "tags": ["a", "b"]}


def test_manifests_have_a_maximum_size(hub):
    answer = hub.put("/v2/t/big/manifests/1", b" " * ((4 << 20) + 1))
    assert (answer.status, answer.code) == (413, "SIZE_INVALID")


def test_index_needs_its_children(hub, name):
    child = hub.image(name=name)
    index = index_of(digest_of(json.dumps(child).encode()))
    assert hub.put_manifest(index, "multi", name).code == "MANIFEST_BLOB_UNKNOWN"
    hub.push_manifest(child, name=name)
    hub.push_manifest(index, "multi", name)
    assert hub.get(f"/v2/{name}/manifests/multi").headers["Content-Type"] == INDEX


def test_a_referrer_without_a_type_has_that_of_its_config(hub, name):
    (about,) = index_of(hub.push_image("1", name=name))["manifests"]
    path = f"/v2/{name}/referrers/{about['digest']}"
    assert hub.get(path).json["manifests"] == []
    hub.push_image(name=name, subject=about)
    answer = hub.get(path)
    assert answer.headers["Content-Type"] == INDEX
    assert [manifest["artifactType"] for manifest in answer.json["manifests"]] == [CONFIG]


def test_deleting_tags_and_manifests(hub, name):
    digest = hub.push_image("a", name=name)
    hub.push_image("b", name=name)
    layer = f"/v2/{name}/blobs/{digest_of(b'layer')}"
    assert hub.delete(layer).status == 405
    assert hub.delete(f"/v2/{name}/manifests/a").status == 202
    assert hub.get(f"/v2/{name}/manifests/a").status == 404
    assert hub.get(f"/v2/{name}/manifests/{digest}").status == 200
    assert hub.delete(f"/v2/{name}/manifests/{digest}").status == 202
    assert hub.get(f"/v2/{name}/tags/list").json["tags"] == []
    assert hub.delete(f"/v2/{name}/manifests/{digest}").code == "MANIFEST_UNKNOWN"
    assert hub.delete(layer).status == 202
    assert hub.get(layer).status == 404


def read_pages(hub, link):
    while link:
        yield (answer := hub.get(link))
        link = (answer.headers["Link"] or "").partition(">")[0].removeprefix("<")


def test_tags_are_paginated(hub, name):
    for tag in ("c", "a", "B", "b-1", "b"):
        hub.push_image(tag, name=name)
    path = f"/v2/{name}/tags/list"
    assert hub.get(path).json["tags"] == ["B", "a", "b", "b-1", "c"]
    pages = [page.json["tags"] for page in read_pages(hub, f"{path}?n=2")]
    assert pages == [["B", "a"], ["b", "b-1"], ["c"]]
    assert hub.get(f"{path}?n=0").json["tags"] == []
    assert hub.get(f"{path}?last=b").json["tags"] == ["b-1", "c"]
    assert hub.get(f"{path}?n=2&last=b").headers["Link"] is None


def test_a_size_too_large_for_the_database_is_refused(hub):
    part = {**descriptor(b"layer", LAYER), "size": 1 << 70, "urls": ["https://h.example/x"]}
    answer = hub.put_manifest(hub.image(layers=[part]), "big")
    assert (answer.status, answer.code) == (400, "MANIFEST_INVALID")


@pytest.mark.parametrize(("name", "most"), [("MAX_REFERRERS", 2), ("MAX_REFERRERS_BYTES", 1700)])
def test_referrers_are_paginated(hub, monkeypatch, name, most):
    monkeypatch.setattr(manifests, name, most)
    subject = descriptor(name.encode(), INDEX)
    kind = "application/x.test"
    attach = partial(hub.push_image, subject=subject, artifactType=kind)
    pushed = [attach(annotations={"number": f"{name} {number}"}) for number in range(5)]
    pages = [*read_pages(hub, f"/v2/team/app/referrers/{subject['digest']}?artifactType={kind}")]
    assert [page.headers["OCI-Filters-Applied"] for page in pages] == ["artifactType"] * 3
    assert [manifest["digest"] for page in pages for manifest in page.json["manifests"]] == sorted(
        pushed
    )
