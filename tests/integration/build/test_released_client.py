"""Local build caches of a client that lends no directory, as early releases of `sampan` are."""

import subprocess
import sys

import pytest

# Today's client, but for what those did with `type=local`: they only made the path absolute.
CLIENT = """
import os, sys
from sampan.cli.building import fields, request
from sampan.cli.main import entry

def list_caches(flags, flag, _sources):
    entries = [fields.parse_cache_entry(text) for text in flags.items(flag)]
    return [request.CacheEntry(kind, attributes) for kind, attributes in entries]

request._list_caches = list_caches
sys.exit(entry())
"""
DOCKERFILE = "FROM busybox\nRUN head -c 3000000 /dev/urandom > /random\n"


@pytest.fixture
def build(engine, put):
    def run(*options):
        words = [sys.executable, "-c", CLIENT, "-H", engine.host, "build", "-t", "t-old", *options]
        return subprocess.run(
            [*words, put(DOCKERFILE)], capture_output=True, text=True, check=False
        )

    return run


def test_the_engine_keeps_the_cache_and_today_s_client_reads_it(build, buildkit, engine, tmp_path):
    def forget():
        found = engine.docker("images", "-q", "t-old").stdout
        engine.docker("rmi", "t-old")
        engine.docker("builder", "prune", "-af")
        return found

    source = f"--cache-from=type=local,src={tmp_path}/new/cache"
    first = build(source, f"--cache-to=type=local,dest={tmp_path}/new/cache")
    assert (first.returncode, "is not used" in first.stderr) == (0, True), first.stderr
    made = forget()
    assert "CACHED" in build(source).stderr
    assert forget() == made
    buildkit(DOCKERFILE, "-t", "t-old", source)
    assert forget() == made


def test_a_place_that_cannot_be_written_is_named(build, engine, tmp_path):
    (tmp_path / "file").touch()
    target = f"--cache-to=type=local,dest={tmp_path}/file"
    failed = build(target)
    assert failed.returncode == 1
    assert f"Not a directory: '{tmp_path}/file" in failed.stderr
    assert "doesn't lend the directory" in build("--cache-to=type=local,dest=relative").stderr
    assert "the build cache was not written" in build(f"{target},ignore-error=true").stderr
    engine.docker("rmi", "t-old")
