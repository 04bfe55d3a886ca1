"""The demands of OCI's conformance suite for distribution-spec 1.1.

Blobs are deleted in repositories that have no manifest yet, by tokens of the challenge alone.
"""

import json
import os
from functools import partial

import pytest

from unit.hub.running import CONFIG, INDEX, LAYER
from unit.hub.v2.conforming import EXAMPLE, OTHER, Client, Content, digest, with_query
from unit.hub.whole import WholeHub

BLOB = os.urandom(2048)


@pytest.fixture(scope="module", params=["", "captain"], ids=["without accounts", "with accounts"])
def client(request, tmp_path_factory):
    root = tmp_path_factory.mktemp("hub")
    user = request.param
    with WholeHub(root, user, accounts=bool(user)) as hub:
        yield Client(hub, user)


def check_blob(client, name, wanted, content):
    place = f"/v2/{name}/blobs/{wanted}"
    head = client.head(place)
    assert (head.status, head.headers["Content-Length"], head.body) == (200, str(len(content)), b"")
    assert client.get(place).body == content


def delete(client, place):
    assert client.delete(place).status == 202
    assert client.head(place).status == 404


def test_a_repository_that_nobody_pushed_to(client):
    assert client.get("/v2/").status == 200
    response = client.get(f"/v2/captain/never/referrers/{digest(b'x')}")
    assert (response.status, response.headers["Content-Type"]) == (200, INDEX)
    assert response.json["manifests"] == []
    assert client.get("/v2/captain/never/tags/list").status == 404


def _post_only(client, name, content, wanted):
    return client.post(f"/v2/{name}/blobs/uploads/?digest={wanted}", content)


def _post_put(client, name, content, wanted):
    return client.finish(client.begin(name), wanted, content)


def _stream(client, name, content, wanted):
    answer = client.patch(client.begin(name), content)
    assert answer.status == 202
    return client.finish(answer.headers["Location"], wanted)


WAYS = [
    _post_only,
    _post_put,
    _stream,
    Client.send_chunks,
    partial(Client.send_chunks, put_last=True),
]


@pytest.mark.parametrize("algorithm", ["sha256", "sha512"])
def test_every_blob_upload_method(client, algorithm):
    name = f"captain/ways-{algorithm}"
    assert client.get(f"/v2/{name}/blobs/{digest(b'missing', algorithm)}").status == 404
    for way in WAYS:
        content = os.urandom(2000)
        wanted = digest(content, algorithm)
        answer = way(client, name, content, wanted)
        assert (answer.status, answer.headers["Docker-Content-Digest"]) == (201, wanted)
        assert client.get(answer.headers["Location"]).body == content
        check_blob(client, name, wanted, content)
        delete(client, f"/v2/{name}/blobs/{wanted}")
        assert way(client, name, content + b"more", wanted).status == 400
    for put_last in (False, True):
        content = os.urandom(2000)
        wanted = digest(content, algorithm)
        answer = client.send_chunks(name, content, wanted, disorder=True, put_last=put_last)
        assert answer.status == 201
        check_blob(client, name, wanted, content)
    for content in (b"", b"{}"):
        wanted = client.push(name, content, algorithm)
        check_blob(client, name, wanted, content)
        delete(client, f"/v2/{name}/blobs/{wanted}")


def test_mounting_and_cancelling(client):
    wanted = client.push("captain/source", BLOB)
    for source in ("&from=captain/source", "", "&from=captain/empty"):
        place = f"/v2/captain/mounting/blobs/uploads/?mount={wanted}{source}"
        answer = client.post(place)
        assert answer.status in ({201, 202} if "source" in source else {202})
        if answer.status == 202:
            answer = client.finish(answer.headers["Location"], wanted, BLOB)
        assert answer.status == 201
        check_blob(client, "captain/mounting", wanted, BLOB)
        delete(client, f"/v2/captain/mounting/blobs/{wanted}")
    delete(client, f"/v2/captain/source/blobs/{wanted}")
    place = client.begin("captain/mounting")
    assert client.delete(place).status == 204
    assert client.get(place).status == 404


def _images(content):
    content.image("image")
    content.image("uncompressed", layers=[content.blob(b"tar", LAYER.removesuffix("+gzip"))])
    content.image("none", layers=[])
    content.image("large", annotations={f"large-{n}": 10000 * "A" for n in range(390)})
    elsewhere = "application/vnd.oci.image.layer.nondistributable.v1.tar+gzip"
    urls = ["https://store.example.com/layer"]
    kept = {"mediaType": elsewhere, "digest": digest(b"kept elsewhere"), "size": 9, "urls": urls}
    content.image("elsewhere", layers=[kept, content.blob(b"here")])
    content.image("fields", **{"org.example.field": "unknown"})
    content.image("data", layers=[content.blob(b"data", data="ZGF0YQ==")])


