"""Builds that end in the middle: the daemon is killed, the disk is full. Nothing half stays."""

import os
import shutil
import socket

import pytest

from integration.build.remains import check_gone, left, wait_for_processes
from integration.harness import eventually, running_engine
from integration.killing import check_whole, wait_until
from integration.small_disk import FULL, MIB, engine_on_small_disk
from sampan.store.disk import measure_files

SLEEP = "sleep 6431"
MOUNTS = (
    "--mount=target=/a --mount=type=cache,target=/c,id=kept --mount=type=tmpfs,target=/t "
    "--mount=from=busybox,target=/i"
)
DOCKERFILE = (
    f"FROM busybox AS other\nRUN {MOUNTS} echo x > /c/f; {SLEEP}\n"
    f"FROM busybox\nRUN echo first > /first\nCOPY big /big\nRUN {SLEEP}\nCOPY --from=other / /o\n"
)
FINE = "FROM busybox\nRUN echo fine > /fine\n"


@pytest.fixture
def begin(file_engine, put):
    """begin(size_mib) starts a client that builds with a file of that size."""

    def start(size_mib=0):
        context = put(DOCKERFILE, {"big": os.urandom(MIB) * size_mib})
        return file_engine.client("build", "-t", "t-broken", context)

    return start


def while_uploading(engine, begin):
    """Half of the context is there; the rest never comes."""
    client = socket.socket(socket.AF_UNIX)
    client.connect(str(engine.socket))
    client.sendall(b"POST /v1.41/build HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999\r\n\r\n")
    client.sendall(b"\0" * 100)
    eventually(lambda: list(engine.home.glob("data/tmp/build-*")))
    return client


def while_running(engine, begin):
    client = begin()
    wait_for_processes(f"^{SLEEP}", 2)
    return client


def while_placing(engine, begin):
    """Files of a COPY go into the writable layer."""
    client = begin(96)
    wait_until(lambda: list(engine.home.glob("data/snapshots/*/fs/big")), "nothing is copied")
    return client


def while_committing(engine, begin):
    """The step's layer becomes a blob."""
    client = begin(96)
    ingest = engine.home / "data/content/ingest"
    # small blobs of earlier steps come and go meanwhile
    wait_until(lambda: measure_files(ingest)[0] > MIB, "no layer")
    return client


def after_a_step(engine, begin):
    """Images of finished steps are there, and the cache doesn't know them yet."""
    before = len(engine.call("GET", "/images/json?all=1"))
    client = begin(1)
    eventually(lambda: len(engine.call("GET", "/images/json?all=1")) > before)
    return client


PHASES = [while_uploading, while_placing, while_committing, after_a_step]


@pytest.mark.parametrize("phase", [while_running, *PHASES])
def test_killed_daemon_leaves_nothing_of_a_build(file_engine, begin, put, inspected, phase):
    engine = file_engine
    client = phase(engine, begin)
    engine.restart()
    client.close() if phase is while_uploading else client.wait(60)
    images = engine.call("GET", "/images/json?all=1")  # answered once nothing of builds is left
    assert left(engine, SLEEP) == []
    assert "t-broken" not in str(images)
    assert all(inspected(image["Id"], on=engine)["RootFS"]["Layers"] for image in images)
    if phase is while_running:
        assert [path.read_text() for path in engine.home.glob("data/cache-mounts/*/0/f")] == ["x\n"]
    check_whole(engine)
    assert engine.docker("build", "-q", put(FINE, {"big": ""})).stdout.startswith("sha256:")


def test_a_client_disconnect_cancels_all_stages(file_engine, begin):
    with while_running(file_engine, begin) as client:
        client.kill()
    check_gone(file_engine, SLEEP)
    check_whole(file_engine)


def test_a_cancelled_step_stops_even_if_it_is_unknown_to_the_runtime(put, tmp_path):
    """crun registers a container late, and until then its `delete` finds nothing."""
    runtime = tmp_path / "forgetful"
    runtime.write_text('#!/bin/sh\ncase " $* " in *" delete "*) exit;; esac\nexec crun "$@"\n')
    runtime.chmod(0o755)
    options = ("--add-runtime", f"forgetful={runtime}", "--default-runtime", "forgetful")
    with running_engine(*options) as engine:
        with engine.client("build", put("FROM busybox\nRUN sleep 6432\n")) as client:
            wait_for_processes("^sleep 6432")
            client.kill()
        check_gone(engine, "sleep 6432")


def test_nothing_stays_mounted(built, engine):
    built(f"FROM busybox\nRUN {MOUNTS} true\n")
    assert built(f"FROM busybox\nRUN {MOUNTS} false\n", check=False).returncode != 0
    assert left(engine, SLEEP) == []


STEPS = {
    "a program writes too much": "RUN dd if=/dev/zero of=/f bs=1M count=60",
    "there is room for the files, and none for the layer": "COPY half /half",
    "there is no room for the files": "RUN head -c 8000000 /dev/zero > /x\nCOPY half /half",
}


def test_a_full_disk_is_reported_and_leaves_nothing(put):
    put("", {"half": os.urandom(20 * MIB)})
    with engine_on_small_disk(size_mib=48) as engine:
        for what, step in STEPS.items():
            before = shutil.disk_usage(engine.home / "data").used
            failed = engine.docker("build", put(f"FROM busybox\n{step}\n"), check=False)
            assert failed.returncode != 0, what
            assert FULL in (failed.stdout + failed.stderr).lower(), what
            assert "Successfully built" not in failed.stdout
            engine.docker("image", "prune", "-f")
            engine.docker("builder", "prune", "-af")
            check_gone(engine, SLEEP)
            check_whole(engine)
            assert shutil.disk_usage(engine.home / "data").used < before + MIB, what
        assert engine.docker("build", "-q", put(FINE)).stdout.startswith("sha256:")


def test_a_file_held_open_on_the_host_does_not_fail_the_build(engine, put, shown):
    """Other programs read the files of a step: backup, virus scanner, updatedb."""
    step = "RUN mkdir /read && until [ -e /read/go ]; do usleep 20000; done"
    client = engine.client("build", "-t", "t-held", put(f"FROM busybox\n{step}\nCOPY . /copied"))
    [received_file] = eventually(lambda: list(engine.home.glob("data/tmp/build-*/rootfs-*/read")))
    with (received_file.parent / "bin/busybox").open("rb"):
        (received_file / "go").touch()
        assert client.wait(60) == 0
    assert shown("t-held", "ls /read") == "go\n"
