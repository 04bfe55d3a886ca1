"""Local build caches of the released client that lends no directory."""

import subprocess

import pytest

from released.versions import find_program
from sampan.engine.builds.buildkit.build_call import BuildCall
from sampan.engine.builds.buildkit.session.client_store import make_store_finder
from sampan.engine.builds.buildkit.session.sessions import ClientSessions
from sampan.errors import Unsupported
from sampan.lib.concurrency.workers import Workers

DOCKERFILE = "FROM busybox\nRUN head -c 3000000 /dev/urandom > /random\n"


@pytest.fixture
def build(engine, put):
    def run(*options):
        options += ("--progress=plain",)  # without a terminal it would take the classic protocol
        words = [find_program("7ede4515"), "-H", engine.host, "build", "-t", "t-old", *options]
        return subprocess.run(
            [*words, put(DOCKERFILE)], capture_output=True, text=True, check=False
        )

    return run


def test_the_engine_stores_the_cache_and_the_current_client_reads_it(
    build, buildkit, engine, tmp_path
):
    def forget():
        image_ids = engine.docker("images", "-q", "t-old").stdout
        engine.docker("rmi", "t-old")
        engine.docker("builder", "prune", "-af")
        return image_ids

    source = f"--cache-from=type=local,src={tmp_path}/new/cache"
    first = build(source, f"--cache-to=type=local,dest={tmp_path}/new/cache")
    assert (first.returncode, "is not used" in first.stderr) == (0, True), first.stderr
    made = forget()
    assert "CACHED" in build(source).stderr
    assert forget() == made
    buildkit(DOCKERFILE, "-t", "t-old", source)
    assert forget() == made


def test_an_unwritable_destination_is_reported(build, engine, tmp_path):
    (tmp_path / "file").touch()
    target = f"--cache-to=type=local,dest={tmp_path}/file"
    failed = build(target)
    assert failed.returncode == 1
    assert f"Not a directory: '{tmp_path}/file" in failed.stderr
    assert "the build cache was not written" in build(f"{target},ignore-error=true").stderr
    engine.docker("rmi", "t-old")


@pytest.mark.parametrize("path", ["/named/by/a/frontend", "relative"])
async def test_no_other_directory_of_the_engine_s_machine_is_opened(path):
    call = BuildCall(session="", vertices=None, cache_paths=frozenset({"/cache", "relative"}))
    with pytest.raises(Unsupported, match="doesn't share the build cache directory"):
        await make_store_finder(ClientSessions(), call, Workers())(path)
