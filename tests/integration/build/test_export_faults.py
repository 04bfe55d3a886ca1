"""The daemon is killed, or its disk full, once a build's steps are done: while it pushes the result
by digest, and while a program of the user's looks at it for an SBOM."""

import json
import os
import subprocess

import pytest

from integration.build.remains import left, processes
from integration.harness import BUSYBOX, SAMPAN
from integration.hub.hubs import running_hub
from integration.killing import check_whole, kill, wait_until
from integration.small_disk import FULL, MIB, engine_on_small_disk

SLEEP = "sleep 6433"
SCAN = "cp /statement ${BUILDKIT_SCAN_DESTINATION}sbom.spdx.json"
FILL = "dd if=/dev/urandom of=${BUILDKIT_SCAN_DESTINATION}sbom.spdx.json bs=1M count=100"
STATEMENT = {"predicateType": "https://spdx.dev/Document", "predicate": {"name": "by hand"}}


@pytest.fixture
def hub(tmp_path):
    with running_hub(tmp_path) as found:
        yield found


def begin(engine, *words):
    return subprocess.Popen(
        [SAMPAN, "-H", engine.host, *words],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
    )


def check_nothing_is_left(engine):
    wait_until(lambda: left(engine, SLEEP) == [], "something is left")
    engine.docker("builder", "prune", "-af")
    check_whole(engine)


def test_a_killed_push_by_digest_can_be_made_again(file_engine, hub, context):
    (context / "Dockerfile").write_text("FROM scratch\nCOPY big /\n")
    (context / "big").write_bytes(os.urandom(96 * MIB))
    told, name = context.parent / "told.json", f"{hub.address}/captain/app"
    output = f"type=image,name={name},push-by-digest=true,name-canonical=true,push=true"
    build = ("buildx", "build", "-o", output, "--metadata-file", told, context)
    client = begin(file_engine, *build)
    wait_until(lambda: any((hub.root / "staging").iterdir()), "nothing is pushed")
    kill(file_engine)
    said = client.communicate(timeout=60)[1]
    assert client.returncode == 1
    assert "Traceback" not in said
    file_engine.start()
    check_nothing_is_left(file_engine)
    assert name not in file_engine.docker("images", "-a", "--digests").stdout
    file_engine.sampan(*build)
    digest = json.loads(told.read_text())["containerimage.digest"]
    file_engine.docker("rmi", "-f", f"{name}@{digest}")
    file_engine.docker("pull", f"{name}@{digest}")
    file_engine.docker("rmi", f"{name}@{digest}")
    check_nothing_is_left(file_engine)


def generate(engine, context, script):
    """An image whose program is `script`, and the build that has it look at the result."""
    (context / "scan").write_text(f"#!/bin/sh -e\n{script}\n")
    (context / "scan").chmod(0o755)
    (context / "statement").write_text(json.dumps(STATEMENT))
    (context / "Dockerfile").write_text(f'FROM {BUSYBOX}\nCOPY scan statement /\nCMD ["/scan"]\n')
    engine.docker("build", "-t", "t-generator", context)
    (context / "Dockerfile").write_text("FROM scratch\nCOPY statement /\n")
    return ("build", "-t", "t-scanned", "--attest", "type=sbom,generator=t-generator", context)


def test_a_killed_scan_can_be_made_again(file_engine, context):
    client = begin(file_engine, *generate(file_engine, context, SLEEP))
    wait_until(lambda: processes(SLEEP), "no scan")
    kill(file_engine)
    said = client.communicate(timeout=60)[1]
    assert client.returncode == 1
    assert "Traceback" not in said
    file_engine.start()
    wait_until(lambda: left(file_engine, SLEEP) == [], "something is left")
    assert file_engine.docker("images", "-q", "t-scanned").stdout == ""
    file_engine.sampan(*generate(file_engine, context, SCAN))
    file_engine.docker("rmi", "t-scanned", "t-generator")
    check_nothing_is_left(file_engine)


def test_a_scan_that_fills_the_disk_is_told(context):
    with engine_on_small_disk() as engine:
        failed = engine.sampan(*generate(engine, context, FILL), check=False)
        assert (failed.returncode, FULL in failed.stderr.lower()) == (1, True), failed.stderr
        assert engine.docker("images", "-q", "t-scanned").stdout == ""
        engine.sampan(*generate(engine, context, SCAN))
        engine.docker("rmi", "t-scanned", "t-generator")
        check_nothing_is_left(engine)
