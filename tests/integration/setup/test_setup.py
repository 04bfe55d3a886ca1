"""`sampan setup` on this very machine: what it tries works, and leaves nothing."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

from integration.harness import SAMPAN, eventually
from support.programs import write_script

TRACE = re.compile(r"trial[0-9]|sampan_trial|sampan-setup-")


def run(*words, **environment):
    environment = os.environ | environment
    return subprocess.run(words, env=environment, capture_output=True, text=True, check=False)


def look(**environment):
    done = run(SAMPAN, "setup", "--format", "json", **environment)
    assert not done.stderr
    return done.returncode, {row["Name"]: row for row in map(json.loads, done.stdout.splitlines())}


def traces():
    """Links, rules, mounts, cgroups and folders that carry a trial's names."""
    rules = subprocess.check_output(["nft", "list", "tables"], text=True)
    places = (Path("/sys/class/net"), Path("/sys/fs/cgroup"), Path("/var/lib"))
    names = [path.name for place in places for path in place.iterdir()]
    names += [path.name for path in Path("/sys/fs/cgroup").glob("*/*") if path.is_dir()]
    names += Path("/proc/self/mountinfo").read_text().splitlines()
    return [trace for trace in (*names, *rules.splitlines()) if TRACE.search(trace)]


def test_every_engine_requirement_is_probed_without_leftovers():
    forwarding = Path("/proc/sys/net/ipv4/conf/all/route_localnet").read_text()
    status, findings = look()
    assert status == 0
    for name in ("namespaces", "mount calls", "overlay", "bridge", "veth", "nftables, NAT"):
        assert findings[name]["Found"] == "works"
    assert findings["vxlan"]["Status"] == findings["numgen, reject"]["Status"] == "ok"
    assert findings["a container"]["Found"] == "started and stopped by crun"
    eventually(lambda: traces() == [])  # other test files run `sampan setup` concurrently
    assert Path("/proc/sys/net/ipv4/conf/all/route_localnet").read_text() == forwarding


def test_the_runtime_sees_the_control_groups_that_are_mounted(tmp_path):
    """crun 1.21 looks for its own by /proc/self/cgroup, which another namespace shifts."""
    runtime = write_script(tmp_path / "runtime", 'readlink /proc/self/ns/cgroup >"$0.saw"')
    done = run(sys.executable, "-m", "sampan.setup.trial", tmp_path, runtime)
    assert done.returncode == 0
    assert json.loads(done.stdout)["namespaces"] == ""
    saw = (tmp_path / "runtime.saw").read_text().strip()
    assert saw == str(Path("/proc/self/ns/cgroup").readlink())


def test_the_engine_cannot_run_without_a_runtime(tmp_path):
    status, findings = look(PATH=str(tmp_path))
    assert status == 1
    assert findings["crun"]["Status"] == "missing"
    assert findings["crun"]["Remedy"].endswith("crun")
    assert "a container" not in findings


def test_a_file_system_that_cannot_store_layers_is_refused(tmp_path):
    """An overlay can't be another's upper directory."""
    for name in ("lower", "upper", "work", "merged"):
        (tmp_path / name).mkdir()
    options = f"lowerdir={tmp_path}/lower,upperdir={tmp_path}/upper,workdir={tmp_path}/work"
    script = 'mount -t overlay overlay -o "$1" "$2" && exec "$3" setup --data-root "$2/data"'
    done = run("unshare", "-m", "sh", "-c", script, "sh", options, tmp_path / "merged", SAMPAN)
    assert done.returncode == 1
    assert "This machine cannot run an engine. These checks failed: data root." in done.stdout
    assert re.search(r"\nmissing +data root .*overlay: mount: Invalid argument", done.stdout)


def test_a_daemon_that_cannot_start_reports_what_to_install(tmp_path):
    home = tmp_path
    words = ("--data-root", home / "data", "--exec-root", home / "exec", "--pidfile", home / "pid")
    words += ("-H", f"unix://{home}/s.sock", "--bridge", "none")
    done = run(SAMPAN, "daemon", *words, PATH=str(home))
    assert done.returncode == 1
    said = r"start failed reason='no OCI runtime found' hint='install it: .*crun'"
    assert re.search(said, done.stderr)
    assert not (home / "s.sock").exists()
