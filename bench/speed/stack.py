"""Deploys, scaling and failover on three managers, compared with a swarm of dockerd.

Both swarms get the same Compose file, with the same health check and update order. Docker's nodes
pull from a registry on the first node. The service uses `dnsrr`, so the kernel needs no IPVS. The
swarms run one after the other. The exit status is 1 if a goal is missed.
"""

import argparse
import json
import os
import random
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from bench.speed.engines import own_place
from integration.harness import BUSYBOX, busybox_rootfs
from integration.swarm.faults import Swarm, until
from integration.swarm.lab import SUBNET, Lab, LabNode
from support.dockerd import PATH, list_fastest_options
from support.programs import program

CHANGE = "from a one-line change until all tasks run it (s)"
SENT = "sent between nodes meanwhile (MB)"
SCALE = "from 1 to 50 tasks (s)"
FAILOVER = "from a lost node to full replicas (s)"
GOALS = {CHANGE: 0.5, SENT: 1.0, SCALE: 0.5, FAILOVER: 1.0}
REGISTRY_PORT = 5000
LIBRARY_BYTES = 100_000_000
REPLICAS = 3
SERVICE = "shop_web"
LIMIT_S = 300


class DockerNode(LabNode):
    def _launch(self):
        command = [
            *("nsenter", f"--net={self.netns}", "--", "unshare", "--uts", "--mount", "--"),
            *("sh", "-c", 'hostname "$0" && exec "$@"', self.name, "dockerd"),
            *("--data-root", self.data_root, "--exec-root", self.home / "exec"),
            *("-p", self.home / "pid", "-H", self.host, "--insecure-registry", SUBNET),
            *list_fastest_options(),
        ]
        with self.log.open("ab") as out:
            environment = os.environ | {"PATH": PATH}
            return subprocess.Popen(command, env=environment, stdout=out, stderr=out)


@contextmanager
def run_registry(node: LabNode) -> Iterator[None]:
    config = node.home / "registry.yml"
    storage = {"filesystem": {"rootdirectory": str(node.home / "registry")}}
    http = {"addr": f":{REGISTRY_PORT}"}
    config.write_text(json.dumps({"version": "0.1", "storage": storage, "http": http}))
    command = ["nsenter", f"--net={node.netns}", "docker-registry", "serve", config]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        try:
            until(lambda: node.fetch(REGISTRY_PORT))
            yield
        finally:
            server.terminate()


