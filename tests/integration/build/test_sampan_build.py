"""`sampan build` over BuildKit's protocol: outputs, displays, contexts, secrets."""

import io
import json
import os
import pty
import re
import signal
import subprocess
import tarfile
import urllib.request
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

import pytest

from integration.build.remains import processes
from integration.harness import SAMPAN, eventually
from integration.registry.registry_parts import Server
from support.tarballs import make_tar

DOCKER_MANIFEST = "application/vnd.docker.distribution.manifest.v2+json"
TWO_FILES = "FROM scratch\nCOPY a /a\nCOPY sub /sub\n"


@pytest.fixture
def two_files(buildkit):
    return partial(buildkit, TWO_FILES, files={"a": b"A\n", "sub/b": b"B" * 3_000_000})


def read_output(engine, *words):
    return subprocess.check_output([SAMPAN, "-H", engine.host, *words])


def test_files_into_a_directory_and_an_image_with_two_names_at_once(engine, two_files, tmp_path):
    (tmp_path / "out").mkdir()
    (tmp_path / "out/kept").write_text("kept")
    (tmp_path / "out/a").write_text("old")
    two_files("-t", "many:1", "-t", "many:2", "--load", "-o", tmp_path / "out")
    assert (tmp_path / "out/a").read_text() == "A\n"
    assert (tmp_path / "out/sub/b").stat().st_size == 3_000_000
    assert (tmp_path / "out/kept").exists()
    assert engine.docker("images", "-q", "many").stdout.count("\n") == 2


def test_files_as_an_archive(engine, two_files, tmp_path):
    two_files("--output", f"type=tar,dest={tmp_path}/x.tar")
    with tarfile.open(tmp_path / "x.tar") as archive:
        assert sorted(archive.getnames()) == ["a", "sub", "sub/b"]
    with tarfile.open(fileobj=io.BytesIO(read_output(engine, "build", "-qo-", "."))) as archive:
        assert archive.extractfile("a").read() == b"A\n"


@pytest.mark.parametrize("kind", ["oci", "docker"])
def test_the_image_as_an_archive(kind, engine, two_files, tmp_path):
    two_files("-t", f"archived:{kind}", "-o", f"type={kind},dest={tmp_path}/x.tar")
    assert not engine.docker("images", "-q", f"archived:{kind}").stdout
    loaded = engine.docker("load", "-i", tmp_path / "x.tar").stdout
    assert f"Loaded image: archived:{kind}" in loaded


def test_only_the_cache(engine, two_files):
    before = engine.docker("images", "-q").stdout
    two_files("-o", "type=cacheonly")
    assert engine.docker("images", "-q").stdout == before
    assert two_files("--progress", "plain").stderr.count(" CACHED") == 2


def test_push_with_the_users_credentials(engine, buildkit, inspected, tmp_path):
    with closing(Server(tmp_path, locked=True)) as server:
        name = f"{server.host}/pushed:1"
        refused = buildkit("FROM scratch\nLABEL a=b\n", "--push", "-t", name, check=False)
        assert refused.returncode == 1
        assert "no basic auth credentials" in refused.stderr
        engine.sampan("login", "-u", "me", "-p", "secret", server.host)
        buildkit("FROM scratch\nLABEL a=b\n", "--push", "-t", name, "--metadata-file", "m.json")
        engine.docker("rmi", name)
        engine.docker("pull", name)
        engine.sampan("logout", server.host)
    metadata = json.loads(Path("m.json").read_text())
    assert metadata["containerimage.digest"] in str(inspected(name)["RepoDigests"])
    assert metadata["image.name"] == name


