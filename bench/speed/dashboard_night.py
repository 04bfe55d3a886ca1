"""A small server after a month, and after a night in which an automatic update failed.

Containers, updates, backups, jobs and the trash are a real engine's, whose clock is moved through
the month. Only the load and the requests are made up, since they are counted in real time.
"""

import math
import os
import random
import time
from contextlib import closing, contextmanager

from integration.clocks.stepped import SteppedClock
from integration.harness import eventually
from integration.internet.servers import Server
from integration.updates.test_automatic import Releasing
from sampan.linux import namespaces
from sampan.recorder.store import RETENTION_BY_STEP_S, RecorderStore
from support.programs import write_script

DAY_S = 86400
SERVE = """trap exit TERM; mkdir /tmp/www; echo ok >/tmp/www/index.html; httpd -h /tmp/www
echo listening on :80
while :; do for path in / /cart /products/$RANDOM /checkout; do
  echo "GET $path 200 $((RANDOM % 90 + 8)) ms"; sleep 20 & wait; done; done"""
BROKEN = """echo connecting to db:5432; echo applying migration 0042_add_coupons
echo 'ERROR column "discount" of relation "orders" already exists'; exit 1"""
# subject: image, percent of a core, MB, kB/s, and more lines of its Compose file
FOLLOWS = "org.sampan.update: minor, org.sampan.update.monitor: 2s"
PROBED = "healthcheck: {test: [CMD, test, -d, /tmp/www], interval: 60s, start_period: 1m}"
SERVICES = {
    "shop/web": ("web:1.4.0", 34, 168, 420, f"mem_limit: 256m, {PROBED}"),
    "shop/db": ("postgres:17.2", 14, 410, 150, f"volumes: [orders:/data], {PROBED}"),
    "shop/cache": ("valkey:8.0.1", 3, 46, 90, "mem_limit: 128m"),
    "cloud/app": ("nextcloud:30.0.4", 9, 540, 260, f"volumes: [files:/data], {PROBED}"),
    "cloud/db": ("mariadb:11.4", 4, 230, 30, "volumes: [tables:/data]"),
    "git/forgejo": ("forgejo:9.0.3", 5, 190, 60, "ports: ['2222:22'], volumes: [repos:/data]"),
}
LABELS = {
    "shop/web": f"org.sampan.domain: shop.example.com, {FOLLOWS}",
    "cloud/app": f"org.sampan.domain: cloud.example.com, org.sampan.cooldown: 3d, {FOLLOWS}",
    "git/forgejo": f"org.sampan.domain: 'git.example.com:80', {FOLLOWS}",
}


