"""An atomic stack needs current managers. A swarm with an older manager works otherwise."""

import json

import pytest

from integration.harness import BUSYBOX, busybox_rootfs
from integration.swarm.faults import Swarm, until
from integration.swarm.lab import Lab
from released.versions import find_program

WITHOUT_RELEASES = "542946c5"


@pytest.mark.timeout(600)
def test_an_older_manager_prevents_only_atomic_changes(tmp_path):
    file = tmp_path / "compose.yaml"
    service = {"image": BUSYBOX, "command": "sleep 100000", "init": True}
    update = {"update": {"monitor": "100ms"}}
    file.write_text(json.dumps({"services": {"web": service}, "x-sampan": update}))
    deploy = ("stack", "deploy", "-c", str(file), "--resolve-image", "never")
    lab = Lab(2)
    new, old = lab.nodes
    old.program = find_program(WITHOUT_RELEASES)
    with lab:
        lab.load(busybox_rootfs(), BUSYBOX)
        lab.form()
        swarm = Swarm(lab, 1)
        until(lambda: swarm.ready(new) == 2)
        new.sampan(*deploy, "--atomic", "shop")  # an older worker is no obstacle

        new.docker("node", "promote", old.name)
        until(lambda: swarm.running(old, "shop_web"), 120)  # its store skips the release
        until(lambda: all("ManagerStatus" in node for node in swarm.get(new, "/nodes")))
        for command in (
            (*deploy, "--atomic", "blog"),
            (*deploy, "--atomic", "--dry-run", "blog"),
            ("stack", "rollback", "--to", "1", "shop"),
        ):
            with pytest.raises(RuntimeError, match="every manager: upgrade or demote node2"):
                new.sampan(*command)
        with pytest.raises(RuntimeError, match="too old for stack deploy --atomic"):
            old.sampan(*deploy, "--atomic", "blog")
        assert "blog" not in new.docker("network", "ls").stdout + new.docker("stack", "ls").stdout

        for node in lab.nodes:
            until(lambda node=node: node.sampan(*deploy, node.name))
            swarm.until_running(node, f"{node.name}_web")
        assert "active" in new.sampan("stack", "history", "shop").stdout
