"""The HTTP API as tools of Docker's hub use it."""

import json

import pytest

from sampan.hub.accounts import users
from sampan.hub.api.routes import ENDPOINTS
from unit.hub.running import INDEX, index_of
from unit.hub.whole import PASSWORD, Tool, basic

REPOSITORY_FIELDS = """
user name namespace repository_type status status_description description is_private is_automated
can_edit star_count pull_count last_updated date_registered collaborator_count affiliation hub_user
has_starred full_description permissions media_types content_types categories
immutable_tags_settings storage_size
"""
TAG_FIELDS = """
creator id images last_updated last_updater last_updater_username name repository full_size v2
tag_status tag_last_pulled tag_last_pushed media_type content_type digest
"""


def test_the_login_response_matches_docker_hub(harbour):
    nobody = Tool(harbour)
    wrong = nobody.post("/v2/users/login/", username="alice", password="wrong-one")
    assert wrong.status == 401
    assert wrong.json["detail"] == "incorrect username or password"
    right = nobody.post("/v2/users/login", username="alice", password=PASSWORD).json
    newer = nobody.post("/v2/auth/token", identifier="alice", secret=PASSWORD).json
    for scheme, token in (("JWT", right["token"]), ("Bearer", newer["access_token"])):
        answer = harbour.get("/v2/user/", Authorization=f"{scheme} {token}")
        assert answer.json["username"] == "alice"
    assert harbour.get("/v2/user", Authorization=basic("alice")).status == 200
    assert harbour.get("/v2/user").status == 401
    assert harbour.post("/v2/users/login", b"{nonsense").status == 400


def test_repository_lifecycle(harbour, alice, eve):
    texts = {"description": "A shelf", "full_description": "# Shelf"}
    made = alice.post(
        "/v2/repositories/", namespace="alice", name="shelf", is_private=True, **texts
    )
    assert made.status == 201
    assert set(made.json) == set(REPOSITORY_FIELDS.split())
    assert made.json["permissions"] == {"read": True, "write": True, "admin": True}
    path = "/v2/repositories/alice/shelf"
    again = alice.post("/v2/namespaces/alice/repositories", name="shelf")
    assert again.status == 409
    for hidden in (eve, Tool(harbour)):
        for method, tail in (("GET", ""), ("GET", "/tags"), ("HEAD", ""), ("GET", "/tags/v1/")):
            assert hidden.call(method, path + tail).status == 404
    assert eve.patch(path, description="mine").status == 404
    assert eve.delete(path).status == 404
    assert Tool(harbour).patch(path, description="mine").status == 401
    assert alice.patch(path + "/privacy/", is_private=False).status == 200
    assert eve.get(path).json["description"] == "A shelf"
    assert eve.patch(path, description="mine").status == 403
    assert eve.delete(path).status == 403
    changed = alice.patch(path + "/", full_description="# New").json
    assert (changed["description"], changed["full_description"]) == ("A shelf", "# New")
    assert alice.patch(path, description="x" * 101).status == 400
    assert eve.post(path + "/stars/").status == 204
    assert alice.get(path).json["star_count"] == 1
    assert eve.get(path).json["has_starred"]
    assert eve.delete(path + "/stars").status == 204
    assert alice.delete(path + "/").status == 202
    assert alice.get(path).status == 404


@pytest.mark.parametrize("name", ["", "UPPER", "a b", "-x", "x/", "../x", "a" * 201])
def test_bad_repository_names(alice, name):
    assert alice.post("/v2/repositories", namespace="alice", name=name).status == 400


def test_namespace_ownership(harbour, alice, eve):
    assert eve.post("/v2/repositories", namespace="alice", name="x").status == 403
    assert eve.post("/v2/repositories", namespace="ghost", name="x").status == 404
    edith = Tool(harbour, "edith")
    assert edith.post("/v2/repositories", namespace="yard", name="boat").status == 201
    assert edith.delete("/v2/repositories/yard/boat").status == 403, "editors don't delete"
    assert alice.delete("/v2/repositories/yard/boat").status == 202


