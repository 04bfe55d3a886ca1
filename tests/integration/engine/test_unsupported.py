"""What isn't built is refused with its name, never answered as if it had been done."""

import json

import pytest

ARM = "linux/arm64"


@pytest.fixture
def box(engine, cleaned):
    engine.call("POST", "/containers/create?name=box", {"Image": "busybox", "User": "1:1"})
    return "box"


@pytest.mark.parametrize(
    ("line", "body", "message"),
    [
        ("GET /containers/box/checkpoints", None, "checkpoints"),
        ("POST /containers/box/checkpoints", {}, "checkpoints"),
        ("DELETE /containers/box/checkpoints/one", None, "checkpoints"),
        ("POST /containers/box/start?checkpoint=one", None, "checkpoint"),
        ("GET /plugins/privileges?remote=x", None, "managed plugins"),
        ("POST /plugins/pull?remote=x", [], "managed plugins"),
        ("POST /plugins/create?name=x", None, "managed plugins"),
        ("POST /volumes/create", {"Name": "v1", "ClusterVolumeSpec": {}}, "cluster volumes"),
    ],
)
def test_an_unimplemented_endpoint(engine, box, line, body, message):
    method, path = line.split()
    status, content = engine.request(method, f"/v1.51{path}", body)
    text = json.loads(content)["message"]
    assert (status, message in text) == (501, True), text
    assert engine.read_state(box)["Status"] == "created"
    assert "v1" not in engine.docker("volume", "ls", "-q").stdout.split()


@pytest.mark.parametrize("command", ["save", "push", "rmi", "history", "inspect"])
def test_an_image_of_another_platform_than_asked_for(engine, command):
    engine.docker("tag", "busybox", "localhost:1/mine")
    words = ["image", "rm" if command == "rmi" else command, "--platform", ARM, "localhost:1/mine"]
    failed = engine.docker(*words, check=False)
    assert failed.returncode == 1
    assert f"does not match the specified platform ({ARM})" in failed.stderr
    assert engine.docker("rmi", "localhost:1/mine").stdout.startswith("Untagged")


def test_an_archive_of_another_platform_than_asked_for(engine, tmp_path):
    archive = tmp_path / "image.tar"
    engine.docker("tag", "busybox", "t-platform")
    engine.docker("save", "-o", archive, "t-platform")
    engine.docker("rmi", "t-platform")
    failed = engine.docker("load", "--platform", ARM, "-i", archive, check=False)
    assert f"requested platform ({ARM}) does not match" in failed.stderr
    assert engine.docker("images", "-q", "t-platform").stdout == ""
    here = engine.docker("version", "-f", "{{.Server.Os}}/{{.Server.Arch}}").stdout.strip()
    engine.docker("load", "--platform", here, "-i", archive)
    engine.docker("rmi", "--platform", here, "t-platform")


def test_cp_gives_files_to_the_containers_user_when_asked_to(engine, box, tmp_path):
    (tmp_path / "f").write_text("x")
    engine.docker("cp", tmp_path / "f", f"{box}:/plain")
    engine.docker("cp", "-a", tmp_path / "f", f"{box}:/own")
    engine.docker("commit", box, "t-owned")
    owners = engine.docker("run", "--rm", "t-owned", "stat", "-c", "%u:%g", "/plain", "/own")
    assert owners.stdout.split() == ["0:0", "1:1"]
    engine.docker("rmi", "t-owned")
