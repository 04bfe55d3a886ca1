"""What a task costs as a network grows: `scripts/bench swarm-growth 10 30 100`.

For each number a swarm of three nodes on this machine gets that many services of three tasks in one
overlay network. Printed: the time until all run, the daemons' CPU seconds for each task, and
the manager's memory (its share, PSS). Needs root and the docker CLI; everything is removed again.
"""

import os
import re
import subprocess
import sys
import time
from pathlib import Path

from integration.harness import BUSYBOX, busybox_rootfs
from integration.swarm.lab import Lab, LabNode

REPLICAS = 3
PATIENCE_S = 600


def main() -> int:
    for count in map(int, sys.argv[1:] or ["10", "30", "100"]):
        with Lab(3) as lab:
            lab.load(busybox_rootfs(), BUSYBOX)
            lab.form()
            measure(lab, count)
    return 0


def measure(lab: Lab, count: int) -> None:
    manager = lab.nodes[0]
    tasks = count * REPLICAS
    manager.docker("network", "create", "-d", "overlay", "--subnet", "10.80.0.0/16", "proxy")
    stack = lab.home / "stack.yml"
    service = f"{{image: {BUSYBOX}, command: sleep 9999, stop_grace_period: 1s, "
    service += f"deploy: {{replicas: {REPLICAS}}}, networks: [proxy]}}"
    lines = [f"  s{number}: {service}" for number in range(count)]
    networks = "networks: {proxy: {external: true}}"
    stack.write_text("\n".join(["services:", *lines, networks]))
    before = sum(map(used_s, lab.nodes))
    begun = time.monotonic()
    deploy = ("stack", "deploy", "-d", "--resolve-image", "never", "-c", str(stack), "s")
    subprocess.run(["docker", "-H", manager.host, *deploy], check=True, capture_output=True)
    while running(manager) < tasks:
        if time.monotonic() > begun + PATIENCE_S:
            raise TimeoutError(f"{running(manager)} of {tasks} tasks run")
        time.sleep(1)
    took_s = time.monotonic() - begun
    each_s = (sum(map(used_s, lab.nodes)) - before) / tasks
    memory = re.search(r"^Pss:\s+(\d+)", proc(manager, "smaps_rollup"), re.MULTILINE)
    megabytes = int(memory[1]) / 1000 if memory else 0
    print(f"{tasks} tasks: {took_s:.0f} s, {each_s:.3f} CPU seconds each, {megabytes:.0f} MB")


def running(manager: LabNode) -> int:
    listed = manager.docker("service", "ls", "--format", "{{.Replicas}}").stdout.split()
    return sum(int(line.partition("/")[0]) for line in listed if "/" in line)


def used_s(node: LabNode) -> float:
    fields = proc(node, "stat").rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def proc(node: LabNode, name: str) -> str:
    return Path(f"/proc/{node.process.pid if node.process else 0}/{name}").read_text()


if __name__ == "__main__":
    sys.exit(main())
