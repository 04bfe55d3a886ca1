"""Limits and control groups, as containers and build steps meet them."""

import json
import os
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

pytestmark = pytest.mark.usefixtures("cleaned")

OPEN_FILES = "ulimit -Sn"


def test_the_open_files_limit_matches_docker_regardless_of_the_daemon_limit(engine, tmp_path):
    engine.start_idle("cc")
    inside = engine.docker("exec", "cc", "sh", "-c", OPEN_FILES).stdout
    own = engine.run_script(OPEN_FILES).stdout
    (tmp_path / "Dockerfile").write_text(f"FROM busybox\nRUN echo step: $({OPEN_FILES})\n")
    built = engine.docker("build", "--no-cache", str(tmp_path)).stdout
    assert inside == own == "1024\n"
    assert "step: 1024\n" in built


def test_a_cgroup_parent_cannot_escape_the_hierarchy(engine, tmp_path):
    outside = tmp_path / "outside"
    parent = f"../../../../../../../..{outside}"
    show = "grep pids: /proc/self/cgroup || cat /proc/self/cgroup"
    (tmp_path / "Dockerfile").write_text(f"FROM busybox\nRUN {show}\n")
    for result in (
        engine.run_script(show, "--cgroup-parent", parent),
        engine.docker("build", "--no-cache", "--cgroup-parent", parent, str(tmp_path)),
    ):
        assert f":{outside}/" in result.stdout, "a group of that name"
    assert not outside.exists()
    for folder in Path("/sys/fs/cgroup").glob(f"*{outside}"):  # the parent stays, as with Docker
        os.removedirs(folder)


def test_security_options_have_their_effect(engine, tmp_path):
    profile = tmp_path / "no-mkdir.json"
    rule = {"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO"}
    profile.write_text(json.dumps({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]}))
    run = ("run", "--rm", "--security-opt")
    for more in ((), ("--privileged",)):
        own = (*run, f"seccomp={profile}", *more)
        refused = engine.docker(*own, "busybox", "mkdir", "/x", check=False)
        assert "Operation not permitted" in refused.stderr, more
    first = "find /sys/fs/cgroup -maxdepth 2 -name cgroup.procs | head -1 | xargs dirname"
    command = ("busybox", "sh", "-c", f"mkdir $({first})/x")
    assert "Read-only" in engine.docker("run", "--rm", *command, check=False).stderr
    engine.docker(*run, "writable-cgroups=true", *command)


def test_containers_start_with_options_whose_support_varies_by_host(engine):
    rules = ("--device-cgroup-rule", "c 189:* rmw", "--device-cgroup-rule", "b *:* r")
    weights = ("--blkio-weight", "500", "--cpu-quota", "-1", "--ipc", "host")
    show = "cat /sys/fs/cgroup/devices/devices.list; grep mqueue /proc/mounts"
    result = engine.run_script(show, *rules, *weights)
    assert "/dev/mqueue mqueue" in result.stdout


def test_the_limits_of_a_running_container_can_be_updated(engine):
    engine.start_idle("cc", "-m", "64m")
    engine.docker("update", "-m", "512m", "--memory-swap", "1g", "cc")  # above the old swap limit
    engine.docker("update", "-m", "32m", "--cpu-quota", "50000", "--pids-limit", "9", "cc")
    group = engine.inspect("cc")["Id"]
    # unlike a glob, a walk bears that other engines' groups vanish
    (limit,) = (
        Path(folder, "pids.max")
        for folder, _, files in os.walk("/sys/fs/cgroup")
        if group in Path(folder).name and "pids.max" in files
    )
    assert limit.read_text() == "9\n"
    engine.call("POST", "/v1.39/containers/cc/update", {"PidsLimit": 5})
    assert limit.read_text() == "9\n", "as with Docker, only since 1.40"
    engine.call("POST", "/v1.40/containers/cc/update", {"PidsLimit": -2})
    assert limit.read_text() == "max\n"
    told = engine.call("POST", "/containers/cc/update", {"CgroupParent": "/x"})["Warnings"]
    assert told == ["CgroupParent can't be updated. Discarded."]
    shown = "{{.HostConfig.PidsLimit}} {{.HostConfig.CpuQuota}} {{.HostConfig.Memory}}"
    output = engine.docker("inspect", "-f", shown, "cc").stdout
    assert output == f"0 50000 {32 << 20}\n"


def test_followers_of_stats_share_samples_and_each_gets_new_ones(engine):
    engine.start_idle("cc")
    with ExitStack() as stack:
        followers = [stack.enter_context(closing(engine.http())) for _ in range(20)]
        for follower in followers:
            follower.request("GET", "/containers/cc/stats")
        answers = [stack.enter_context(follower.getresponse()) for follower in followers]
        times = [[json.loads(answer.readline())["read"] for _ in range(2)] for answer in answers]
    assert all(first != second for first, second in times)
    assert len({first for first, _ in times}) < len(times)


def test_stats_exclude_usage_that_does_not_belong_to_the_container(engine):
    host = ("--net", "host", "-m", "90000g")
    engine.start_idle("cc", *host)
    stats = engine.read_stats("cc")
    assert "networks" not in stats
    assert stats["memory_stats"]["limit"] < 90000 << 30
