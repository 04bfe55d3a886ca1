"""A stack with gunicorn behind a domain, built on the first manager, and its visitors."""

import http.client
import json
import random
import shutil
import threading
import time
from collections import defaultdict
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import count
from pathlib import Path

from integration.harness import BUSYBOX, PATIENCE
from integration.internet.counted import HOST_MOUNTS
from integration.swarm.faults import call, until

DOMAIN = "shop.test"
SERVICE = "shop_web"
IMAGE = "127.0.0.1:1/shop"  # no registry answers there
WAIT_S = 120 * PATIENCE
REQUEST_INTERVAL_S = 0.1
# A graceful shutdown would hide a missing drain.
DOCKERFILE = f"""FROM {BUSYBOX}
COPY app.py ballast /
COPY version /
EXPOSE 8000
STOPSIGNAL SIGKILL
CMD ["/usr/bin/gunicorn", "--preload", "--threads=32", "--bind=:8000", "app"]
"""


@dataclass
class Visit:
    id: str
    method: str
    entry: str
    started_at: float
    failure: str = ""


class Shop:
    """Visitors use the nodes in `entries`. A slow request takes `slow_s`."""

    def __init__(self, cluster, *, replicas=4, slow_s=6, ballast_bytes=134_000_000):
        self.cluster = cluster
        self.swarm = cluster.swarm
        self.builder = cluster.managers[0]
        self.entries = cluster.managers
        self.replicas = replicas
        self.slow_s = slow_s
        self.journal = cluster.home / "journal"
        self.journal.mkdir()
        self._numbers = count()
        self._context = cluster.home / "shop"
        self._context.mkdir()
        shutil.copy(Path(__file__).with_name("app.py"), self._context)
        (self._context / "Dockerfile").write_text(DOCKERFILE)
        (self._context / "ballast").write_bytes(random.Random(1).randbytes(ballast_bytes))

    def build(self, version, image=IMAGE):
        """Build a version, and return its image ID."""
        (self._context / "version").write_text(version)
        return self.builder.sampan("build", "-q", "-t", image, str(self._context)).stdout.strip()

    def deploy(self, version, *, order="start-first", timeout="2m"):
        """Build and deploy a version without waiting, and return its image ID."""
        image_id = self.build(version)
        settings = {"org.sampan.update.timeout": timeout, "org.sampan.update.monitor": "0s"}
        web = {
            "image": IMAGE,
            "environment": {"NODE": "{{.Node.Hostname}}"},
            "volumes": [*HOST_MOUNTS, f"{self.journal}:/journal"],
            "labels": {"org.sampan.domain": DOMAIN, **settings},
            "deploy": {
                "replicas": self.replicas,
                "restart_policy": {"delay": "1s"},
                "update_config": {"order": order, "failure_action": "rollback", "monitor": "1s"},
                "rollback_config": {"monitor": "1s"},
            },
        }
        file = self.cluster.home / "shop.yaml"
        file.write_text(json.dumps({"services": {"web": web}}))
        self.builder.sampan("stack", "deploy", "--detach", "-c", str(file), "shop")
        return image_id

    def open(self):
        """Deploy the first version, and wait until every entry node serves it."""
        self.deploy("first")
        self.await_settled()
        self.await_entries()

    def scale(self, replicas):
        self.replicas = replicas
        self.builder.sampan("service", "scale", "-d", f"{SERVICE}={replicas}")
        self.await_settled()

    def await_entries(self):
        for node in self.entries:
            until(lambda node=node: self.cluster.fetch(node, DOMAIN)[0] == 200, WAIT_S)

    def await_update(self):
        """Wait until the update has ended and its old tasks have stopped; return its state."""

        def find_final_state():
            status = self.swarm.get(self.builder, f"/services/{SERVICE}").get("UpdateStatus") or {}
            state = status.get("State", "")
            return state.endswith(("completed", "paused")) and state

        state = until(find_final_state, WAIT_S)
        self.await_settled()
        return state

    def await_settled(self, nodes=None):
        """Wait until exactly the replicas run on these nodes, the first of which is a manager."""
        nodes = nodes or self.cluster.nodes

        def is_settled():
            tasks = self.swarm.running(nodes[0], SERVICE)
            serving = {task["Status"]["ContainerStatus"]["ContainerID"] for task in tasks}
            running = {name for node in nodes for name in self.swarm.containers(node, SERVICE)}
            return len(serving) == self.replicas and serving == running

        until(is_settled, WAIT_S)

    def await_copies(self, image_id):
        for node in self.cluster.managers:
            until(lambda node=node: call(node, "GET", f"/images/{image_id}/json")[0] == 200, WAIT_S)

    def read_arrivals(self):
        """Return the nodes at which each request has reached the application."""
        arrivals = defaultdict(list)
        for line in (self.journal / "arrivals").read_text().splitlines():
            request_id, node = line.split()
            arrivals[request_id].append(node)
        return arrivals

    @contextmanager
    def run_visitors(self):
        """Send GET, POST and slow requests; yield the visits, complete after the block."""
        visits = []
        threads = []
        stop = threading.Event()

        def start_requests():
            while not stop.wait(REQUEST_INTERVAL_S):
                thread = threading.Thread(target=self._visit, args=(next(self._numbers), visits))
                thread.start()
                threads.append(thread)

        starter = threading.Thread(target=start_requests)
        starter.start()
        try:
            await_more(visits, 15)
            yield visits
            await_more(visits, 15)
        finally:
            stop.set()
            starter.join()
            for thread in threads:
                thread.join()

    def _visit(self, number, visits):
        chance = random.Random(number)
        node = chance.choice(self.entries)
        visit = Visit(str(number), chance.choice(("GET", "POST")), node.name, time.monotonic())
        visits.append(visit)
        try:
            status, text = self.cluster.fetch(
                node,
                DOMAIN,
                "/" if number % 7 else f"/?{self.slow_s}",
                method=visit.method,
                body=b"order" * 1000 if visit.method == "POST" else None,
                headers={"X-Request-Id": visit.id},
            )
            visit.failure = "" if status == 200 else f"{status} {text:.80}"
        except (OSError, http.client.HTTPException) as error:
            visit.failure = repr(error)


def await_more(visits, number):
    """Wait until this many further requests have begun."""
    target = len(visits) + number
    until(lambda: len(visits) >= target, WAIT_S)
