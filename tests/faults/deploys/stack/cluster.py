"""The three managers of a stack's history, their faults, and the stack's Compose file."""

import http.client
import io
import json
import random
import signal
import tarfile
from contextlib import closing
from pathlib import Path

from faults.deploys.machine import LIMIT_S, Machine
from faults.deploys.project import APP
from faults.deploys.writer import Writer
from integration.harness import busybox_rootfs
from integration.swarm.faults import PORT, Swarm, call, until

PARTITIONS = {"cut-leader", "lose-node"}
ROLLBACK = ("stack", "rollback", "shop")


def render_stack(project):
    """Return the project's file with the application in the image, and a port for its domain."""
    document = project.render()
    document["x-sampan"]["update"] |= {"monitor": "2s", "timeout": "20s"}
    del document["networks"]["back"]["labels"]  # a stack doesn't replace networks or volumes
    for name, service in document["services"].items():
        service["volumes"].remove(f"{APP}:/app:ro")
        if service["labels"].pop("org.sampan.domain", None):
            service["ports"] = [f"{PORT}:8000"]
        if "healthcheck" in service:
            service["healthcheck"] = service["healthcheck"] | {"interval": "5s"}
        if project.services[name].mode == "hang":
            service["environment"]["MODE"] = "deaf"
            service["healthcheck"]["start_period"] = "1h"
    return document


class Cluster(Machine):
    """The client always uses the first manager, which alone imports images."""

    def __init__(self, lab, directory, log):
        super().__init__(lab.nodes[0], directory, log)
        self.nodes = lab.nodes
        self._swarm = Swarm(lab, len(lab.nodes))
        self.rng = random.Random(0)
        archive = io.BytesIO(busybox_rootfs())
        with tarfile.open(fileobj=archive, mode="a") as tar:
            tar.add(APP, "app")
        self._rootfs = directory / "rootfs.tar"
        self._rootfs.write_bytes(archive.getvalue())

    def get(self, path):
        """Return a manager's response, once it has one."""
        return until(lambda: [Swarm.get(self.server, path)], LIMIT_S)[0]

    def write_project(self, project, name="compose.yaml"):
        document = render_stack(project)
        for image in {service["image"] for service in document["services"].values()}:
            if call(self.server, "GET", f"/images/{image}/json")[0] != 200:
                self.server.sampan("import", "-c", f"ENV BUILD={image}", str(self._rootfs), image)
        (self.directory / name).write_text(json.dumps(document, indent=1))
        self.log(f"{name}: {project}")

    def find_running_change(self):
        return self.get("/sampan/stacks/shop/changes")["Running"]

    def list_containers(self):
        return [row for node in self.nodes for row in Swarm.get(node, "/containers/json")]

    def await_nodes(self):
        for node in self.nodes:
            until(lambda node=node: self._swarm.leader([node]), LIMIT_S)
        until(lambda: self._swarm.ready(self.server) == len(self.nodes), LIMIT_S)

    def prune(self, *flags):
        for node in self.nodes:
            self.run("-H", node.host, "system", "prune", "-f", *flags)

    def replace_leader(self, *, by_partition):
        """Kill or isolate the leader until another manager leads."""
        leader = until(lambda: self._swarm.leader(self.nodes))
        others = [node for node in self.nodes if node is not leader]
        self.log(f"the leader is {leader.name}")
        remove, restore = (leader.cut, leader.heal) if by_partition else (leader.kill, leader.start)
        remove()
        until(lambda: self._swarm.leader(others) is not leader)
        restore()
        self.await_nodes()

    def lose_node(self):
        """Isolate a node until the swarm has declared it down."""
        lost, witness = self.rng.sample(self.nodes, 2)
        self.log(f"the lost node is {lost.name}")
        lost.cut()
        until(lambda: self._swarm.statuses(witness)[lost.name] == "down", LIMIT_S)
        lost.heal()
        self.await_nodes()

    def map_faults(self, client):
        return {
            "ctrl-c": lambda: client.send_signal(signal.SIGINT),
            "kill-client": client.kill,
            "kill-leader": lambda: self.replace_leader(by_partition=False),
            "cut-leader": lambda: self.replace_leader(by_partition=True),
            "lose-node": self.lose_node,
            "prune": self.prune,
            "rollback": lambda: self.run(*ROLLBACK),
            "rollback-now": lambda: self.run(*ROLLBACK, "--now", "--yes"),
        }

    def list_volume_copies(self):
        responses = (call(node, "GET", "/volumes/shop_data") for node in self.nodes)
        return [Path(volume["Mountpoint"]) for status, volume in responses if status == 200]


class MeshWriter(Writer):
    """Writes through the routing mesh of a cluster's first manager."""

    def write(self, name="probe"):
        node = self._server.server

        def send():
            with closing(http.client.HTTPConnection(node.address, PORT, timeout=10)) as connection:
                connection.request("POST", f"/cgi-bin/write?{name}")
                return connection.getresponse().read().decode()

        try:
            return node.call(send) == f"ok {name}"
        except (OSError, http.client.HTTPException):
            return False

    def locate_volume(self):
        return self._server.list_volume_copies()[0]
