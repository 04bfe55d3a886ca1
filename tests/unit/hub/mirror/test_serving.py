"""Images of another registry through the hub, with accounts, asked for as a stranger."""

import http.client
import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from unit.hub.mirror.upstream import Store, Upstream
from unit.hub.running import digest_of
from unit.hub.whole import WholeHub

NGINX = "/v2/mirror/docker.io/library/nginx"
LAYER = b"layer of nginx" * 200_000  # more than one piece


@pytest.fixture(scope="module")
def registry():
    with Store() as store, Upstream(store) as upstream:
        upstream.url = f"http://{upstream.address}"
        yield upstream


@pytest.fixture(scope="module")
def hub(tmp_path_factory, registry):
    """One with accounts. Tags count for no time at all."""
    folder = tmp_path_factory.mktemp("mirror")
    file = folder / "config.json"
    entry = {"username": "team", "password": "secret"}
    file.write_text(json.dumps({"auths": {registry.url: entry}}))
    with WholeHub(
        folder / "hub",
        mirrors=tuple(f"{name}={registry.url}" for name in ("docker.io", "busy", "ill", "gone")),
        mirror_credentials=str(file),
        mirror_age_s=0,
        private_by_default=True,
        admin="captain",
    ) as running:
        yield running


@pytest.fixture
def upstream(registry):
    yield registry
    registry.status = 0
    registry.is_silent = False
    registry.asked.clear()
    registry.store.asked.clear()


def test_an_image_is_pulled_through_and_kept(hub, upstream):
    manifest, layer = upstream.put("library/nginx", "1", LAYER)
    response = hub.get(f"{NGINX}/manifests/1")
    assert (response.status, response.headers["Docker-Content-Digest"]) == (200, manifest)
    assert digest_of(response.body) == manifest
    assert hub.head(f"{NGINX}/blobs/{layer}").headers["Content-Length"] == str(len(LAYER))
    for _ in range(2):
        assert hub.get(f"{NGINX}/blobs/{layer}").body == LAYER
    part = hub.get(f"{NGINX}/blobs/{layer}", Range="bytes=3-8")
    assert (part.status, part.body) == (206, LAYER[3:9])
    assert upstream.store.asked[f"GET {layer}"] == 1
    assert upstream.store.seen == {None}, "storage behind a registry sees no credentials"


@pytest.mark.parametrize(
    "path",
    [
        "/v2/mirror/docker.io/nginx/manifests/1",
        "/mirror/docker.io/v2/library/nginx/manifests/1",
        "/v2/library/nginx/manifests/1?ns=docker.io",
        "/v2/library/nginx/manifests/1",
    ],
)
def test_every_mirror_path_resolves_to_the_same_image(hub, upstream, path):
    manifest, _ = upstream.put("library/nginx", "1", b"layer")
    assert hub.get(path).headers["Docker-Content-Digest"] == manifest


def test_ten_clients_share_one_download(hub, upstream):
    content = LAYER + b" for ten"
    _, layer = upstream.put("library/nginx", "1", content)
    upstream.store.gate.clear()
    with ThreadPoolExecutor(10) as clients:
        pulls = [clients.submit(hub.call, "GET", f"{NGINX}/blobs/{layer}") for _ in range(10)]
        upstream.store.gate.set()
        assert all(pull.result().body == content for pull in pulls)
    assert upstream.store.asked[f"GET {layer}"] == 1


@pytest.mark.parametrize(("name", "status"), [("busy", 429), ("ill", 503), ("gone", 0)])
def test_a_cached_copy_is_served_when_the_upstream_is_down(hub, upstream, name, status):
    manifest, layer = upstream.put("app", "1", b"layer of " + name.encode())
    path = f"/v2/mirror/{name}/app"
    hub.get(f"{path}/manifests/1")
    hub.get(f"{path}/blobs/{layer}")
    upstream.status = status
    upstream.is_silent = not status
    response = hub.get(f"{path}/manifests/1")
    assert (response.status, response.headers["Docker-Content-Digest"]) == (200, manifest)
    assert hub.get(f"{path}/blobs/{layer}").status == 200
    told = hub.get(f"{path}/manifests/2")
    assert told.status == (status or 503)


