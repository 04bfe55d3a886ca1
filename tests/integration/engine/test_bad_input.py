"""Malformed archives, images, registries, Dockerfiles: Docker's words, and nothing left behind."""

import gzip
import json
import os
import tarfile
from contextlib import closing

import pytest

from integration.engine.scenes import refuse
from integration.harness import busybox_rootfs
from integration.scripted_registry import ScriptedRegistry, digest_of, layer_tar
from integration.wholeness import flaws
from support.tarballs import make_tar, member, packed, symlink

SECRET = b"not for containers"
UNVERIFIED = "filesystem layer verification failed for digest sha256:"
PARSE_ERROR = "dockerfile parse error on line"


def hard_link(name, target):
    return member(name, kind=tarfile.LNKTYPE, link=target)


@pytest.fixture
def engine(file_engine):
    """What a test leaves in it is an error."""
    engine = file_engine
    before = engine.call("GET", "/images/json?all=1")
    engine.call("POST", "/containers/create?name=box", {"Image": "busybox"})
    yield engine
    engine.call("DELETE", "/containers/box?force=1")
    engine.call("POST", "/build/prune?all=1")  # steps of builds that failed
    engine.call("POST", "/images/prune")
    after = engine.call("GET", "/images/json?all=1")
    assert [entry["Id"] for entry in after] == [entry["Id"] for entry in before]
    assert engine.call("GET", "/containers/json?all=1") == []
    assert flaws(engine) == []
    assert "Traceback" not in engine.log.read_text()


# --- archives ---------------------------------------------------------------------------------


def list_harmful(outside):
    escaped = member("way/escaped", b"x")
    up = "../../../../../.."
    return {
        "dotdot": [member(f"{up}{outside}/escaped", b"x")],
        "symlink": [symlink("way", f"{outside}"), escaped],
        "relative_symlink": [symlink("way", f"{up}/{outside}"), escaped],
        "link_over_link": [
            symlink("way", f"{outside}/secret"),
            member("way", b"overwritten"),
            hard_link("copy", "way"),
            member("copy", b"overwritten"),
        ],
        "hard_link": [hard_link("copy", f"{up}{outside}/secret")],
        "absolute_hard_link": [hard_link("copy", f"{outside}/secret")],
        "hard_link_through_symlink": [
            symlink("way", f"{outside}"),
            hard_link("copy", "way/secret"),
        ],
        "root_symlink": [symlink("way", "/"), member(f"way{outside}/escaped", b"x")],
        "self_symlink": [symlink("way", "way"), escaped],
    }


def _offer(engine, *words, stdin=None, image="evil"):
    """Tell whether the command made `image`, and remove that."""
    done = engine.docker(*words, stdin=stdin, check=False)
    if done.returncode == 0:
        engine.call("DELETE", f"/images/{image}")
    return done.returncode == 0


def _copy(engine, data):
    return engine.docker("cp", "-", "box:/tmp", stdin=data, check=False).returncode == 0


def _import(engine, data):
    return _offer(engine, "import", "-", "evil", stdin=data)


def _context(engine, data):
    first = make_tar({"Dockerfile": b"FROM busybox\nCOPY . /copied\n"})
    return _offer(engine, "build", "-t", "evil", "-", stdin=first[:1024] + data)


def _add(engine, data):
    context = make_tar({"Dockerfile": b"FROM busybox\nADD evil.tar /added/\n", "evil.tar": data})
    return _offer(engine, "build", "-t", "evil", "-", stdin=context)


def _pull(engine, data):
    with ScriptedRegistry() as registry:
        name = registry.add("evil", data)
        return _offer(engine, "pull", name, image=name)


@pytest.mark.parametrize("feed", [_copy, _import, _context, _add, _pull])
@pytest.mark.parametrize("name", list_harmful(""))
def test_archives_change_nothing_outside_of_their_target(engine, tmp_path, name, feed):
    (tmp_path / "secret").write_bytes(SECRET)
    taken = feed(engine, packed(*list_harmful(tmp_path)[name]))
    assert [path.name for path in tmp_path.iterdir()] == ["secret"]
    assert (tmp_path / "secret").read_bytes() == SECRET
    if name in {"hard_link", "absolute_hard_link", "hard_link_through_symlink"}:
        assert not taken