class Shop:
    """A stack with one service, built from a large library and a small source file."""

    def __init__(self, lab: Lab) -> None:
        self.swarm = Swarm(lab, managers=3)
        self.node = lab.nodes[0]
        self.image = f"{self.node.address}:{REGISTRY_PORT}/shop"
        self.directory = lab.home / "shop"
        self.directory.mkdir()
        self.figures: defaultdict[str, list[float]] = defaultdict(list)
        check = ["CMD", "wget", "-qO-", "127.0.0.1"]
        update = {"order": "start-first", "parallelism": 1}
        service = {
            "build": ".",
            "image": self.image,
            "command": "httpd -f -h /site",
            "stop_signal": "SIGKILL",
            "healthcheck": {"test": check, "interval": "5s"},
            "deploy": {"replicas": REPLICAS, "endpoint_mode": "dnsrr", "update_config": update},
        }
        (self.directory / "compose.yaml").write_text(json.dumps({"services": {"web": service}}))
        (self.directory / "library").write_bytes(random.randbytes(LIBRARY_BYTES))
        (self.directory / "Dockerfile").write_text(
            f"FROM {BUSYBOX}\nCOPY library /\nCOPY index.html /site/\n"
        )

    @contextmanager
    def measure(self, name: str) -> Iterator[None]:
        started_s = time.monotonic()
        yield
        self.figures[name].append(time.monotonic() - started_s)

    def list_tasks(self) -> set[str]:
        return {task["ID"] for task in self.swarm.running(self.node, SERVICE)}

    def wait_for_tasks(self, count: int, *, other_than: set[str] | tuple[()] = ()) -> None:
        until(lambda: len(self.list_tasks().difference(other_than)) == count, LIMIT_S)

    def deploy(self, version: int) -> None:
        (self.directory / "index.html").write_text(f"version {version}\n")
        file = str(self.directory / "compose.yaml")
        if isinstance(self.node, DockerNode):
            client = {"DOCKER_HOST": self.node.host, "DOCKER_CONFIG": self.node.home / "client"}
            build = [program("docker-buildx"), "build", "-t", self.image, self.directory]
            subprocess.run(build, env=client, capture_output=True, check=True)
            self.node.docker("push", "-q", self.image)
            self.node.docker("stack", "deploy", "-d", "-c", file, "shop")
        else:
            self.node.sampan("stack", "deploy", "--atomic", "-c", file, "shop")

    def change(self, version: int) -> None:
        previous = self.list_tasks()
        sent_bytes = sum(map(count_sent_bytes, self.swarm.nodes))
        with ThreadPoolExecutor() as pool, self.measure(CHANGE):
            deploy = pool.submit(self.deploy, version)
            self.wait_for_tasks(REPLICAS, other_than=previous)
        deploy.result()
        self.figures[SENT].append((sum(map(count_sent_bytes, self.swarm.nodes)) - sent_bytes) / 1e6)

    def scale(self, count: int) -> None:
        self.node.docker("service", "scale", "-d", f"{SERVICE}={count}")
        self.wait_for_tasks(count)

    def shrink(self, count: int) -> None:
        """Scale down, and wait until the other containers have stopped."""
        self.scale(count)
        nodes = self.swarm.nodes
        until(lambda: sum(len(self.swarm.containers(node)) for node in nodes) == count, LIMIT_S)

    def lose_node(self) -> None:
        leader = self.swarm.leader([self.node])
        lost = next(node for node in self.swarm.nodes[1:] if node is not leader)
        node_id = self.swarm.get(lost, "/info")["Swarm"]["NodeID"]
        tasks = self.swarm.running(self.node, SERVICE)
        lost_tasks = {task["ID"] for task in tasks if task["NodeID"] == node_id}
        assert lost_tasks, f"{lost.name} runs no task"
        with self.measure(FAILOVER):
            lost.cut()
            self.wait_for_tasks(REPLICAS, other_than=lost_tasks)
        lost.heal()
        until(lambda: self.swarm.ready(self.node) == len(self.swarm.nodes), LIMIT_S)


def count_sent_bytes(node: LabNode) -> int:
    table = node.call(Path("/proc/thread-self/net/dev").read_text)
    return int(table.partition(" eth0:")[2].split()[8])


def measure_swarm(kind: type[LabNode], rounds: int) -> dict[str, float]:
    lab = Lab(3, "--log-level", "info", node_type=kind)
    with lab, run_registry(lab.nodes[0]):
        lab.load(busybox_rootfs(), BUSYBOX)
        lab.form(managers=3)
        shop = Shop(lab)
        shop.deploy(0)
        shop.wait_for_tasks(REPLICAS)
        for version in range(1, rounds + 1):
            shop.change(version)
        for _ in range(rounds):
            shop.shrink(1)
            with shop.measure(SCALE):
                shop.scale(50)
            shop.shrink(REPLICAS)
            shop.lose_node()
    return {name: statistics.median(values) for name, values in shop.figures.items()}


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/bench stack", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    rounds = parser.parse_args().rounds
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # users' interpreters keep bytecode
    own_place()
    ours = measure_swarm(LabNode, rounds)
    theirs = measure_swarm(DockerNode, rounds)
    missed = [name for name, goal in GOALS.items() if ours[name] > theirs[name] * goal]
    print("| | Sampan | dockerd | ratio | goal |\n|---|---|---|---|---|")
    for name, goal in GOALS.items():
        figures = f"{ours[name]:.2f} | {theirs[name]:.2f} | {ours[name] / theirs[name]:.2f}"
        print(f"| {name} | {figures} | {goal}{' **missed**' if name in missed else ''} |")
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
