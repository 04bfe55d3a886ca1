"""The manual's backup of a hub restores over one that has crashed, and for its account."""

import os
import re
import signal
import subprocess

from integration.harness import ROOT
from unit.hub.running import MANIFEST, descriptor

ACCOUNT = 65534


def run_recipe(hub, number):
    section = (ROOT / "docs/reference/backup.md").read_text().partition("## A hub")[2]
    block = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)[number]
    script = block.replace("/var/lib/sampan-hub", str(hub.root))
    subprocess.run(["bash", "-ec", script], cwd=hub.home, check=True)


def push(hub, tag):
    content = tag.encode()
    location = hub.begin("team/app").headers["Location"]
    assert hub.patch(location, content).status == 202
    assert hub.finish(location, content).status == 201
    part = descriptor(content, "application/x")
    image = {"schemaVersion": 2, "mediaType": MANIFEST, "config": part, "layers": [part]}
    hub.push_manifest(image, tag, "team/app")


def test_the_restored_hub_has_the_state_of_its_backup(hub):
    push(hub, "saved")
    os.chown(hub.root, ACCOUNT, ACCOUNT)
    run_recipe(hub, 0)
    push(hub, "later")
    hub.stop(signal.SIGKILL)
    run_recipe(hub, 1)
    assert (hub.root / "hub.db").stat().st_uid == ACCOUNT
    os.chown(hub.root, 0, 0)
    hub.start()
    assert hub.get("/v2/team/app/tags/list").json["tags"] == ["saved"]
