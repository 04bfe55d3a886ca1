"""What tests and rounds of faults ask of a swarm in the lab, and what is right in it.

`Swarm` looks through the API of any manager; `Requests` are a client that goes on asking the
routing mesh while something breaks. Right is what the managers say of the running tasks: every node
must answer the services' names, virtual addresses and published ports with these, and no others.
"""

import http.client
import json
import random
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any, Self, TypeVar

from integration.harness import BUSYBOX, UnixConnection, busybox_rootfs, describe_wait
from integration.swarm.lab import Lab, LabNode, get_root
from sampan.linux import namespaces

PORT = 8080
NETWORK = "app"
# A page says which service and which container made it.
SERVE = 'mkdir /w; echo "$0 $(hostname)" > /w/index.html; exec httpd -f -vv -p 80 -h /w'
QUICK = ("--init", "--stop-grace-period", "1s")
SLEEP = (BUSYBOX, "sleep", "1000000")
WAIT_S = 60
RESPONSE_TIMEOUT_S = 8.0  # for a request that must succeed at the first attempt

Result = TypeVar("Result")


def until(condition: Callable[[], Result], limit_s: float = WAIT_S) -> Result:
    """What the condition is in the end; generous, as machines that test are busy."""
    deadline = time.monotonic() + limit_s
    while True:
        try:
            if result := condition():
                return result
        except (RuntimeError, OSError, http.client.HTTPException) as error:
            result = error
        assert time.monotonic() < deadline, describe_wait(condition, f"still {result!r}")
        time.sleep(0.1)


def call(node: LabNode, method: str, path: str, body: object = None) -> tuple[int, Any]:
    """Status and answer of the engine's API."""
    with closing(UnixConnection(node.socket)) as connection:
        connection.connect()
        connection.sock.settimeout(30)
        content = None if body is None else json.dumps(body)
        connection.request(method, path, content, {"Content-Type": "application/json"})
        response = connection.getresponse()
        return response.status, json.loads(response.read() or b"null")


def write(node: LabNode) -> int:
    """One small change of the swarm's state; its status."""
    body = {"Name": f"note-{random.getrandbits(60):x}", "Data": "eA=="}
    return call(node, "POST", "/configs/create", body)[0]


