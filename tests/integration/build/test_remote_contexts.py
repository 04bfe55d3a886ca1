"""Contexts and Dockerfiles that come apart: one from a URL, the other from elsewhere."""

import json
import socket
import subprocess

import pytest

from integration.build.test_git_sources import commit, git, serving
from integration.build.test_posted_contexts import ARCHIVE, posted
from integration.harness import SAMPAN


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    """A server with a Dockerfile and a repository."""
    root = tmp_path_factory.mktemp("remote")
    (root / "a-Dockerfile").write_text("FROM busybox\nRUN echo from the URL > /f\n")
    (root / "work").mkdir()
    git(root / "work", "init", "-q", "-b", "main")
    commit(root / "work", {"Dockerfile": "FROM busybox\nCOPY . /o/\n", "f": "theirs\n"})
    git(root, "clone", "-q", "--bare", "work", "x.git")
    git(root / "x.git", "update-server-info")
    with serving(root) as address:
        yield address


def test_a_dockerfile_from_standard_input_for_a_repository(engine, url, shown):
    own = "FROM busybox\nCOPY f /mine\n"
    engine.sampan("build", "-f", "-", "-t", "t-beside", f"{url}/x.git", stdin=own)
    assert shown("t-beside", "cat", "/mine") == "theirs\n"


def test_a_dockerfile_by_url_has_any_name(engine, url, shown):
    engine.sampan("build", "-f", "baz", "-t", "t-by-url", f"{url}/a-Dockerfile")
    assert shown("t-by-url", "cat", "/f") == "from the URL\n"


def test_the_history_of_a_repository_can_be_kept(engine, url, shown):
    keep = ("--build-arg", "BUILDKIT_CONTEXT_KEEP_GIT_DIR=1")
    engine.sampan("build", *keep, "-t", "t-kept", f"{url}/x.git")
    assert shown("t-kept", "ls", "-d", "/o/.git") == "/o/.git\n"


def test_passwords_in_addresses_are_nowhere_to_be_read(engine, url, context):
    secret = url.replace("//", "//ann:s3cr3t@")
    (context / "Dockerfile").write_text(
        f"FROM busybox\nADD {secret}/a-Dockerfile /a\nADD {secret}/x.git /x\n"
    )
    done = engine.sampan("build", "-t", "t-hidden", context)
    told = [done.stdout, done.stderr, engine.docker("history", "--no-trunc", "t-hidden").stdout]
    told.append(engine.docker("system", "df", "-v", "--format", "{{json .BuildCache}}").stdout)
    assert "ADD http://xxxxx:xxxxx@127.0.0.1" in told[0] + told[1]
    for text in (f"{secret}/nosuch.git", f"{secret}/nosuch"):
        failed = engine.sampan("build", text, check=False)
        assert failed.returncode
        told += [failed.stdout, failed.stderr]
    (context / "Dockerfile").write_text(f"FROM busybox\nADD {secret}/nosuch /a\n")
    failed = engine.docker("build", context, check=False)
    told += [failed.stdout, failed.stderr, engine.log.read_text()]
    assert [text for text in told if "s3cr3t" in text] == []


def test_a_context_in_the_request_needs_no_session(engine, shown):
    status, told = posted(engine, "t=t-sessionless", ARCHIVE)
    assert status == 200
    assert told[-1]["id"] == "moby.image.id", json.dumps(told[-1])
    assert shown("t-sessionless", "cat", "/f") == "posted\n"


def test_a_fetch_that_stalls_ends_with_its_build(engine, context):
    (context / "Dockerfile").write_text("FROM scratch\nCOPY --from=far / /\n")
    with socket.create_server(("127.0.0.1", 0)) as server:
        far = f"far=http://127.0.0.1:{server.getsockname()[1]}/x.git"
        words = [SAMPAN, "-H", engine.host, "build", "-q", "--build-context", far, context]
        with subprocess.Popen(words) as client, server.accept()[0] as asked:
            client.kill()
            with asked.makefile("rb") as request:
                assert request.read().startswith(b"GET /x.git")  # to the connection's end