def test_tags(harbour, alice, eve):
    for tag in ("v1", "v2", "latest"):
        digest, _ = harbour.push("alice/tagged", tag, who="alice")
    base = "/v2/repositories/alice/tagged/tags"
    page = eve.get(base + "/?page_size=2").json
    assert page["count"] == 3
    assert [tag["name"] for tag in page["results"]] == ["latest", "v2"]
    assert page["previous"] is None
    tag = page["results"][0]
    own = {"artifact_type", "attached", "subject"}
    assert set(tag) - own == set(TAG_FIELDS.split())
    assert tag["last_updater_username"] == "alice"
    assert tag["images"][0]["digest"] == tag["digest"] == digest
    assert (tag["images"][0]["architecture"], tag["images"][0]["os"]) == ("arm64", "linux")
    assert tag["full_size"] > 0
    last = eve.get(page["next"].partition(str(harbour.port))[2]).json
    assert [tag["name"] for tag in last["results"]] == ["v1"]
    assert last["next"] is None
    assert eve.get(base + "?page=9").status == 404
    assert eve.get(base + "?page=x").status == 400
    assert eve.get(base + "?ordering=name").json["results"][0]["name"] == "latest"
    assert eve.get(base + "?name=v").json["count"] == 2
    namespaced = "/v2/namespaces/alice/repositories/tagged/tags"
    assert eve.head(namespaced + "/v1").status == 200
    assert eve.head(namespaced + "/v9").status == 404
    assert eve.delete(base + "/v1/").status == 403
    assert alice.delete(base + "/v1/").status == 204
    assert alice.delete(base + "/v1/").status == 404
    assert eve.get(base).json["count"] == 2


def test_the_platforms_of_an_index(harbour, eve):
    """Attestations that build tools add aren't platforms."""
    docker = harbour.docker("alice/many", "alice")
    children = [docker.push_image("", layer) for layer in (b"1", b"2")]
    arm = {"os": "linux", "architecture": "arm", "variant": "v7"}
    known = [arm, {"os": "unknown", "architecture": "unknown"}]
    docker.push_manifest(index_of(*children, platforms=known), "all")
    tag = eve.get("/v2/repositories/alice/many/tags/all").json
    assert tag["media_type"] == INDEX
    shown = [(image["digest"], image["architecture"], image["variant"]) for image in tag["images"]]
    assert shown == [(children[0], "arm", "v7")]
    assert tag["full_size"] == tag["images"][0]["size"] > 0
    page = harbour.get("/r/alice/many/tags/all")
    assert "linux/arm/v7" in page
    assert "unknown/unknown" not in page


def test_lists_and_search_hide_what_is_private(harbour, alice, eve):
    alice.post("/v2/repositories", name="hidden-cove", is_private=True)
    alice.post("/v2/repositories", name="open-cove", description="Sandy beach")

    def names(tool, path):
        return {row.get("repo_name") or row["name"] for row in tool.get(path).json["results"]}

    for path in ("/v2/repositories/alice/", "/v2/namespaces/alice/repositories"):
        assert {"hidden-cove", "open-cove"} <= names(alice, path + "?page_size=100")
        assert "hidden-cove" not in names(eve, path + "?page_size=100")
    search = "/v2/search/repositories/?query=cove"
    assert names(eve, search) == names(eve, "/v1/search?q=BEACH") == {"alice/open-cove"}
    assert names(alice, search) == {"alice/open-cove", "alice/hidden-cove"}
    answer = harbour.get("/v1/search?q=cove&n=5").json
    (row,) = answer["results"]
    assert (answer["num_results"], row["name"]) == (1, "alice/open-cove")
    assert (row["description"], row["is_official"]) == ("Sandy beach", False)
    assert names(eve, "/v1/search?q=co%25ve") == set(), "% is no wildcard"
    for number in ("0", "9" * 5000):
        assert eve.get(f"/v1/search?q=x&n={number}").status == 400


def test_access_tokens(harbour, alice, eve):
    made = alice.make_token("repo:write", "CI")
    assert made.status == 201
    secret = made.json["token"]
    path = "/v2/access-tokens/" + made.json["uuid"]
    assert alice.get(path).json["token"] == ""
    assert eve.get(path).status == 404
    page = alice.get("/v2/access-tokens?page_size=100").json
    assert secret not in json.dumps(page)
    assert page["active_count"] >= 1
    by_token = Tool(harbour, "alice", secret)
    assert by_token.get("/v2/user").status == 200
    assert by_token.get("/v2/access-tokens").status == 403, "tokens don't make tokens"
    answer = by_token.make_token("repo:admin")
    assert answer.status == 403
    assert by_token.patch("/v2/repositories/alice/x", description="").status == 404
    assert alice.patch(path, is_active=False).json["is_active"] is False
    assert by_token.get("/v2/user").status == 401, "what it was exchanged for ends, too"
    assert alice.delete(path).status == 204
    assert alice.get(path).status == 404
    for label, scopes in (("", ["repo:read"]), ("x", ["root"]), ("x", [])):
        assert alice.post("/v2/access-tokens", token_label=label, scopes=scopes).status == 400
    for end in ("2001-01-01T00:00:00Z", "soon"):
        assert alice.make_token("repo:read", expires_at=end).status == 400