@pytest.mark.parametrize("form", ["truncated", "header", "noise", "gzip", "empty_json", "missing"])
def test_damaged_archives_are_refused_by_load(engine, form):
    _, saved = engine.request("GET", "/images/busybox/get")
    manifest = [{"Config": "nosuch.json", "RepoTags": ["evil:latest"], "Layers": ["nosuch.tar"]}]
    data, message = {
        "truncated": (saved[: len(saved) // 2], "unexpected EOF"),
        "header": (saved[:100], "unexpected EOF"),
        "noise": (os.urandom(5000), "invalid tar header"),
        "gzip": (gzip.compress(saved)[:5000], "unexpected EOF"),
        "empty_json": (make_tar({"manifest.json": b"{}"}), "manifest.json"),
        "missing": (make_tar({"manifest.json": json.dumps(manifest).encode()}), "nosuch.json"),
    }[form]
    assert message in refuse(engine.docker, "load", stdin=data)


def test_load_refuses_layers_that_do_not_match_the_config(engine):
    config = {"os": "linux", "architecture": "amd64"}
    config["rootfs"] = {"type": "layers", "diff_ids": [digest_of(b"something else")]}
    manifest = [{"Config": "c.json", "RepoTags": ["evil:latest"], "Layers": ["l.tar"]}]
    texts = {"c.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
    data = make_tar({"l.tar": layer_tar({"file": b"x"}), **texts})
    assert "expected" in refuse(engine.docker, "load", stdin=data)


@pytest.mark.parametrize(
    ("data", "message"),
    [(b"\1" * 5000, "invalid tar header"), (busybox_rootfs()[:100_000], "unexpected EOF")],
)
def test_damaged_archives_are_refused_by_import_and_cp(engine, data, message):
    for argv in (("import", "-", "evil"), ("cp", "-", "box:/tmp")):
        assert message in refuse(engine.docker, *argv, stdin=data)


# --- registries -------------------------------------------------------------------------------


def _altered(handler, blob):
    handler.answer(blob[:-1] + bytes([blob[-1] ^ 1]))


def _cut_off(handler, blob):
    handler.begin(len(blob))
    handler.wfile.write(blob[: len(blob) // 2])
    handler.close_connection = True


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        (_altered, UNVERIFIED),
        (lambda handler, _: handler.answer(gzip.compress(layer_tar({"trojan": b"x"}))), UNVERIFIED),
        (lambda handler, blob: handler.answer(blob[: len(blob) // 2]), UNVERIFIED),
        (_cut_off, "unexpected EOF"),
        (lambda handler, _: handler.send_error(404), "404"),
    ],
)
def test_pull_rejects_a_mismatched_layer(engine, fault, message):
    with ScriptedRegistry() as registry:
        name = registry.add(
            "app", layer_tar({"small": b"x"}), layer_tar({"big": os.urandom(100_000)})
        )
        registry.faults[registry.layers_of("app")[1]] = fault
        assert message in refuse(engine.docker, "pull", name)
        registry.faults.clear()
        engine.docker("pull", name)
    engine.docker("rmi", name)


def test_pull_rejects_a_mismatched_manifest_or_config(engine):
    with ScriptedRegistry() as registry:
        name = registry.add("app", layer_tar({"small": b"x"}))
        good = registry.manifests["app/latest"]
        registry.manifests[f"app/{digest_of(good)}"] = good + b" "
        by_digest = f"{registry.host}/app@{digest_of(good)}"
        done = engine.docker("pull", by_digest, check=False)
        assert "manifest verification failed for digest sha256:" in done.stderr
        config = json.loads(good)["config"]["digest"]
        registry.faults[config] = _altered
        done = engine.docker("pull", name, check=False)
        assert "image config verification failed for digest sha256:" in done.stderr
        for body in (b"", b"{}", b"[]", b"not json", good.replace(b"sha256:", b"sha1:")):
            registry.manifests["app/latest"] = body
            assert engine.docker("pull", name, check=False).returncode == 1
        missing = engine.docker("pull", f"{registry.host}/nosuch", check=False)
        assert f"manifest for {registry.host}/nosuch:latest not found" in missing.stderr


# --- builds -----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "status", "message"),
    [
        ("FROM busybox\n\nRUNN x\n", 1, f"{PARSE_ERROR} 3: unknown instruction: RUNN"),
        ("FROM\n", 1, f"{PARSE_ERROR} 1: FROM requires either one or three arguments"),
        ("FROM busybox\nCOPY\n", 1, f"{PARSE_ERROR} 2: COPY requires at least two"),
        ("FROM busybox\nRUN --nosuch x\n", 1, f"{PARSE_ERROR} 2: Unknown flag: nosuch"),
        ("FROM busybox AS 1x\n", 1, 'line 1: invalid name for build stage: "1x"'),
        ("RUN x\n", 1, "no build stage in current context"),
        ("", 1, "the Dockerfile (Dockerfile) cannot be empty"),
        ("FROM busybox\nCOPY nosuch /\n", 1, "COPY failed: file not found in build context"),
        ("FROM busybox\nCOPY ../x /\n", 1, "stat x: file does not exist"),
        ("FROM busybox\nEXPOSE foo\n", 1, "Invalid containerPort: foo"),
        ("FROM busybox\nRUN exit 7\n", 7, "returned a non-zero code: 7"),
        ('FROM busybox\nRUN ["nosuch"]\n', 1, "executable file not found"),
        ("FROM busybox\nUSER nosuch\nRUN true\n", 1, "unable to find user nosuch"),
        ("FROM Bad\n", 1, "must be lowercase"),
    ],
)
def test_dockerfile_errors_are_reported_with_their_line(engine, text, status, message):
    context = make_tar({"Dockerfile": text.encode()})
    assert message in refuse(
        engine.docker, "build", "-t", "half", "-", stdin=context, status=status
    )


def test_failing_steps_show_all_that_they_wrote(engine):
    text = b"FROM busybox\nRUN for i in 1 2 3 4 5; do echo said $i >&2; usleep 500; done; exit 3\n"
    context = make_tar({"Dockerfile": text})
    for _ in range(5):
        done = engine.docker("build", "-", stdin=context, check=False)
        assert done.returncode == 3
        assert done.stdout.count("said ") == 6, done.stdout  # the instruction is shown, too


# --- the API ----------------------------------------------------------------------------------


CREATE = "POST /v1.51/containers/create"


@pytest.mark.parametrize(
    ("request_line", "body", "status"),
    [
        ("POST /v1.51/containers/create", b"{", 400),
        ("POST /v1.51/containers/create", b'{"Image": 5}', 400),
        ("POST /v1.51/containers/create", b'{"Image": "busybox", "HostConfig": []}', 400),
        ("POST /v1.51/containers/nosuch/start", b"", 404),
        ("POST /v1.51/containers/box/resize?h=x&w=y", b"", 400),
        ("POST /v1.51/containers/box/kill?signal=NOSUCH", b"", 400),
        ("GET /v1.51/containers/json?filters=nonsense", b"", 400),
        ("GET /v1.51/containers/json?limit=x", b"", 400),
        ("GET /v1.51/containers/..%2f..%2fetc/json", b"", 404),
        ("GET /v1.51/images/..%2f..%2fetc/json", b"", 400),
        ("GET /v1.51/nosuch", b"", 404),
        ("GET /v9.99/info", b"", 400),
        ("GET /v1.0/info", b"", 400),
        ("PUT /v1.51/containers/box/archive?path=/nosuch", b"", 404),
        ("POST /v1.51/volumes/create", b'{"Name": "../x"}', 400),
        ("POST /v1.51/networks/create", b'{"Name": ""}', 400),
        (CREATE, b'{"Image": "busybox", "HostConfig": {"Memory": 1180591620717411303424}}', 400),
        (CREATE, b'{"Image": "busybox", "HostConfig": {"ConsoleSize": [1, 2, 3]}}', 400),
        (CREATE, b'{"Image": "busybox", "HostConfig": {"Binds": ["/no\\u0000such:/x"]}}', 400),
        ("POST /v1.51/containers/box/exec", b'{"Cmd": ["a"], "ConsoleSize": [1]}', 400),
        ("POST /v1.51/containers/box/exec", b'{"Cmd": ["a"], "ConsoleSize": [-1, 1]}', 400),
    ],
)
def test_invalid_requests_get_a_4xx(engine, request_line, body, status):
    with closing(engine.http()) as connection:
        connection.request(*request_line.split(), body, {"Content-Type": "application/json"})
        answer = connection.getresponse()
        assert (answer.status, bool(json.load(answer)["message"])) == (status, True)
