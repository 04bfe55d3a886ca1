"""The distribution API as a client sees it, endpoint by endpoint."""

import pytest
from sqlalchemy import select

from sampan.errors import Denied
from sampan.hub.db.schema import push_events, repositories, tags, uploads
from sampan.hub.v2.access import AllowAll, AuthChallenge
from unit.hub.running import RunningRegistry, index_of

BLOB = bytes(range(256)) * 100


def test_base_speaks_the_protocol(hub):
    for path in ("/v2/", "/v2"):
        answer = hub.get(path)
        assert answer.status == 200
        assert answer.headers["Docker-Distribution-Api-Version"] == "registry/2.0"


ERRORS = [
    ("GET", "/v2/{name}/tags/list", 404, "NAME_UNKNOWN"),
    ("GET", "/v2/{name}/manifests/none", 404, "MANIFEST_UNKNOWN"),
    ("GET", "/v2/{name}/manifests/-bad", 400, "TAG_INVALID"),
    ("GET", "/v2/{name}/manifests/sha256:12", 400, "DIGEST_INVALID"),
    ("GET", "/v2/{name}/manifests/md5:0123", 400, "DIGEST_INVALID"),
    ("GET", "/v2/{name}/blobs/sha256:" + 64 * "0", 404, "BLOB_UNKNOWN"),
    ("GET", "/v2/{name}/blobs/sha256:" + 64 * "G", 400, "DIGEST_INVALID"),
    ("DELETE", "/v2/{name}/blobs/sha256:" + 64 * "0", 404, "NAME_UNKNOWN"),
    ("GET", "/v2/{name}/blobs/uploads/none", 404, "BLOB_UPLOAD_UNKNOWN"),
    ("PATCH", "/v2/{name}/blobs/uploads/none", 404, "BLOB_UPLOAD_UNKNOWN"),
    ("PUT", "/v2/{name}/blobs/uploads/none", 404, "BLOB_UPLOAD_UNKNOWN"),
    ("DELETE", "/v2/{name}/blobs/uploads/none", 404, "BLOB_UPLOAD_UNKNOWN"),
    ("GET", "/v2/{name}/referrers/nonsense", 400, "DIGEST_INVALID"),
    ("POST", "/v2/{name}/blobs/uploads/?digest=sha256:1", 400, "DIGEST_INVALID"),
    ("POST", "/v2/{name}/blobs/uploads/?digest-algorithm=md5", 400, "DIGEST_INVALID"),
    ("POST", "/v2/Upper/blobs/uploads/", 400, "NAME_INVALID"),
    ("POST", "/v2/a//b/blobs/uploads/", 400, "NAME_INVALID"),
    ("POST", "/v2/" + "a/" * 128 + "a/blobs/uploads/", 400, "NAME_INVALID"),
    ("GET", "/v2/_catalog?n=x", 400, "PAGINATION_NUMBER_INVALID"),
    ("GET", "/v2/_catalog?n=-1", 400, "PAGINATION_NUMBER_INVALID"),
    ("POST", "/v2/{name}/tags/list", 405, "UNSUPPORTED"),
    ("PUT", "/v2/", 405, "UNSUPPORTED"),
    ("GET", "/v2/{name}/nothing/here", 404, "UNSUPPORTED"),
]


@pytest.mark.parametrize(("method", "path", "status", "code"), ERRORS)
def test_failures_have_the_protocol_s_codes(hub, method, path, status, code):
    answer = hub.call(method, path.format(name="never/made"))
    assert (answer.status, answer.code) == (status, code)
    assert answer.headers["Content-Type"].startswith("application/json")


def test_names_of_the_hub_s_own_api_are_no_repositories(hub):
    assert hub.post("/v2/users/x/blobs/uploads/").status == 404


def test_name_without_a_namespace(hub):
    digest = hub.push_image("1", name="alone")
    assert hub.get("/v2/alone/tags/list").json == {"name": "alone", "tags": ["1"]}
    assert hub.get(f"/v2/library/alone/manifests/{digest}").status == 200


