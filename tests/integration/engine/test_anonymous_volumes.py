"""Volumes that containers bring along: whose they are, and what `kill -9` leaves of them."""

import http.client
import threading
from contextlib import suppress

import pytest

from integration.killing import wait_until
from integration.scripted_registry import layer_tar

MANY = 6000  # files that a volume is filled with: time to be killed in


@pytest.fixture
def engine(file_engine):
    yield file_engine
    file_engine.remove_containers()
    file_engine.docker("volume", "prune", "-af")


def _volumes(engine):
    folders = {path.name for path in (engine.home / "data" / "volumes").iterdir()}
    on_disk = folders - {".removed", ".trash"}
    listed = set(engine.docker("volume", "ls", "-q").stdout.split())
    assert on_disk == listed
    return listed


def _create(engine):
    with suppress(OSError, http.client.HTTPException):  # the daemon is killed meanwhile
        engine.request("POST", "/containers/create", {"Image": "full", "Cmd": ["x"]})


def test_a_creation_cut_short_leaves_no_volume(engine):
    engine.docker("volume", "create", "mine")
    users = engine.docker("volume", "create").stdout.strip()
    files = layer_tar({f"full/{number}": b"" for number in range(MANY)})
    engine.docker("import", "-c", "VOLUME /full", "-c", "CMD x", "-", "full", stdin=files)
    folder = engine.home / "data" / "volumes"
    thread = threading.Thread(target=_create, args=(engine,))
    thread.start()
    wait_until(lambda: any(folder.glob("*/_data/0")), "no volume is filled")
    engine.restart()
    thread.join()
    assert engine.docker("ps", "-aq").stdout == "", "the daemon was killed too late"
    assert _volumes(engine) == {"mine", users}


def test_what_rm_leaves_to_the_user_stays(engine):
    def run(*options: str) -> tuple[str, set[str]]:
        before = _volumes(engine)
        made = engine.docker("create", *options, "busybox", "true").stdout.strip()
        return made, _volumes(engine) - before

    first, kept = run("-v", "/a")
    second, gone = run("-v", "/b")
    _, living = run("-v", "/c")
    third, shared = run("-v", "/d", "--name", "giver")
    run("--volumes-from", "giver")
    engine.docker("rm", first)
    engine.docker("rm", "-v", second)
    engine.docker("rm", "-v", third)
    assert len(kept) == len(gone) == len(living) == len(shared) == 1
    assert _volumes(engine) == kept | living | shared
    engine.restart()
    assert _volumes(engine) == kept | living | shared
