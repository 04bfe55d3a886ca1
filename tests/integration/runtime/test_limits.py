"""Limits, statistics and devices of running containers, in the cgroup version of the machine."""

import re
from pathlib import Path

from integration.runtime.conftest import kill
from sampan.linux.cgroup_stats import read_stats
from sampan.linux.cgroups import CgroupLimits, find_own_procs_file
from sampan.runtime.cgroup_warmup import rejoin_cgroup
from sampan.wire.containers import HostSettings, Ulimit

STATUS = Path("/proc/self/status").read_text()


async def test_stats_and_update_of_a_live_cgroup(bench):
    host = HostSettings(Memory=64 << 20, MemorySwap=128 << 20, PidsLimit=50)
    task = await bench.launch("sleep", "60", host=host)
    stats = read_stats(bench.layout, task.spec.cgroup_path)
    assert stats.memory.limit_bytes == 64 << 20
    assert stats.memory.usage_bytes > 0
    assert (stats.pids, stats.pids_limit) == (1, 50)
    assert stats.cpu.total_ns > 0
    assert bench.layout.list_pids(task.spec.cgroup_path) == [task.pid]
    for memory, swap in ((256 << 20, 300 << 20), (32 << 20, 40 << 20)):
        wanted = CgroupLimits(memory_bytes=memory, memory_swap_bytes=swap, pids=20, cpu_shares=256)
        bench.layout.update(task.spec.cgroup_path, wanted)
        stats = read_stats(bench.layout, task.spec.cgroup_path)
        assert (stats.memory.limit_bytes, stats.pids_limit) == (memory, 20)
    await kill(task)


async def test_process_limit_stops_forks(bench):
    text, code = await bench.play("for i in 1 2 3 4 5 6; do sleep 30 & done; wait", PidsLimit=4)
    assert ("fork" in text, code) == (True, 2)


async def test_ulimits_and_no_new_privileges_are_set(bench):
    script = "ulimit -Sn; ulimit -Hn; grep NoNewPrivs /proc/self/status"
    limit = Ulimit(Name="nofile", Soft=123, Hard=456)
    output = await bench.play(script, Ulimits=[limit], SecurityOpt=["no-new-privileges"])
    assert output == ("123\n456\nNoNewPrivs:\t1\n", 0)


async def test_default_devices_work_and_others_are_denied(bench):
    text, code = await bench.play(
        "head -c 4 /dev/urandom | wc -c; echo x > /dev/null; echo x > /dev/full; "
        "mknod /dev/disk b 254 0 && head -c 1 /dev/disk"
    )
    assert "4" in text.split()  # two streams have no order
    assert "No space left" in text
    assert "Operation not permitted" in text
    assert code == 1


async def test_a_read_only_root_with_masked_paths(bench):
    text, _ = await bench.play("touch /x; cat /proc/timer_list | wc -c", ReadonlyRootfs=True)
    assert "Read-only file system" in text
    assert "0" in text.splitlines()


async def test_default_confinement_matches_docker(bench):
    text, _ = await bench.play("grep -E 'CapEff|CapInh|Seccomp:' /proc/self/status")
    assert text.split() == ["CapInh:", "0" * 16, "CapEff:", "00000000a80425fb", "Seccomp:", "2"]


async def test_privileged_gets_what_the_daemon_has(bench):
    mine = re.search(r"CapPrm:\s*(\w+)", STATUS)[1]
    script = "grep -E 'CapEff|Seccomp:' /proc/self/status; test -w /proc/sys/kernel/hostname"
    output = await bench.play(script, Privileged=True)
    assert output == (f"CapEff:\t{mine}\nSeccomp:\t0\n", 0)


def test_rejoining_the_same_cgroup_changes_nothing(layout):
    before = Path("/proc/self/cgroup").read_text()
    procs_file = find_own_procs_file(layout)
    rejoin_cgroup(procs_file)
    assert Path("/proc/self/cgroup").read_text() == before
