import json

import pytest


def lines(*messages):
    return "".join(json.dumps(message) + "\r\n" for message in messages).encode()


PULL = lines(
    {"status": "Pulling from library/busybox", "id": "latest"},
    {"status": "Downloading", "progressDetail": {"current": 1, "total": 2}, "id": "aa"},
    {"status": "Pull complete", "progressDetail": {}, "id": "aa"},
    {"status": "Status: Downloaded newer image for busybox:latest"},
)


def test_pull_prints_plain_lines_without_progress_updates(sampan, engine):
    engine.on("POST", "/images/create", PULL)
    assert sampan("pull", "busybox").out == (
        "Using default tag: latest\n"
        "latest: Pulling from library/busybox\n"
        "aa: Pull complete\n"
        "Status: Downloaded newer image for busybox:latest\n"
        "docker.io/library/busybox:latest\n"
    )


def test_pull_quiet_prints_the_name_only(sampan, engine):
    engine.on("POST", "/images/create", PULL)
    assert sampan("pull", "-q", "localhost:5000/x:1").out == "localhost:5000/x:1\n"
    assert engine.requests[0].query == {"fromImage": "localhost:5000/x", "tag": "1"}


def test_a_failure_in_the_progress_stream_exits_1(sampan, engine):
    engine.on("POST", "/images/create", lines({"errorDetail": {"message": "no"}, "error": "no"}))
    assert sampan.refusal("pull", "busybox") == ("no\n")


@pytest.mark.parametrize("name", ["BAD", "a:b:c", "a@sha256:zz", "-x/y", "x:bad tag"])
def test_bad_references_are_refused_before_any_request(sampan, engine, name):
    assert sampan.refusal("pull", "--", name).startswith("invalid reference format")
    assert engine.requests == []


def test_tag_normalises_the_target(sampan, engine):
    engine.on("POST", "/images/a/tag", status=201)
    assert sampan("tag", "a", "b").status == 0
    assert engine.requests[0].query == {"repo": "docker.io/library/b", "tag": "latest"}
    assert 'Error parsing reference: "B" is not a valid repository/tag' in sampan("tag a B").err


def test_rmi_prints_what_was_removed(sampan, engine):
    engine.on("DELETE", "/images/a:1", [{"Untagged": "a:1"}, {"Deleted": "sha256:1"}])
    assert sampan("rmi", "a:1").out == "Untagged: a:1\nDeleted: sha256:1\n"


def test_save_leaves_no_partial_file(sampan, engine, tmp_path):
    engine.on("GET", "/images/get", b"tar")
    assert sampan("save", "-o", str(tmp_path / "s.tar"), "a", "b").status == 0
    assert (tmp_path / "s.tar").read_bytes() == b"tar"
    assert "does not exist" in sampan("save", "-o", str(tmp_path / "no" / "s"), "a").err


def test_load_and_import_stream_standard_input(sampan, engine):
    engine.on("POST", "/images/load", {"stream": "Loaded image: a:1\n"})
    engine.on("POST", "/images/create", lines({"status": "sha256:1"}))
    assert sampan("load", stdin=b"tar").out == "Loaded image: a:1\n"
    assert sampan("import", "-c", "CMD x", "-", "a:1", stdin=b"tar").out == "sha256:1\n"
    assert [request.body for request in engine.requests] == [b"tar", b"tar"]
    assert engine.requests[1].query == {"changes": "CMD x", "fromSrc": "-", "repo": "a:1"}


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["/nosuch"], 'unable to prepare context: path "/nosuch" not found'),
        (["-f", "/nosuch", "."], "failed to read dockerfile: open /nosuch"),
        (["-f", "-", "-"], "can't use stdin for both build context and dockerfile"),
    ],
)
def test_build_contexts_that_are_refused(sampan, words, message):
    assert message in sampan.refusal("build", *words)


PLATFORM = {"os": "linux", "architecture": "arm64", "variant": "v8"}


@pytest.mark.parametrize(
    ("words", "asked", "key"),
    [
        (["save", "-o", "/dev/null", "x"], "GET /images/get", "platform"),
        (["image", "inspect", "x"], "GET /images/x/json", "platform"),
        (["push", "reg.example/x"], "POST /images/reg.example/x/push", "platform"),
        (["rmi", "x"], "DELETE /images/x", "platforms"),
    ],
)
def test_the_platform_is_sent_as_json(sampan, engine, words, asked, key):
    engine.on(*asked.split(), b"" if "push" in asked else [])
    sampan(*words, "--platform", "Linux/ARM64/v8")
    assert json.loads(engine.requests[0].query[key]) == PLATFORM


def test_without_a_platform_none_is_sent(sampan, engine):
    engine.on("GET", "/images/x/json", {})
    sampan("image", "inspect", "x")
    assert engine.requests[0].query == {}