def test_organisations(harbour, alice, eve):
    owner = alice
    member = Tool(harbour, "max")
    assert eve.get("/v2/orgs/yard").json["orgname"] == "yard"
    assert eve.get("/v2/orgs/yard/members").status == 404
    assert member.get("/v2/orgs/yard/members").json["count"] == 3
    roles = member.get("/v2/orgs/yard/members?search=edi").json["results"]
    assert [(row["username"], row["role"]) for row in roles] == [("edith", "Editor")]
    assert member.put("/v2/orgs/yard/members/eve", role="owner").status == 403
    assert owner.put("/v2/orgs/yard/members/eve", role="member").status == 200
    assert eve.get("/v2/user/orgs/").json["results"][0]["orgname"] == "yard"
    assert owner.put("/v2/orgs/yard/members/alice", role="member").status == 409
    assert owner.delete("/v2/orgs/yard/members/alice").status == 409
    groups = "/v2/orgs/yard/groups"
    assert member.post(groups, name="riggers").status == 403
    assert owner.post(groups, name="riggers", description="ropes").status == 201
    assert owner.post(groups, name="riggers").status == 409
    assert owner.post(groups + "/riggers/members", member="eve").status == 200
    assert owner.post(groups + "/riggers/members", member="bob").status == 404
    people = member.get(groups + "/riggers/members").json["results"]
    assert [row["username"] for row in people] == ["eve"]
    assert owner.patch(groups + "/riggers", name="sails").json["description"] == "ropes"
    assert owner.put(groups + "/sails", name="sails").json["description"] == ""
    assert owner.delete(groups + "/sails/members/eve").status == 204
    assert owner.delete(groups + "/sails").status == 204
    table = owner.get("/v2/orgs/yard/members/export")
    assert table.headers["Content-Type"].startswith("text/csv")
    assert "eve" in table.body.decode()
    assert owner.delete("/v2/orgs/yard/members/eve").status == 204


def test_unimplemented_endpoints_are_reported(alice):
    for answer in (alice.get("/v2/scim/2.0/Users"), alice.put("/v2/orgs/yard/settings")):
        assert (answer.status, "not supported" in answer.json["detail"]) == (501, True)


def test_the_registry_and_the_api_share_v2(harbour, alice):
    assert harbour.get("/v2/").json["errors"][0]["code"] == "UNAUTHORIZED"
    assert "detail" in harbour.get("/v2/users/nobody").json
    made = harbour.docker("alice/users", "alice").begin()
    assert made.status == 202


def test_openapi_describes_every_path(harbour):
    described = harbour.get("/api/openapi.json").json
    assert described["openapi"].startswith("3.0")
    operations = {
        (method.upper(), path): operation["operationId"]
        for path, item in described["paths"].items()
        for method, operation in item.items()
    }
    assert operations.keys() == {(endpoint.method, endpoint.path) for endpoint in ENDPOINTS}
    assert len(set(operations.values())) == len(operations)
    body = described["paths"]["/v2/invites/bulk"]["post"]["requestBody"]["content"]
    assert body["application/json"]["schema"]["required"] == ["org", "invitees"]


def test_form_bodies_are_accepted_like_json(harbour):
    """`curl -d username=...`, and `--data-urlencode full_description@README.md`."""

    def call(method, path, header="", **fields):
        return harbour.post_form(path, fields, method, Authorization=header)

    token = call("POST", "/v2/users/login/", username="bob", password=PASSWORD).json["token"]
    header = f"JWT {token}"
    made = call("POST", "/v2/repositories/", header, name="formed", is_private="true")
    assert (made.status, made.json["is_private"]) == (201, True)
    readme = "# Formed\n\n100 % & more"
    changed = call("PATCH", "/v2/repositories/bob/formed/", header, full_description=readme)
    assert changed.json["full_description"] == readme
    assert call("POST", "/v2/repositories/", header, name="x", is_private="maybe").status == 400


def test_not_found_errors_are_json(harbour):
    for method, path in (("POST", "/v2/orgs"), ("GET", "/v2/users/a/b/c"), ("PUT", "/v2/user")):
        answer = harbour.call(method, path)
        assert (answer.status, answer.json["detail"]) == (404, f"there is no {method} {path} here")


def test_a_removed_account_takes_its_stars_along(harbour, alice):
    alice.post("/v2/repositories/", namespace="alice", name="starred", is_private=False)
    path = "/v2/repositories/alice/starred"
    harbour.user("admirer")
    for user in (alice, Tool(harbour, "admirer")):
        assert user.post(path + "/stars/").status == 204
    harbour.write(users.remove, "admirer")
    assert alice.get(path).json["star_count"] == 1
    alice.delete(path)