def test_annotations_are_in_what_is_pushed_and_saved(engine, buildkit, registry, tmp_path):
    """They go out with the image, until it's built without them."""
    url = f"http://{registry}/v2/annotated/manifests/1"
    name = f"{registry}/annotated:1"
    accept = {"Accept": "application/vnd.oci.image.manifest.v1+json, " + DOCKER_MANIFEST}

    def pushed(*options):
        buildkit("FROM busybox\nRUN echo noted > /n\n", "-t", name, *options, "--push")
        with urllib.request.urlopen(urllib.request.Request(url, headers=accept)) as answer:
            return json.load(answer)

    wanted = {"a.source": "https://h/x"}
    assert pushed("--annotation", "a.source=https://h/x").get("annotations") == wanted
    engine.docker("save", "-o", tmp_path / "a.tar", name)
    with tarfile.open(tmp_path / "a.tar") as archive:
        index = json.load(archive.extractfile("index.json"))
        digest = index["manifests"][0]["digest"].replace(":", "/")
        assert json.load(archive.extractfile(f"blobs/{digest}"))["annotations"] == wanted
    assert "annotations" not in pushed()


def test_quiet_prints_only_the_image_id_and_metadata_files_describe_the_image(buildkit, inspected):
    files = ("--iidfile", "iid", "--metadata-file", "m.json", "--secret", "id=x,env=HOME")
    done = buildkit("FROM busybox\nRUN echo some; echo error >&2\n", "-q", *files)
    image = Path("iid").read_text()
    assert (done.stdout, done.stderr) == (f"{image}\n", "")
    assert inspected(image)["Id"] == image
    assert json.loads(Path("m.json").read_text())["containerimage.config.digest"] == image


STEPS = "FROM busybox\nRUN echo some; echo error >&2\nCOPY a /a\n"


def test_plain_progress_output(buildkit):
    said = buildkit(STEPS, "--progress", "plain", "--no-cache", files={"a": b"1"}).stderr
    number = re.search(r"^#(\d+) \[2/3\] RUN echo some; echo error >&2$", said, re.MULTILINE)[1]
    assert re.search(rf"^#{number} \d+\.\d{{3}} some$", said, re.MULTILINE)
    assert re.search(rf"^#{number} DONE \d+\.\ds$", said, re.MULTILINE)
    said = buildkit(STEPS, "--progress", "plain").stderr
    assert re.search(r"^#\d+ CACHED$", said, re.MULTILINE)


def test_raw_json(buildkit):
    said = buildkit(STEPS, "--progress", "rawjson", "--no-cache", files={"a": b"1"}).stderr
    updates = [json.loads(line) for line in said.splitlines()]
    members = {name for update in updates for name in update}
    assert members == {"vertexes", "statuses", "logs"}
    ended = [v for u in updates for v in u.get("vertexes", ()) if "completed" in v]
    assert "[2/3] RUN echo some; echo error >&2" in [vertex["name"] for vertex in ended]


def test_a_terminal_gets_the_live_display(engine, put):
    context = put("FROM busybox\nRUN echo from within; sleep 6434 || true\n")
    words = [SAMPAN, "-H", engine.host, "build", "--no-cache", context]
    ours, theirs = pty.openpty()
    process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=theirs, stderr=theirs)
    os.close(theirs)
    said = b""
    while b"=> => # from within" not in said:  # while it runs
        said += os.read(ours, 65536)
    (sleeper,) = eventually(lambda: processes("^sleep 6434"))
    os.kill(int(sleeper), signal.SIGKILL)
    with suppress(OSError):  # the terminal's end
        while piece := os.read(ours, 65536):
            said += piece
    os.close(ours)
    assert process.wait(60) == 0
    text = said.decode()
    assert re.search(r"\[\+\] Building \d+\.\ds \(\d+/\d+\) FINISHED", text)
    assert "# from within" not in text.rpartition("FINISHED")[2]  # collapsed when done


def test_failures_show_output_and_lines(buildkit):
    done = buildkit("FROM busybox\nRUN echo why; exit 3\n", "--progress", "plain", check=False)
    assert done.returncode == 1
    assert re.search(r"\n > \[2/2\] RUN echo why; exit 3:\n\d+\.\d+ why\n", done.stderr)
    assert "   2 | >>> RUN echo why; exit 3\n" in done.stderr
    assert done.stderr.endswith(
        'ERROR: failed to solve: process "/bin/sh -c echo why; exit 3" '
        "did not complete successfully: exit code: 3\n"
    )


