"""A project whose real daemon is killed at a stopping point of a deploy or a rollback.

The project has a volume, a migration, a hook, replicas, a sidecar and a job. It is judged from the
outside, once the next daemon is idle. Each command has its own test file, because the files run in
parallel and each takes about a quarter of an hour in `scripts/test --full`.
"""

import base64
import itertools
import signal

from integration.harness import BUSYBOX, eventually
from integration.updates.released_shop import Shop
from sampan.lib.concurrency.failpoints import StoppingPoint

RUNNING = ("db", "side", "web", "worker", "worker-2")
UP = ("up", "-d")
ROLLBACK = ("rollback",)
WITH_DATA = ("rollback", "--with-data")
SHARED_POINTS = [
    "change-saving",
    "change-saved",
    "planned",
    "created",
    "starting",
    "committing",
    "switched",
    "removing",
]


class CrashedShop(Shop):
    def __init__(self, engine, points, directory):
        super().__init__(engine, directory)
        self.points = points
        self.versions = map(str, itertools.count(1))
        self.records = engine.home / "data/volumes/shop_data/_data/records"
        self.writes = []
        # No snapshot includes the project directory, so this log survives rollbacks.
        self.log = directory / "log"
        logging = {
            "command": ["sh", "-c", "echo $$ROLE-$$V >>/project/log"],
            "volumes": [f"{directory}:/project"],
        }
        migrated = {"migrate": {"condition": "service_completed_successfully"}}
        self.services = {
            "db": self.define("db", volumes=["data:/data"], restart="always"),
            "migrate": self.define("migrate", depends_on=["db"], **logging),
            "web": self.define("web", depends_on=migrated, pre_start=[logging]),
            "side": self.define("side", network_mode="service:web"),
            "worker": self.define("worker", depends_on=["web"], scale=2),
        }
        self.services["db"]["x-sampan"] = {"update": {"snapshot": True}}
        job = {"image": BUSYBOX, "command": "echo ${V:-}", "network_mode": "none"}
        self.top_level = {
            "volumes": {"data": {}},
            "jobs": {"report": {**job, "triggers": {"schedule": ["0 0 1 1 *"]}}},
        }
        self.up(next(self.versions))

    def is_at(self, version):
        [job] = self.engine.call("GET", "/sampan/definitions")["Jobs"]
        has_job = f'"echo","{version}"' in base64.b64decode(job["Spec"]["container_spec"]).decode()
        return has_job and self.map_versions() == dict.fromkeys(RUNNING, version)

    def crash(self, words, point, visit):
        """Check one command with a crash at a visit to a point; return whether it got there."""
        before = self.map_versions()["db"]
        target = next(self.versions)
        self.writes.append(target)
        with self.records.open("a") as records:
            records.write(f"{target}\n")
        if words != UP:
            self.up(target)
            before, target = target, before
        if words == WITH_DATA:
            self.records.write_text("written by the bad release")
        logged = len(self.log.read_text().split())
        with (
            self.points.hold(StoppingPoint(point), visit) as hold,
            self.spawn(*words, version=target) as client,
        ):
            eventually(lambda: hold.is_reached() or client.poll() is not None, 240)
            if is_reached := hold.is_reached():
                self.engine.stop(signal.SIGKILL)
            case = f"visit {visit}:\n{client.stdout.read()}"
            assert (client.wait() != 0) == is_reached, case
        if is_reached:
            self.engine.start()
            self.await_idle()
        runs = self.log.read_text().split()[logged:]
        assert runs == (
            [f"migrate-{target}", f"web-{target}"][: len(runs)] if words == UP else []
        ), case
        if not (self.is_at(target) or self.is_at(before)):
            assert "so it was not run again" in self.run("history").splitlines()[2], case
            eventually(self.find_problem)
        if is_reached and not (words == UP and self.is_at(target)):
            self.run(*words, version=target)
        assert self.is_at(target), case
        assert self.records.read_text().split() == self.writes, case
        eventually(lambda: self.engine.call("GET", "/info")["Containers"] == len(RUNNING) + 1)
        eventually(lambda: not self.find_problem())
        return is_reached

    def crash_at_every_visit(self, words, point):
        """Repeat a command with a crash at each visit to a point; return the number of crashes."""
        crashes = 0
        while self.crash(words, point, crashes + 1):
            crashes += 1
        return crashes