def test_a_moved_tag_is_noticed_by_head(hub, upstream):
    upstream.put("library/nginx", "moving", b"old")
    for _ in range(3):
        hub.get(f"{NGINX}/manifests/moving")
    assert (upstream.asked["GET moving"], upstream.asked["HEAD moving"]) == (1, 2)
    moved, _ = upstream.put("library/nginx", "moving", b"new")
    response = hub.get(f"{NGINX}/manifests/moving")
    assert response.headers["Docker-Content-Digest"] == moved


def test_a_corrupt_blob_is_never_delivered_completely(hub, upstream):
    content = LAYER + b" spoilt"
    _, layer = upstream.put("library/nginx", "1", content)
    upstream.store.blobs[layer] = content[:-1] + b"!"
    with pytest.raises((http.client.IncompleteRead, ConnectionError)):
        hub.get(f"{NGINX}/blobs/{layer}")
    upstream.store.blobs[layer] = content
    assert hub.get(f"{NGINX}/blobs/{layer}").body == content


def test_a_wrong_manifest_is_refused(hub, upstream):
    manifest, _ = upstream.put("library/nginx", "1", b"layer of a wrong manifest")
    upstream.manifests[f"library/nginx/{manifest}"] = b"{}"
    assert hub.get(f"{NGINX}/manifests/{manifest}").status == 500


def test_local_and_mirrored_images_are_separate(hub, upstream):
    _, theirs = upstream.put("library/nginx", "1", b"theirs")
    own, layer = hub.push("captain/secret", "1", who="captain", layer=b"own")
    for rest in ("manifests/1", f"manifests/{own}", f"blobs/{layer}"):
        assert hub.get(f"/v2/captain/secret/{rest}").status == 401
        assert hub.get(f"/v2/captain/secret/{rest}?ns=docker.io").status == 404
        assert hub.get(f"/v2/mirror/docker.io/captain/secret/{rest}").status == 404
    assert hub.get(f"{NGINX}/blobs/{theirs}").status == 200
    response = hub.docker("captain/secret", "captain", "pull").get(
        f"/v2/captain/secret/blobs/{theirs}"
    )
    assert response.code == "BLOB_UNKNOWN"


def test_a_local_official_image_takes_precedence_over_the_upstream(hub, upstream):
    upstream.put("library/redis", "1", b"theirs")
    path = "/v2/library/redis/manifests/1"
    assert hub.get(path).status == 200
    assert hub.head(path).status == 401, "a push asks so what it may leave out"
    own, _ = hub.push("library/redis", "1", who="captain")
    assert hub.get(path).status == 401
    response = hub.docker("library/redis", "captain", "pull").get(path)
    assert response.headers["Docker-Content-Digest"] == own


def test_lists_are_passed_on_page_by_page(hub, upstream):
    path = "/v2/library/nginx/tags/list"
    response = hub.get(f"{path}?n=1&ns=docker.io")
    assert (response.json, response.headers["Content-Type"]) == (
        {"tags": ["1"]},
        "application/json",
    )
    assert response.headers["Link"] == f'<{path}?last=1&n=1&ns=docker.io>; rel="next"'
    assert hub.get(f"{NGINX}/tags/list?last=1&n=1").headers["Link"] is None
    assert hub.get(f"{NGINX}/referrers/{digest_of(b'x')}").code == "NAME_UNKNOWN"


def test_an_upstream_web_page_is_not_accepted_as_a_manifest(hub, upstream):
    """It would be shown as one of the hub's own."""
    upstream.manifests["library/nginx/page"] = b"<script>alert(1)</script>"
    assert hub.get(f"{NGINX}/manifests/page").status == 400


def test_unsupported_mirror_operations_are_refused(hub, upstream):
    assert hub.post(f"{NGINX}/blobs/uploads/").status == 405
    assert hub.delete(f"{NGINX}/manifests/1").status == 405
    assert hub.get(f"{NGINX}/manifests/missing").code == "MANIFEST_UNKNOWN"
    assert hub.get("/v2/mirror/quay.io/a/b/manifests/1").status == 401
    assert set(upstream.asked) == {"GET missing"}
