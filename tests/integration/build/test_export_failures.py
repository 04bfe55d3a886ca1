"""The daemon is killed, or its disk full, once a build's steps are done: while it pushes the result
by digest, and while a program of the user's looks at it for an SBOM."""

import json
import os
import subprocess

import pytest

from integration.build.remains import check_gone, wait_for_processes
from integration.harness import SAMPAN
from integration.hub.hubs import running_hub
from integration.killing import check_whole, kill, wait_until
from integration.small_disk import FULL, MIB, engine_on_small_disk

SLEEP = "sleep 6433"
SCAN = "cp /statement ${BUILDKIT_SCAN_DESTINATION}sbom.spdx.json"
FILL = "dd if=/dev/zero of=${BUILDKIT_SCAN_DESTINATION}sbom.spdx.json bs=1M count=100"
STATEMENT = {"predicateType": "https://spdx.dev/Document", "predicate": {"name": "by hand"}}


@pytest.fixture
def hub(tmp_path):
    with running_hub(tmp_path) as hub:
        yield hub


def kill_during(engine, words, wait):
    """Kill the daemon when `wait` returns, see its client fail, and start it again."""
    with subprocess.Popen([SAMPAN, "-H", engine.host, *words], stderr=subprocess.PIPE) as client:
        wait()
        kill(engine)
        assert b"Traceback" not in client.communicate(timeout=60)[1]
    assert client.returncode == 1
    engine.start()
    check_gone(engine, SLEEP)


def check_nothing_is_left(engine):
    check_gone(engine, SLEEP)
    engine.docker("builder", "prune", "-af")
    check_whole(engine)


def test_a_killed_push_by_digest_can_be_retried(file_engine, hub, put):
    context = put("FROM scratch\nCOPY big /\n", {"big": os.urandom(32 * MIB)})
    told = context.parent / "told.json"
    name = f"{hub.address}/captain/app"
    output = f"type=image,name={name},push-by-digest=true,name-canonical=true,push=true"
    build = ("build", "-o", f"{output},compression-level=0", "--metadata-file", told, context)
    staged = (hub.root / "staging").iterdir
    kill_during(file_engine, build, lambda: wait_until(lambda: any(staged()), "nothing is pushed"))
    check_nothing_is_left(file_engine)
    assert name not in file_engine.docker("images", "-a", "--digests").stdout
    file_engine.sampan(*build)
    digest = json.loads(told.read_text())["containerimage.digest"]
    file_engine.docker("rmi", "-f", f"{name}@{digest}")
    file_engine.docker("pull", f"{name}@{digest}")
    file_engine.docker("rmi", f"{name}@{digest}")
    check_nothing_is_left(file_engine)


def generate(engine, put, script):
    """An image whose program is `script`, and the build that has it look at the result."""
    files = {"scan": f"#!/bin/sh -e\n{script}\n", "statement": json.dumps(STATEMENT)}
    dockerfile = 'FROM busybox\nCOPY --chmod=755 scan statement /\nCMD ["/scan"]\n'
    engine.docker("build", "-t", "t-generator", put(dockerfile, files))
    context = put("FROM scratch\nCOPY statement /\n")
    return ("build", "-t", "t-scanned", "--attest", "type=sbom,generator=t-generator", context)


def test_a_killed_scan_can_be_retried(file_engine, put):
    kill_during(file_engine, generate(file_engine, put, SLEEP), lambda: wait_for_processes(SLEEP))
    assert file_engine.docker("images", "-q", "t-scanned").stdout == ""
    file_engine.sampan(*generate(file_engine, put, SCAN))
    file_engine.docker("rmi", "t-scanned", "t-generator")
    check_nothing_is_left(file_engine)


def test_a_scan_that_fills_the_disk_is_reported(put):
    with engine_on_small_disk() as engine:
        failed = engine.sampan(*generate(engine, put, FILL), check=False)
        assert (failed.returncode, FULL in failed.stderr.lower()) == (1, True), failed.stderr
        assert engine.docker("images", "-q", "t-scanned").stdout == ""
        engine.sampan(*generate(engine, put, SCAN))
        engine.docker("rmi", "t-scanned", "t-generator")
        check_nothing_is_left(engine)