class Swarm:
    """A lab's swarm, whichever of its managers are there."""

    def __init__(self, lab: Lab, managers: int) -> None:
        self.nodes = lab.nodes
        self.managers = lab.nodes[:managers]
        self._known_at = 0.0

    @classmethod
    def form(cls, lab: Lab, managers: int) -> Self:
        lab.load(busybox_rootfs(), BUSYBOX)
        lab.form(managers)
        swarm = cls(lab, managers)
        first = lab.nodes[0]
        first.docker("network", "create", "-d", "overlay", "--attachable", NETWORK)
        until(lambda: set(swarm.statuses(first).values()) == {"ready"})
        return swarm

    # --- what there is

    @staticmethod
    def get(node: LabNode, path: str) -> Any:
        status, body = call(node, "GET", path)
        if status != http.HTTPStatus.OK:
            raise RuntimeError(f"{node.name}: {path}: {status} {body}")
        return body

    def statuses(self, at: LabNode) -> dict[str, str]:
        return {n["Description"]["Hostname"]: n["Status"]["State"] for n in self.get(at, "/nodes")}

    def ready(self, at: LabNode) -> int:
        return sum(node["Status"]["State"] == "ready" for node in self.get(at, "/nodes"))

    def leader(self, among: Iterable[LabNode]) -> LabNode:
        """Raises RuntimeError when they know none."""
        by_name = {node.name: node for node in self.nodes}
        for node in among:
            for row in self.get(node, "/nodes"):
                if row.get("ManagerStatus", {}).get("Leader"):
                    return by_name[row["Description"]["Hostname"]]
        raise RuntimeError("nobody leads")

    def tasks(self, at: LabNode, name: str) -> list[dict[str, Any]]:
        return self.get(at, f'/tasks?filters={{"service":["{name}"]}}')

    def running(self, at: LabNode, name: str) -> list[dict[str, Any]]:
        """Tasks that should run, and do."""
        tasks = self.tasks(at, name)
        return [
            task for task in tasks if task["Status"]["State"] == task["DesiredState"] == "running"
        ]

    def addresses(self, at: LabNode, name: str) -> set[str]:
        """Of the running tasks, in the common network."""
        return {
            address.partition("/")[0]
            for task in self.running(at, name)
            for network in task["NetworksAttachments"]
            if network["Network"]["Spec"]["Name"] == NETWORK
            for address in network["Addresses"]
        }

    def virtual(self, at: LabNode, name: str) -> set[str]:
        network = self.get(at, f"/networks/{NETWORK}")["Id"]
        virtual = self.get(at, f"/services/{name}")["Endpoint"]["VirtualIPs"]
        return {
            address["Addr"].partition("/")[0]
            for address in virtual
            if address["NetworkID"] == network
        }

    def containers(self, node: LabNode, name: str = "", *, ended: bool = False) -> list[str]:
        """Ids of those that run on the node for a service, or for any."""
        label = f"com.docker.swarm.service.name={name}".removesuffix("=")
        rows = self.get(node, f'/containers/json?all={ended:d}&filters={{"label":["{label}"]}}')
        return sorted(row["Id"] for row in rows)

    def until_running(self, at: LabNode, name: str, count: int = 1) -> None:
        until(lambda: len(self.running(at, name)) == count)

    def until_right_mesh(self, at: LabNode, nodes: Iterable[LabNode]) -> None:
        for node in nodes:
            until(partial(self.right_mesh, at, node, "web"))

    def set_heartbeat(self, period: str) -> None:
        """Nodes learn of it with their next beat."""
        before_ns = self.get(self.nodes[0], "/swarm")["Spec"]["Dispatcher"]["HeartbeatPeriod"]
        self.nodes[0].docker("swarm", "update", "--dispatcher-heartbeat", period)
        self._known_at = time.monotonic() + before_ns / 1e9 + 0.5

    def wait_for_heartbeats(self) -> None:
        """Wait until each node has sent a beat since the period was set."""
        time.sleep(max(0, self._known_at - time.monotonic()))

    # --- services

    @staticmethod
    def create(at: LabNode, name: str, *words: str) -> None:
        at.docker("service", "create", "-d", "--name", name, *QUICK, *words)

    def serve(self, at: LabNode, name: str, replicas: int, *words: str) -> None:
        program = (BUSYBOX, "sh", "-c", SERVE, name)
        self.create(at, name, "--network", NETWORK, f"--replicas={replicas}", *words, *program)

    def probe(self, at: LabNode) -> None:
        """A container on every node, to look from."""
        self.create(at, "probe", "--mode", "global", "--network", NETWORK, *SLEEP)

    # --- what is right

    def as_wanted(self, at: LabNode, name: str, replicas: int) -> bool:
        """As many run as should, on the nodes too."""
        running = {
            task["Status"]["ContainerStatus"]["ContainerID"] for task in self.running(at, name)
        }
        there = {container for node in self.nodes for container in self.containers(node, name)}
        return len(running) == replicas and there == running

    def right_names(self, at: LabNode, node: LabNode, name: str) -> bool:
        """Seen from the node: the service's name, its tasks', and who answers at its address."""
        probes = self.containers(node, "probe")
        virtual = next(iter(self.virtual(at, name)), "")
        if len(probes) != 1 or not virtual:
            return False
        probe = probes[0]
        asked = f"nslookup {name} | sed 's/^/vip /'; nslookup tasks.{name} | sed 's/^/task /'"
        rows = node.docker("exec", probe, "sh", "-c", asked, check=False).stdout.splitlines()
        names = {
            kind: {row.split()[-1] for row in rows if row.startswith(f"{kind} Address: ")}
            for kind in ("vip", "task")
        }
        if names != {"vip": {virtual}, "task": self.addresses(at, name)}:
            return False
        pid = self.get(node, f"/containers/{probe}/json")["State"]["Pid"]
        with namespaces.enter_netns_at(Path(f"/proc/{pid}/ns/net")):
            pages = {fetch(virtual, 80) for _ in range(3)}
        return pages <= self.pages(at, name)

    def right_mesh(self, at: LabNode, node: LabNode, name: str) -> bool:
        """Raise RuntimeError unless all running tasks, and only they, answer on this node."""
        wanted = self.pages(at, name)
        seen = set()
        failure = None
        try:
            seen.update(page(node) for _ in range(2 * len(wanted)))
        except OSError as error:
            failure = error
        if failure or seen != wanted:
            outcome = (
                f"{len(seen)} answered, then {failure!r}" if failure else "all requests worked"
            )
            raise RuntimeError(f"{node.name}: {outcome}; not {wanted - seen}, but {seen - wanted}")
        return True

    def pages(self, at: LabNode, name: str) -> set[str]:
        """What the running tasks answer."""
        running = self.running(at, name)
        return {
            f"{name} {task['Status']['ContainerStatus']['ContainerID'][:12]}" for task in running
        }


def page(node: LabNode, timeout_s: float = 1.0) -> str:
    """What the published port answers on a node. Raises OSError."""
    return node.call(lambda: fetch("127.0.0.1", PORT, timeout_s))


def fetch(host: str, port: int, timeout_s: float = 1.0) -> str:
    """The page that is answered in this thread's network namespace. Raises OSError."""
    answer = get_root(host, port, timeout_s)
    if b" 200 " not in answer:
        raise OSError(f"{host}: {answer!r}")
    return answer.split(b"\r\n\r\n", 1)[1].decode().strip()


class Requests:
    """Asks the mesh of one node again and again, as long as the block lasts.

    `failed`: first attempts that failed; `lost`: those of them whose retry failed as well.
    """

    def __init__(self, node: LabNode) -> None:
        self._node = node
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._ask, daemon=True)
        self.made = 0
        self.failed: list[str] = []
        self.lost: list[str] = []

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *failure: object) -> None:
        self._over.set()
        self._thread.join()

    def _ask(self) -> None:
        while not self._over.wait(0.01):
            self.made += 1
            try:
                page(self._node)
            except OSError as error:
                self.failed.append(repr(error))
                try:
                    page(self._node)
                except OSError as again:
                    self.lost.append(repr(again))