def test_explain_names_the_input_that_changed(buildkit):
    text = "FROM busybox\nARG V\nCOPY a sub /x/\nRUN echo $V\n"
    options = ("-q", "--explain", "-t", "explained", "--build-arg")
    buildkit(text, *options, "V=1", files={"a": b"1", "sub/b": b"1"})
    assert buildkit(text, *options, "V=1").stderr == "\nAll steps were cached.\n"
    said = buildkit(text, *options, "V=1", files={"sub/b": b"2"}).stderr
    assert re.search(r"COPY a sub /x/: file sub/b changed", said)
    assert re.search(r"RUN echo \$V: the step before it changed", said)
    said = buildkit(text, *options, "V=2").stderr
    assert re.search(r"RUN echo \$V: build argument V changed", said)
    assert "COPY" not in said
    said = buildkit(text.replace("echo", "true"), *options, "V=2").stderr
    assert re.search(r"RUN true \$V: the instruction changed", said)


def test_explain_knows_what_the_classic_builder_built(built, buildkit):
    text = "FROM busybox\nCOPY a /classic/\n"
    built(text, "-t", "both:one", files={"a": b"1"})
    said = buildkit(text, "-q", "--explain", "-t", "both:two", files={"a": b"2"}).stderr
    assert re.search(r"COPY a /classic/: file a changed", said)


def test_check_builds_nothing(engine, buildkit):
    before = engine.docker("images", "-aq").stdout
    fine = buildkit("FROM busybox\nRUN echo never built\n", "--check")
    assert fine.stdout == "Check complete, no warnings found.\n"
    doubtful = buildkit("FROM busybox\nENV a b\n", "--check", check=False)
    assert doubtful.returncode == 1
    assert "WARNING: LegacyKeyValueFormat - https://" in doubtful.stdout
    assert "Dockerfile:2\n-----" in doubtful.stdout
    assert "\n   2 | >>> ENV a b\n" in doubtful.stdout
    undefined = buildkit("FROM busybox\nWORKDIR /$NOWHERE$PATH\n", "--check", check=False)
    assert "Usage of undefined variable '$NOWHERE'" in undefined.stdout
    wrong = buildkit("FROM busybox\nNOPE\n", "--check", check=False)
    assert wrong.returncode == 1
    assert "unknown instruction: NOPE" in wrong.stdout
    assert engine.docker("images", "-aq").stdout == before


def test_a_secret_reaches_its_step_and_nothing_else(engine, buildkit, shown):
    buildkit(
        "FROM busybox\nRUN --mount=type=secret,id=t cat /run/secrets/t | rev > /r\n"
        "RUN --mount=type=secret,id=e,env=E echo $E | rev >> /r\n",
        *("-t", "secretive", "--secret", "id=t,src=token", "--secret", "id=e,env=HOME"),
        files={"token": "lautnevda\n"},
    )
    assert shown("secretive", "cat /r") == f"adventual\n{os.environ['HOME'][::-1]}\n"
    assert b"lautnevda" not in read_output(engine, "save", "secretive")


def test_contexts_from_standard_input(engine, buildkit, inspected):
    files = {"D": b"FROM scratch\nCOPY . /in/", ".dockerignore": b"junk\nD", "a": b"", "junk": b""}
    engine.sampan("build", "-o", "out", "-f", "D", "-", stdin=make_tar(files, compression="gz"))
    assert sorted(path.name for path in Path("out/in").iterdir()) == [".dockerignore", "a"]
    alone = engine.sampan("build", "-q", "--progress=plain", "-", stdin="FROM busybox\nENV alone=1")
    assert "alone=1" in inspected(alone.stdout.strip())["Config"]["Env"]


