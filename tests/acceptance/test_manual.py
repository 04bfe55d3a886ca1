"""The manual as a test: its blocks of commands run in their order, on an empty machine.

The machine is a set of namespaces with its own /etc, /run and /var/lib, and a hub in Docker Hub's
place. Blocks marked `sh` need systemd or an outside service and don't run. test_guides.py runs
those marked `console`.
"""

import json
import os
import re
import subprocess

import pytest

from acceptance.public import copy_root
from integration.harness import ROOT, SAMPAN
from integration.leftovers import remains, tag_of

STORIES = {  # pages that continue each other
    "first-image": ["docs/guides/first-image.md"],
    "engine": [
        *(f"docs/reference/{name}.md" for name in ("settings", "build", "compose")),
        "docs/troubleshooting.md",
    ],
    "hub": [
        "docs/reference/hub.md",
        "docs/reference/hub-administration.md",
        "docs/reference/hub-automation.md",
    ],
    "swarm": ["docs/reference/swarm.md", "docs/reference/services.md"],
}
_BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)

MACHINE = """
set -e
mkdir -p upper work lib root/project data
ln -s "$PWD/data" lib/sampan # the names of its control groups derive from this path
mount -t overlay overlay -o lowerdir=/etc,upperdir=upper,workdir=work /etc
mount --bind lib /var/lib
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /var/log
ip link set lo up
ip link add uplink type bridge && ip address add 192.0.2.1/24 dev uplink && ip link set uplink up
{ cat /etc/hosts; echo 127.0.0.1 hub.example; } >hosts && mount --bind hosts /etc/hosts
rm -rf /etc/sampan /etc/docker && install -D daemon.json /etc/sampan/daemon.json
(sampan hub --root public --listen 127.0.0.1:5999 --without-accounts >public.log 2>&1 &)
curl() { command curl --retry-delay 2 "$@"; } # sooner than its pauses, which double
until curl -s localhost:5999/healthz; do sleep 0.2; done
empty() {
    status=$?
    set +ex
    export DOCKER_HOST=unix:///run/sampan.sock
    sampan daemon --detach
    sampan swarm leave --force
    sampan ps -aq | xargs -r sampan rm -f
    engine=$(cat /run/sampan.pid) && kill $engine
    while [ -e /run/sampan.pid ]; do sleep 0.1; done
    exit $status
}
trap 'empty >$HOME/empty.log 2>&1' EXIT
cd root/project
"""
ENGINE = "sampan daemon --detach\nexport DOCKER_HOST=unix:///run/sampan.sock\n"


def read_commands(page):
    blocks = _BLOCK.findall((ROOT / page).read_text())
    return "".join(block for language, block in blocks if not language)


@pytest.mark.parametrize("story", STORIES)
def test_the_commands_succeed(story, tmp_path):
    commands = "".join(read_commands(page) for page in STORIES[story])
    copy_root(tmp_path / "public")
    settings = {"default-registry": "127.0.0.1:5999"}
    (tmp_path / "daemon.json").write_text(json.dumps(settings))
    (tmp_path / "story").write_text(f"{MACHINE}{ENGINE}set -x -o pipefail\n{commands}")
    with (tmp_path / "output").open("w") as output:
        done = subprocess.run(
            ["unshare", "--mount-proc", "--net", "--pid", "--kill-child", "bash", "story"],
            cwd=tmp_path,
            env={"PATH": f"{SAMPAN.parent}:{os.environ['PATH']}", "HOME": str(tmp_path / "root")},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            check=False,
        )
    assert done.returncode == 0, (tmp_path / "output").read_text()[-3000:]
    assert remains(tmp_path, tag_of(tmp_path / "data"), set(), set()) == []


def test_every_page_with_commands_is_covered_by_a_scenario():
    paths = [path for path in (ROOT / "docs").rglob("*.md") if path.parent.name != "internals"]
    pages = [str(path.relative_to(ROOT)) for path in paths]
    told = {page for story in STORIES.values() for page in story}
    assert [page for page in pages if read_commands(page) and page not in told] == []
