"""The commands that `status` prints bring back the data of a lost node."""

import json
import os
import subprocess

import pytest

from integration.backup.scenes import make_repository
from integration.harness import BUSYBOX, SAMPAN
from integration.swarm.faults import Swarm, until
from integration.swarm.lab import Lab

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]


def deploy(node, directory, version, **settings):
    (directory / "Dockerfile").write_text(f"FROM {BUSYBOX}\nENV VERSION={version}\n")
    db = {"build": ".", "command": "sleep 9999", "init": True, "volumes": ["data:/data"]}
    project = {
        "x-sampan": {"update": {"order": "atomic", "monitor": "200ms"}},
        "services": {"db": db | settings},
        "volumes": {"data": {}},
    }
    (directory / "compose.yaml").write_text(json.dumps(project))
    node.sampan("stack", "deploy", "--atomic", "-c", str(directory / "compose.yaml"), "shop")


def find_status(node, section, text):
    entries = Swarm.get(node, "/sampan/status")[section]
    return next((entry for entry in entries if text in entry["Text"]), None)


def run_in_database(swarm, node, script):
    [container] = until(lambda: swarm.containers(node, "shop_db"))
    return node.docker("exec", container, "sh", "-c", script).stdout.split()


def test_the_printed_commands_restore_a_lost_volume_and_its_old_copy_stays_unused(tmp_path):
    source = list(map(str, make_repository(tmp_path)))
    (tmp_path / "key.txt").write_text((tmp_path / "key").read_text())
    with Lab(3) as lab:
        swarm = Swarm.form(lab, managers=3)
        lost, survivor, _ = lab.nodes
        deploy(lost, tmp_path, 1)
        run_in_database(swarm, lost, "echo saved >/data/rows")
        missing = "shop_data on node1 (no backup is set up there)"
        until(lambda: find_status(survivor, "Problems", missing))
        lost.sampan("backup", "--to", *source)
        until(lambda: not find_status(survivor, "Problems", "no recent backup"))
        run_in_database(swarm, lost, "echo later >>/data/rows")

        lost.cut()
        survivor.restart()
        advice = until(lambda: find_status(survivor, "Advice", "on node1, which is down"), 120)
        shell = {"PATH": f"{SAMPAN.parent}:{os.environ['PATH']}", "DOCKER_HOST": survivor.host}
        subprocess.run(["sh", "-c", advice["Command"]], cwd=tmp_path, env=shell, check=True)
        assert run_in_database(swarm, survivor, "cat /data/rows") == ["saved"]

        lost.heal()
        until(lambda: swarm.ready(lost) == 3 and not swarm.containers(lost, "shop_db"))
        deploy(lost, tmp_path, 2)
        assert run_in_database(swarm, survivor, "cat /data/rows; echo $VERSION") == ["saved", "2"]
        lost.sampan("stack", "rollback", "--to", "1", "shop")
        assert run_in_database(swarm, survivor, "cat /data/rows; echo $VERSION") == ["saved", "1"]


def test_the_backup_of_a_manager_has_the_history_and_the_images_without_a_local_task(tmp_path):
    source = list(map(str, make_repository(tmp_path)))
    with Lab(1) as lab:
        [node] = Swarm.form(lab, managers=1).nodes
        deploy(node, tmp_path, 1, volumes=[])
        deploy(node, tmp_path, 2, volumes=[], deploy={"replicas": 0})
        node.sampan("backup", "--to", *source)
        history = node.sampan("stack", "history", "--format", "json", "shop").stdout
    with Lab(1) as lab:
        [node] = lab.nodes
        node.sampan("restore", "--from", *source)
        node.sampan("restore", "--from", *source, "--swarm")
        node.restart()
        node.docker("swarm", "init", "--force-new-cluster", "--advertise-addr", node.address)
        restored = until(lambda: node.sampan("stack", "history", "--format", "json", "shop"))
        assert restored.stdout == history
        node.docker("service", "scale", "-d", "shop_db=1")
        assert run_in_database(Swarm(lab, 1), node, "echo $VERSION") == ["2"]
