"""Logins: in config.json, in a variable, or with a docker-credential-* program (a script)."""

import base64
import json

import pytest

from support.programs import write_script

MINE, ENTRY = ({"auth": base64.b64encode(pair).decode()} for pair in (b"me:secret", b"ci:token"))
SENT = {"username": "me", "password": "secret", "serveraddress": "reg.example"}
HELPER = """\
# a credential helper in a directory; what it was asked goes to its log
here=$(dirname "$0")/kept; mkdir -p "$here"
input=$(cat); echo "$1 $input" >> "$here/../log"
case $1 in
store) key=$(echo "$input" | sed 's/.*"ServerURL": *"\\([^"]*\\)".*/\\1/' | tr / _)
     echo "$input" > "$here/$key" ;;
get) f="$here/$(echo "$input" | tr / _)"
     [ -e "$f" ] && exec cat "$f"; echo "credentials not found in native keychain"; exit 1 ;;
erase) f="$here/$(echo "$input" | tr / _)"
     [ -e "$f" ] && exec rm "$f"; echo "credentials not found in native keychain"; exit 1 ;;
list) echo "{\\"$(ls "$here" | head -n 1)\\": \\"me\\"}" ;;
esac
"""


@pytest.fixture
def helper(tmp_path, monkeypatch):
    """Its log, as lines."""
    programs = tmp_path / "programs"
    for name in ("box", "chest"):
        write_script(programs / f"docker-credential-{name}", HELPER)
    monkeypatch.setenv("PATH", f"{programs}:/usr/bin:/bin")
    return lambda: (programs / "log").read_text().splitlines()


def login(sampan, engine, token=""):
    engine.on("POST", "/auth", {"Status": "Login Succeeded", "IdentityToken": token})
    return sampan("login -u me --password-stdin reg.example", stdin=b"secret\n")


def auth_header(request):
    return json.loads(base64.urlsafe_b64decode(request.headers["x-registry-auth"]))


def test_login_and_logout_keep_credentials_in_the_file(sampan, engine):
    sampan.configure(psFormat="x")
    assert login(sampan, engine)[:2] == (0, "Login Succeeded\n")
    assert engine.sent["password"] == "secret"
    assert sampan.read_config() == {"psFormat": "x", "auths": {"reg.example": MINE}}
    assert (sampan.home / "config.json").stat().st_mode & 0o777 == 0o600
    assert sampan("logout reg.example").status == 0
    assert sampan.read_config()["auths"] == {}


def test_pull_sends_the_registrys_credentials(sampan, engine):
    sampan.configure(auths={"https://reg.example/v1/": MINE})
    sampan("pull reg.example/a/b")
    assert auth_header(engine.requests[0]) == SENT


def test_a_login_is_kept_by_the_helper_and_used(sampan, engine, helper):
    sampan.configure(credsStore="box")
    outcome = login(sampan, engine)
    assert outcome.status == 0, outcome.err
    assert "unencrypted" not in outcome.err
    assert sampan.read_config() == {"credsStore": "box", "auths": {"reg.example": {}}}
    kept = {"ServerURL": "reg.example", "Username": "me", "Secret": "secret"}
    assert json.loads(helper()[-1].removeprefix("store ")) == kept

    sampan("push", "reg.example/x:y")
    assert helper()[-1] == "get reg.example"
    assert auth_header(engine.requests[-1]) == SENT
    outcome = sampan("login", "reg.example")
    assert outcome.out == "Login Succeeded\n"
    assert "Authenticating with existing credentials" in outcome.err

    outcome = sampan("logout", "reg.example")
    assert outcome.out == "Removing login credentials for reg.example\n"
    assert helper()[-1] == "erase reg.example"
    assert sampan.read_config()["auths"] == {}
    sampan("push", "reg.example/x:y")
    assert engine.requests[-1].headers["x-registry-auth"] == "e30="


def test_an_identity_token_is_marked(sampan, engine, helper):
    sampan.configure(credHelpers={"reg.example": "chest"}, credsStore="box")
    assert login(sampan, engine, "tok").status == 0
    kept = {"ServerURL": "reg.example", "Username": "<token>", "Secret": "tok"}
    assert json.loads(helper()[-1].removeprefix("store ")) == kept
    sampan("push", "reg.example/x:y")
    assert auth_header(engine.requests[-1])["identitytoken"] == "tok"


def test_a_missing_helper_is_reported(sampan, engine):
    sampan.configure(credHelpers={"reg.example": "nosuch"})
    outcome = login(sampan, engine)
    assert outcome.status == 1
    assert (
        "error storing credentials - err: "
        'exec: "docker-credential-nosuch": executable file not found in $PATH, out: ``'
    ) in outcome.err


def test_search_shows_what_the_registry_found(sampan, engine):
    sampan.configure(auths={"https://index.docker.io/v1/": MINE})
    results = [
        {"name": "me/boat", "description": "x" * 50, "star_count": 1, "is_official": False},
        {"name": "boat", "description": "", "star_count": 7, "is_official": True},
    ]
    engine.on("GET", "/images/search", results)
    outcome = sampan("search", "--limit", "5", "-f", "stars=1", "boat")
    assert [line.rstrip() for line in outcome.out.splitlines()] == [
        f"{'NAME':10}{'DESCRIPTION':48}STARS     OFFICIAL",
        f"{'boat':10}{'':48}7         [OK]",
        f"{'me/boat':10}{'x' * 44 + '…':48}1",
    ]
    (request,) = engine.requests
    assert request.query == {"term": "boat", "limit": "5", "filters": '{"stars":{"1":true}}'}
    assert auth_header(request)["username"] == "me"
    outcome = sampan("search", "--format", "{{.Name}} {{.StarCount}}", "boat")
    assert outcome.out == "boat 7\nme/boat 1\n"


def test_credentials_of_the_environment_come_first(sampan, engine):
    sampan.configure(auths={"reg.example": MINE})
    engine.on("POST", "/images/create", {"status": "done"})
    variable = {"DOCKER_AUTH_CONFIG": json.dumps({"auths": {"reg.example": ENTRY}})}
    assert sampan("pull", "reg.example/x", **variable).status == 0
    assert auth_header(engine.requests[-1])["username"] == "ci"
    assert sampan("pull", "other.example/x", **variable).status == 0
    assert auth_header(engine.requests[-1]) == {}


@pytest.mark.parametrize(
    "value",
    ["secret", "[]", json.dumps({"auths": {"reg.example": {"auth": "secret"}}}),
     json.dumps({"auths": {"reg.example": ENTRY | {"email": "secret"}}}),
     json.dumps({"auths": {}, "credsStore": "secret"})],
)  # fmt: skip
def test_invalid_environment_credentials_are_reported_without_showing_them(sampan, engine, value):
    sampan.configure(auths={"reg.example": MINE})
    engine.on("POST", "/images/create", {"status": "done"})
    outcome = sampan("pull", "reg.example/x", DOCKER_AUTH_CONFIG=value)
    assert outcome.err.count("DOCKER_AUTH_CONFIG") == 1
    assert "secret" not in outcome.err
    assert auth_header(engine.requests[-1])["username"] == "me"
