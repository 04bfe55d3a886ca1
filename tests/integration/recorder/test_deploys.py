"""How `why` and `status` describe failed updates, later deploys and rollbacks."""

import json

from integration.harness import BUSYBOX, eventually


def test_why_follows_a_failed_update_a_good_deploy_and_a_rollback(file_engine, tmp_path):
    def deploy(script, monitor="1s"):
        web = {"image": BUSYBOX, "command": ["sh", "-c", script], "stop_signal": "KILL"}
        update = {"order": "rolling", "monitor": monitor, "drain": "0s"}
        project = {"name": "shop", "x-sampan": {"update": update}, "services": {"web": web}}
        (tmp_path / "compose.yaml").write_text(json.dumps(project))
        return compose("up", "-d", check=False).returncode

    def compose(*arguments, check=True):
        file = tmp_path / "compose.yaml"
        return file_engine.sampan("compose", "-f", file, *arguments, check=check)

    def read_headline():
        return file_engine.sampan("why", "shop/web").stdout.partition("\n")[0]

    assert deploy("sleep 600") == 0
    assert deploy("exit 4", monitor="1m") == 1  # the exit ends the wait
    eventually(lambda: "the old version was kept" in read_headline())

    assert deploy("sleep 601") == 0
    assert "failed to update" not in read_headline()
    assert "a later deploy replaced" in file_engine.sampan("status", check=False).stdout

    compose("rollback")
    assert read_headline().startswith("shop/web was rolled back")
    assert "to the previous settings" in read_headline()
    assert "Undo the rollback:" in file_engine.sampan("why", "shop/web").stdout
