"""cAdvisor and Netdata, which look below the API, find the engine's containers by name.

Both run in a network namespace without a way out: they would look for clouds and their makers.
"""

import os
import subprocess
import time
from contextlib import contextmanager

import pytest

from integration.harness import BUSYBOX, eventually
from integration.leftovers import CGROUPS
from integration.swarm.lab import Wires
from sampan.engine.containers.views.inspect import START_TIMEOUT_S
from support.programs import TOOLS

# Debian 11 was the last release with cAdvisor, and the default run must not depend on it.
pytestmark = pytest.mark.slow

HOME = TOOLS / "monitors"
NETDATA = """[global]
run as user = root
[directories]
config = {folder}
stock config = {folder}
cache = {folder}
lib = {folder}
log = {folder}
home = {folder}
web = {folder}
plugins = {plugins}
[db]
mode = ram
[health]
enabled = no
[ml]
enabled = no
[plugins]
enable running new plugins = no
proc = no
diskspace = no
tc = no
idlejitter = no
statsd = no
timex = no
[plugin:cgroups]
check for new cgroups every = 1
search for cgroups in subpaths matching = /sampan-{tag}* / !*
enable by default cgroups matching = /sampan-{tag}/* !*
script to get cgroup names = {plugins}/cgroup-name.sh
script to get cgroup network interfaces = /bin/true
"""


@pytest.fixture
def watch(engine, tmp_path):
    """Return a function that runs a monitor and yields one that fetches its pages."""
    assert HOME.exists(), "no cAdvisor and Netdata: run scripts/setup --full"
    wires = Wires(tmp_path, 1)
    wires.start()
    inside = ("nsenter", f"--net={wires.paths[0]}")
    libraries = ":".join(map(str, HOME.glob("usr/lib/*-linux-gnu")))

    def fetch(address):
        words = [*inside, "curl", "-s", "--noproxy", "*", f"http://127.0.0.1:{address}"]
        return subprocess.run(words, capture_output=True, text=True, check=False).stdout

    @contextmanager
    def running(program, *words):
        variables = {"DOCKER_HOST": engine.host, "DO_NOT_TRACK": "1", "LD_LIBRARY_PATH": libraries}
        variables["PATH"] = f"{TOOLS}:{os.environ['PATH']}"
        process = subprocess.Popen([*inside, HOME / program, *words], env=variables)
        try:
            yield fetch
        finally:
            process.kill()
            process.wait()

    engine.start_idle("web")
    yield running
    engine.remove_containers()
    wires.close()


def test_cadvisor_lists_running_containers_by_name(engine, watch, tmp_path):
    words = (f"-docker={engine.host}", "-docker_only", f"-containerd={tmp_path}/none")
    with watch("usr/bin/cadvisor", *words) as fetch:
        eventually(lambda: 'name="web"' in fetch("8080/metrics"))
        engine.start_idle("later")
        lines = eventually(
            lambda: [line for line in fetch("8080/metrics").splitlines() if 'name="later"' in line]
        )
    metric_names = {line.partition("{")[0] for line in lines}
    assert metric_names >= {"container_memory_usage_bytes", "container_network_receive_bytes_total"}


def test_inspect_waits_for_a_start_that_has_made_a_control_group(engine, watch):
    identifier = engine.docker("create", BUSYBOX, "sleep", "600").stdout.strip()
    pattern = f"sampan-{engine.tag}/docker/{identifier}"
    groups = [CGROUPS / pattern, CGROUPS / "freezer" / pattern]  # version 2, version 1
    with engine.client("start", identifier):
        eventually(lambda: any(group.exists() for group in groups))
        began_s = time.monotonic()
        state = engine.read_state(identifier)
    assert state["Running"] or time.monotonic() - began_s >= START_TIMEOUT_S


def test_docker_style_paths_resolve_to_the_writable_layer_also_after_an_upgrade(engine, watch):
    engine.docker("exec", "web", "touch", "/written")
    root = engine.home / "data"
    identifier = engine.inspect("web")["Id"]
    for path in ("overlay2", f"containers/{identifier}/diff", f"containers/{identifier}/mount-id"):
        (root / path).unlink()
    engine.restart()
    layer = (root / f"image/overlay2/layerdb/mounts/{identifier}/mount-id").read_text()
    assert (root / f"overlay2/{layer}/diff/written").exists()


def test_netdata_names_its_charts_after_containers(engine, watch, tmp_path):
    plugins = HOME / "usr/lib/netdata/plugins.d"
    settings = tmp_path / "netdata.conf"
    settings.write_text(NETDATA.format(folder=tmp_path, plugins=plugins, tag=engine.tag))
    with watch("usr/sbin/netdata", "-D", "-c", settings) as fetch:
        assert eventually(
            lambda: "cgroup_web.cpu" in fetch("19999/api/v1/charts") or time.sleep(0.5), 100
        )