def test_push_events_and_pull_counts(hub, name):
    digest = hub.push_image("v1", name=name)
    hub.push_image("v1", name=name)
    events = select(push_events.c.tag, push_events.c.digest).join(repositories)
    assert hub.select(events.where(repositories.c.name == name[2:])) == [("v1", digest)] * 2
    hub.get(f"/v2/{name}/manifests/v1")
    hub.head(f"/v2/{name}/manifests/v1")
    hub.get(f"/v2/{name}/manifests/{digest}")
    hub.run(hub.parts.pulls.flush())
    count = select(repositories.c.pull_count).where(repositories.c.name == name[2:])
    assert hub.read(lambda c: c.execute(count).scalar_one()) == 2


class _Members(AllowAll):
    """Nobody may read `secret/`, and only pushes of `me` to `mine/` are allowed."""

    async def authenticate(self, request):
        raise AuthChallenge('Basic realm="hub"')

    async def require(self, request, repository, action):
        if repository.startswith("secret/"):
            raise AuthChallenge('Basic realm="hub"')
        if action != "pull" and not repository.startswith("mine/"):
            raise Denied("requested access to the resource is denied")
        return "me"

    async def filter_listable(self, request, repositories):
        return frozenset(
            repository for repository in repositories if not repository.startswith("secret/")
        )


def test_access_is_checked_first_and_enforced(tmp_path):
    with RunningRegistry(tmp_path) as open_hub:
        digest = open_hub.push_blob(b"x", "secret/a")
        for repository in ("secret/a", "secret/b", "mine/a", "mine/b", "mine/c"):
            open_hub.push_image("1", name=repository)
    with RunningRegistry(tmp_path, access=_Members()) as hub:
        base = hub.get("/v2/")
        assert (base.status, base.code) == (401, "UNAUTHORIZED")
        assert base.headers["WWW-Authenticate"] == 'Basic realm="hub"'
        for path in (f"blobs/{digest}", "manifests/1", "tags/list", f"referrers/{digest}"):
            for repository in ("secret/a", "secret/none"):
                assert hub.get(f"/v2/{repository}/{path}").status == 401
        denied = hub.post("/v2/theirs/a/blobs/uploads/")
        assert (denied.status, denied.code) == (403, "DENIED")
        assert hub.mount(digest, "mine/a", "secret/a").status == 202
        listed = hub.get("/v2/_catalog?n=2")
        assert listed.json == {"repositories": ["mine/a", "mine/b"]}
        assert listed.headers["Link"] == '</v2/_catalog?n=2&last=mine%2Fb>; rel="next"'
        rest = hub.get("/v2/_catalog?n=2&last=mine/b")
        assert (rest.json, rest.headers["Link"]) == ({"repositories": ["mine/c"]}, None)


def test_uploads_resume_after_a_restart(tmp_path):
    with RunningRegistry(tmp_path) as hub:
        location = hub.open_upload(BLOB[:7000])
    with RunningRegistry(tmp_path) as hub:
        assert hub.get(location).headers["Range"] == "0-6999"
        answer = hub.patch(location, BLOB[7000:], Content_Range=f"7000-{len(BLOB) - 1}")
        assert answer.status == 202
        assert hub.finish(location, BLOB).status == 201
        assert hub.has_blob(BLOB)
        assert hub.select(select(uploads)) == []


def test_abandoned_sessions_are_evicted_from_memory_but_can_resume(tmp_path, monkeypatch):
    monkeypatch.setattr("sampan.hub.v2.uploads.MAX_CACHED_SESSIONS", 10)
    with RunningRegistry(tmp_path) as hub:
        first = hub.open_upload(BLOB)
        for _ in range(15):
            hub.open_upload()
        assert len(hub.parts.uploads._sessions) <= 10
        assert hub.finish(first, BLOB).status == 201


def test_a_pull_by_digest_counts_as_a_pull_of_its_tag(hub, name):
    inside = hub.push_image("one", name=name)
    hub.push_manifest(index_of(inside), "all", name)
    hub.push_image("other", b"other", name)
    hub.get(f"/v2/{name}/manifests/{inside}")
    hub.run(hub.parts.pulls.flush())
    pulled = select(tags.c.name).join(repositories).where(tags.c.pulled_ns.is_not(None))
    mine = pulled.where(repositories.c.name == name[2:])
    assert {row.name for row in hub.select(mine)} == {"one", "all"}