def test_a_dockerfile_from_standard_input_or_elsewhere(buildkit, tmp_path):
    build = partial(buildkit, "FROM nothing-of-the-kind\n", "-o", "out", files={"x": "x"})
    build("-f", "-", stdin="FROM scratch\nCOPY x /y\n")
    (tmp_path / "Other").write_text("FROM scratch\nCOPY x /z\n")
    build("-f", tmp_path / "Other")
    assert Path("out/y").read_text() == Path("out/z").read_text() == "x"


def test_other_contexts(buildkit, tmp_path):
    (tmp_path / "other").mkdir()
    (tmp_path / "other/f").write_text("other")
    (tmp_path / "other/large").write_bytes(b"x" * 3_000_000)
    done = buildkit(
        "FROM busy AS b\nFROM scratch\nCOPY --from=more f /f\nCOPY --from=b /etc/passwd /p\n",
        *("--build-context", f"more={tmp_path}/other"),
        *("--build-context", "busy=docker-image://busybox", "-o", "out"),
    )
    assert Path("out/f").read_text() == "other"
    assert Path("out/p").exists()
    assert "MB" not in done.stderr, "only what is named is sent"


def test_symlinks_are_resolved_inside_the_context(buildkit):
    Path("dir").mkdir()
    Path("dir/real").write_text("r")
    Path("way").symlink_to("dir")
    Path("abs").symlink_to("/etc/hostname")
    buildkit("FROM scratch\nCOPY way/re* /r\nCOPY dir /d\n", "-o", "out", files={"no": b"n"})
    assert Path("out/r").read_text() == "r"
    done = buildkit("FROM scratch\nCOPY abs /h\n", "-o", "out2", check=False)
    assert done.returncode == 1
    assert "abs" in done.stderr


def test_squash_makes_one_layer(buildkit, shown, inspected):
    buildkit("FROM busybox\nRUN echo 1 > /a\nRUN rm /a; echo 2 > /b\n", "--squash", "-t", "t-one")
    assert len(inspected("t-one")["RootFS"]["Layers"]) == 2, "busybox has the other one"
    assert shown("t-one", "cat /b") == "2\n"


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["-o", "type=nonsense"], "exporter 'nonsense' is not supported"),
        (["-o", "type=oci,tar=false"], "dest is required for oci output with tar=false"),
        (["-o", "type=image,store=maybe"], "store=maybe of exporter image is not supported"),
        (["--push"], "tag is needed when pushing to registry"),
        (["--secret", "id=x,src=/nowhere"], "failed to stat /nowhere"),
        (["--cache-to", "type=gha"], "build caches of type gha are not supported"),
        (["--progress", "loud"], "invalid progress mode loud"),
        (["--build-arg", "SOURCE_DATE_EPOCH=soon", "--load"], "invalid SOURCE_DATE_EPOCH: soon"),
    ],
)
def test_invalid_options_are_refused_clearly(options, message, buildkit):
    done = buildkit("FROM busybox\n", *options, check=False)
    assert done.returncode == 1
    assert message in done.stderr


@pytest.mark.parametrize("flag", ["--iidfile", "--metadata-file"])
def test_output_can_go_to_a_pipe_and_a_missing_directory_is_reported(buildkit, tmp_path, flag):
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    with io.FileIO(os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)) as reader:
        buildkit("FROM busybox\n", flag, pipe)
        assert b"sha256:" in reader.read()
    done = buildkit("FROM busybox\n", flag, "gone/file", check=False)
    assert done.stderr.endswith("ERROR: cannot write gone/file: No such file or directory\n")


def test_an_image_is_saved_to_a_file_descriptor_path(engine, tmp_path):
    with (tmp_path / "saved").open("wb") as file:
        words = [SAMPAN, "-H", engine.host, "save", "-o", "/dev/fd/1", "busybox"]
        subprocess.run(words, stdout=file, check=True)
    assert tarfile.is_tarfile(tmp_path / "saved")