def _indexes(content):
    inner = [content.index(), content.index()]
    content.index("nested", inner)
    content.index("empty", [])
    content.index("of-artifacts", [content.artifact(EXAMPLE)], artifactType=EXAMPLE)


def _artifacts(content):
    image = content.image("image")
    index = content.index("index")
    content.artifact(EXAMPLE, "plain")
    for subject in (image, index, {**image, "digest": digest(b"that is missing")}):
        content.artifact(EXAMPLE, subject=subject)
        content.artifact(OTHER, f"tagged-{subject['digest'][-6:]}", subject=subject)


@pytest.mark.parametrize(
    ("make", "algorithm"), [(_images, "sha256"), (_indexes, "sha512"), (_artifacts, "sha256")]
)
def test_manifests_of_all_kinds(client, make, algorithm):
    content = Content(algorithm)
    name = f"captain/{make.__name__[1:]}-{algorithm}"
    make(content)
    for body in content.blobs.values():
        client.push(name, body, algorithm)
    for wanted, body in content.manifests.items():
        _put(client, f"/v2/{name}/manifests/{wanted}", content, wanted, body)
    for tag, wanted in content.tags.items():
        place = f"/v2/{name}/manifests/{wanted if algorithm == 'sha512' else tag}"
        place = with_query(place, tag=tag) if algorithm == "sha512" else place
        _put(client, place, content, wanted, content.manifests[wanted])
    _check_lists(client, name, content)
    for reference, wanted in {
        **content.tags,
        **{manifest: manifest for manifest in content.manifests},
    }.items():
        head = client.head(f"/v2/{name}/manifests/{reference}")
        assert (head.status, head.headers["Docker-Content-Digest"]) == (200, wanted)
        assert client.get(f"/v2/{name}/manifests/{reference}").body == content.manifests[wanted]
    for reference in [*content.tags, *reversed(content.manifests)]:
        delete(client, f"/v2/{name}/manifests/{reference}")
    for wanted in content.blobs:
        delete(client, f"/v2/{name}/blobs/{wanted}")


def _put(client, place, content, wanted, body):
    document = json.loads(body)
    answer = client.put(place, body, Content_Type=document["mediaType"])
    assert (answer.status, answer.headers["Docker-Content-Digest"]) == (201, wanted), answer.body
    if "subject" in document:
        assert answer.headers["OCI-Subject"] == document["subject"]["digest"]
    again = client.get(answer.headers["Location"])
    assert (again.headers["Content-Type"], again.body) == (document["mediaType"], body)


def _check_lists(client, name, content):
    tags = sorted(content.tags)
    assert client.get(f"/v2/{name}/tags/list").json["tags"] == tags
    half = len(tags) // 2
    rest = client.get(f"/v2/{name}/tags/list?last={tags[half - 1]}").json["tags"]
    assert rest == tags[half:]
    for subject, wanted in content.referrers.items():
        place = f"/v2/{name}/referrers/{subject}"
        referrers = client.get(place).json["manifests"]
        assert {referrer["digest"]: referrer for referrer in referrers} == {
            referrer["digest"]: referrer for referrer in wanted
        }
        filtered = client.get(with_query(place, artifactType=OTHER))
        assert filtered.headers["OCI-Filters-Applied"] == "artifactType"
        assert {referrer["artifactType"] for referrer in filtered.json["manifests"]} == {OTHER}


def test_wrong_and_missing_manifests(client):
    name = "captain/wrong"
    content = Content()
    content.image("image")
    (wanted, body), *_ = content.manifests.items()
    kind = json.loads(body)["mediaType"]
    for blob in content.blobs.values():
        client.push(name, blob)
    for reference in (wanted, "sha256:baddigeststring"):
        place = f"/v2/{name}/manifests/{reference}"
        assert client.put(place, body + b"  ", Content_Type=kind).status == 400
    assert client.get(f"/v2/{name}/manifests/sha256:baddigeststring").status == 400
    for reference in (wanted, "missing"):
        assert client.get(f"/v2/{name}/manifests/{reference}").status == 404
    assert client.head(f"/v2/{name}/blobs/{digest(CONFIG.encode())}").status == 404
