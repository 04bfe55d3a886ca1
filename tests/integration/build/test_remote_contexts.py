"""Contexts, Dockerfiles and ADD sources that the engine fetches, or that are posted to it."""

import json
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest

from integration.harness import SAMPAN
from support.tarballs import make_tar

ARCHIVE = make_tar({"Dockerfile": b"FROM busybox\nCOPY f /f\n", "f": b"posted\n"})


@pytest.fixture(scope="module")
def first(url):
    with urlopen(f"{url}/first") as answer:
        return answer.read().decode().strip()


def post(engine, body=None, **query):
    """Return the last object of the answer, if it has any."""
    status, told = engine.request("POST", f"/v1.41/build?{urlencode(query)}", body)
    return (status, json.loads(told.splitlines()[-1])) if told else (status, None)


def test_repositories_as_contexts(engine, url, first, shown):
    def build(fragment):
        return str(post(engine, remote=f"{url}/app.git{fragment}", t="t-git"))

    for fragment, script, expected in [
        ("", "cat /o/a.txt /o/vendor/lib.txt; find /o -name .git", "main\nlib\n"),
        ("#feature:sub", "ls /o", "s\n"),
        (f"#{first}", "cat /o/a.txt", "main\n"),
    ]:
        assert "Successfully" in build(fragment)
        assert shown("t-git", script) == expected
    assert "failed to fetch remote" in build("#nosuch")
    assert "Successfully" in build("#main:../.."), "a folder above is the repository's root"


@pytest.mark.parametrize(
    ("flags", "part", "expected"),
    [
        ("", "#feature", "feature\nvendor: lib.txt\n"),
        ("--keep-git-dir=true --checksum=FIRST", "", "main\n.git/HEAD\nvendor: lib.txt\n"),
        ("", "?branch=v1&submodules=false", "feature\nvendor:\n"),
        ("", "?tag=v1&keep-git-dir", "main\n.git/HEAD\nvendor: lib.txt\n"),
        ("", "?ref=v1", "feature\nvendor: lib.txt\n"),
        ("", "?mtime=commit&fetch-by-commit&checksum=FIRST#x", "main\nvendor: lib.txt\n2020\n"),
    ],
)
def test_add_of_a_repository(made, url, first, *, flags, part, expected):
    dockerfile = f"FROM busybox\nADD {flags} {url}/app.git{part} /o/\n".replace("FIRST", first)
    script = (
        "cd /o; cat a.txt; test -e .git && ls .git/HEAD; echo vendor: $(ls vendor); "
        "stat -c %Y a.txt sub | sed -n s/1577836800/2020/p | uniq"
    )
    assert made(dockerfile, script) == expected


def test_checksums(built, made, url):
    right = "sha256:28d25bf82af4c0e2b72f50959b2beb859e3e60b9630a5e8c603dad4ddb2b6e80"
    download = f"FROM busybox\nADD --checksum=%s {url}/app.git/HEAD /head\n"
    assert made(download % right, "cat /head") == "ref: refs/heads/main\n"
    said = built(download % f"sha256:{0:064}", check=False).stderr
    assert "digest mismatch" in said
    assert right in said
    done = built(f"FROM busybox\nADD --checksum=abcdef0 {url}/app.git /o/\n", check=False)
    assert "expected checksum to match abcdef0" in done.stderr


def test_a_repository_cannot_reference_files_on_the_engine_host(built, url):
    done = built(f"FROM busybox\nADD {url}/evil.git /o/\n", check=False)
    assert "transport 'file' not allowed" in done.stderr
    assert built("FROM busybox\nADD file:///etc/passwd /o/\n", check=False).returncode != 0


def test_a_dockerfile_from_standard_input_for_a_repository_whose_history_is_kept(
    engine, url, shown
):
    options = ("-f", "-", "--build-arg", "BUILDKIT_CONTEXT_KEEP_GIT_DIR=1", "-t", "t-beside")
    engine.sampan("build", *options, f"{url}/app.git", stdin="FROM busybox\nCOPY . /mine\n")
    assert shown("t-beside", "cd /mine; cat a.txt; ls -d .git") == "main\n.git\n"
    engine.sampan("build", "-t", "t-beside", f"{url}/app.git")
    assert shown("t-beside", "cd /o; cat a.txt; ls -d .git; true") == "main\n"


def test_a_dockerfile_by_url_has_any_name(engine, url, shown):
    engine.sampan("build", "-f", "baz", "-t", "t-by-url", f"{url}/a-Dockerfile")
    assert shown("t-by-url", "cat /f") == "from the URL\n"


def test_a_context_in_the_request_needs_no_session(engine, shown):
    status, told = post(engine, ARCHIVE, version=2, t="t-sessionless")
    assert (status, told["id"]) == (200, "moby.image.id")
    assert shown("t-sessionless", "cat /f") == "posted\n"


@pytest.mark.parametrize("order", [("upload", "build"), ("build", "upload")])
def test_a_context_is_uploaded_separately_as_by_docker_clis_before_23(engine, shown, order):
    requests = {
        "upload": {"body": ARCHIVE, "buildid": "upload-request:b1"},
        "build": {"buildid": "b1", "remote": "upload-request", "t": "posted"},
    }
    with ThreadPoolExecutor(2) as pool:
        done = {name: pool.submit(post, engine, version=2, **requests[name]) for name in order}
    assert done["upload"].result() == (200, None)
    assert done["build"].result()[1]["id"] == "moby.image.id"
    assert shown("posted", "cat /f") == "posted\n"


def test_passwords_in_urls_are_never_exposed(engine, url, put, built):
    secret = url.replace("//", "//ann:s3cr3t@")
    context = put(f"FROM busybox\nADD {secret}/a-Dockerfile /a\nADD {secret}/lib.git /x\n")
    done = engine.sampan("build", "-t", "t-hidden", context)
    told = [done.stdout, done.stderr, engine.docker("history", "--no-trunc", "t-hidden").stdout]
    told.append(engine.docker("system", "df", "-v", "--format", "{{json .BuildCache}}").stdout)
    assert "ADD http://xxxxx:xxxxx@127.0.0.1" in told[0] + told[1]
    for text in (f"{secret}/nosuch.git", f"{secret}/nosuch"):
        failed = engine.sampan("build", text, check=False)
        assert failed.returncode
        told += [failed.stdout, failed.stderr]
    failed = built(f"FROM busybox\nADD {secret}/nosuch /a\n", check=False)
    told += [failed.stdout, failed.stderr, engine.log.read_text()]
    assert [text for text in told if "s3cr3t" in text] == []


def test_a_stalled_fetch_is_cancelled_with_its_build(engine, put):
    context = put("FROM scratch\nCOPY --from=far / /\n")
    with socket.create_server(("127.0.0.1", 0)) as server:
        far = f"far=http://127.0.0.1:{server.getsockname()[1]}/x.git"
        words = [SAMPAN, "-H", engine.host, "build", "-q", "--build-context", far, context]
        with subprocess.Popen(words) as client, server.accept()[0] as asked:
            client.kill()
            with asked.makefile("rb") as request:
                assert request.read().startswith(b"GET /x.git")  # to the connection's end