class Harbour(Server):
    """The server. Its time zone is one in which it is eight in the morning now."""

    def __init__(self):
        super().__init__("--domains", "acme=internal", "--update-interval", "10s")
        os.environ["TZ"] = f"LOCAL{(time.gmtime().tm_hour + 4) % 24 - 12:+d}"
        time.tzset()
        self.midnight_s = time.mktime((*time.localtime()[:3], 0, 0, 0, 0, 0, 0))
        self.clock = SteppedClock(self.home)
        named = f"""exec unshare --uts sh -c 'hostname harbour; exec "$@"' - {self.clock.program}"""
        self.command = (str(write_script(self.home / "named", f'{named} "$@"')),)
        self.go(-28, 10.2)

    def go(self, day, hour):
        self.clock.set_ahead(self.midnight_s + day * DAY_S + hour * 3600 - time.time())

    def release(self, image, script=SERVE):
        return self.registry.release(image, f"starting {image.replace(':', ' ')}", script)

    def deploy(self, project):
        text = "volumes: {orders: , files: , tables: , repos: }\nservices:\n"
        for subject, (image, *_, more) in SERVICES.items():
            if subject.startswith(project):
                text += f"  {subject.partition('/')[2]}: {{image: '{self.release(image)}', {more},"
                text += f" command: [sh, /main], labels: {{{LABELS.get(subject, '')}}}}}\n"
        (file := self.home / f"{project}.yaml").write_text(text)
        self.sampan("compose", "-p", project, "-f", file, "up", "-d", timeout=300)

    def await_fact(self, subject, kind, limit_s=120):
        def is_told():
            time.sleep(1)
            facts = self.call("GET", f"/sampan/history?name={subject}&since=1h")["Facts"]
            return any(fact["Kind"] == kind for fact in facts)

        eventually(is_told, limit_s)

    def live_month(self):
        for project in ("shop", "cloud", "git"):
            self.deploy(project)
        self.sampan("backup", "--to", self.home / "backups", "--schedule", "off", timeout=300)
        for day in range(-27, 1):
            self.go(day, 3)
            if day == -16:  # the backups' disk is away
                (self.home / "backups").rename(self.home / "away")
            schedule = ("--schedule", "0 3 * * *") if day == 0 else ()
            self.sampan("backup", *schedule, check=day != -16, timeout=300)
            if day == -16:
                (self.home / "away").rename(self.home / "backups")
            if day % 7 == -2 % 7:
                self.sampan("backup", "test", timeout=300)
            if day in {-9, -1}:
                self.go(day, 14.6)
                self.release("web:1.4.1" if day == -9 else "forgejo:9.0.4")
                self.await_fact("shop/web" if day == -9 else "git/forgejo", "updated")
        self.live_night()

    def live_night(self):
        self.go(0, 3.2)
        self.release("web:1.5.0", BROKEN)
        self.release("nextcloud:30.0.5")
        self.await_fact("shop/web", "over", 600)
        self.clock.set_ahead(0)
        self.sampan("job", "create", "--schedule", "30 2 * * *", "invoices", "busybox", "true")
        self.sampan("job", "run", "invoices")
        self.sampan("volume", "snapshot", "shop_orders", "before-coupons")
        self.sampan("run", "--name", "wiki", "-v", "wiki_pages:/data", "busybox", "echo", "bye")
        self.sampan("rm", "wiki")

    def write_load(self):
        """Replace the recorded load by a month of busy days and quiet nights."""
        self.stop()
        chance = random.Random(4)
        now_s = time.time()
        rows = []
        requests = []
        for subject, (_, cpu, megabytes, traffic, more) in SERVICES.items():
            limit = int(more.partition("m,")[0].removeprefix("mem_limit: ")) if "m," in more else 0
            for step_s, kept_s in RETENTION_BY_STEP_S.items():
                for slot in range(
                    int(now_s - min(kept_s, 28 * DAY_S)) // step_s, int(now_s) // step_s + 1
                ):
                    hour = (slot * step_s - self.midnight_s) / 3600
                    busy = 0.55 - 0.4 * math.cos((hour - 3) * math.pi / 12)
                    busy += 0.08 * math.sin(hour * 1.3 + cpu) + 0.1 * math.sin(hour / 27)
                    busy = max(0.05, busy * chance.uniform(0.82, 1.18))
                    used = megabytes * 1024 * (0.86 + 0.14 * busy + 0.04 * math.sin(hour / 5 + cpu))
                    peak = cpu * 100 * busy * chance.uniform(1.1, 1.5)
                    load = cpu * 100 * busy, peak, used, used * 1.03, limit * 1024
                    flow = traffic * 300 * busy, traffic * 1000 * busy * chance.uniform(0.9, 1.1)
                    rows.append((step_s, slot, *map(int, (*load, *flow)), subject))
                    if subject == "shop/web":
                        count = int(step_s * 9 * busy)
                        spent_ms = int(count * (30 + 25 * busy) * chance.uniform(0.9, 1.1))
                        errors = int(count * 0.002 * chance.random())
                        requests.append((step_s, slot, "shop.example.com", count, errors, spent_ms))
        with (
            closing(RecorderStore(self.home / "data/recorder.db")) as store,
            store.transaction() as file,
        ):
            file.execute("DELETE FROM samples")
            added = "SELECT ?, ?, id, 1, ?, ?, ?, ?, ?, ?, ? FROM subjects WHERE name = ?"
            file.executemany(f"INSERT INTO samples {added}", rows)
            file.executemany("INSERT OR REPLACE INTO requests VALUES (?, ?, ?, ?, ?, ?)", requests)
        self.start()


@contextmanager
def open_harbour():
    with Harbour().running() as server:
        with namespaces.enter_netns_at(server.place.path):
            server.registry = Releasing()
        with server.registry:
            server.live_month()
            server.write_load()
            yield server
