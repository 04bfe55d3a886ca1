"""Prunes, updates and late undos on an ext4 of 1 GB, with the docker CLI and Compose, and kills."""

import json
import random
import shutil
import subprocess
import threading
import time
from functools import partial

from faults.outcome import Outcome, check_log, check_whole, eventually, watch_engine
from faults.power_cut import mount_disk
from integration.harness import BUSYBOX, busybox_rootfs
from integration.killing import kill
from support.programs import program
from support.tarballs import make_tar

MB = 1_000_000
SLACK = 10 * MB  # the database, its log, directories


def _import(engine, name, size_bytes):
    """Import busybox with one more file, of random bytes."""
    extra = make_tar({"ballast": random.randbytes(size_bytes)})
    root = busybox_rootfs().rstrip(b"\0")
    engine.docker("import", "-", name, stdin=root + bytes(-len(root) % 512) + extra)


class Server:
    def __init__(self, engine, outcome):
        self.engine = engine
        self.outcome = outcome
        self.root = engine.home / "data"
        self.empty_bytes = shutil.disk_usage(self.root).used
        service = {"image": "shop", "command": "sleep 9999", "stop_grace_period": "0s"}
        service |= {"container_name": "shop-web-1", "volumes": ["db:/db"]}
        project = {"services": {"web": service}, "volumes": {"db": {}}}
        (engine.home / "compose.yaml").write_text(json.dumps(project))

    def compose(self, *words):
        first = [program("docker-compose"), "-H", self.engine.host, "-p", "shop"]
        file = self.engine.home / "compose.yaml"
        subprocess.run([*first, "-f", file, *words], check=True, capture_output=True)

    def check_use(self, when, others_bytes=0):
        """The disk has no more than a full trash, and `info` and `df` say what the trash has."""
        engine = self.engine
        check = self.outcome.check
        disk = shutil.disk_usage(self.root)
        used = disk.used - self.empty_bytes - others_bytes
        check(used < disk.total / 10 + SLACK, f"{when}: {used // MB} MB are used")
        listed = sum(entry["Size"] for entry in engine.call("GET", "/trash")["Items"])
        check(abs(used - listed) < SLACK, f"{when}: the trash lists {listed} of {used} bytes")
        said = dict(engine.call("GET", "/info")["DriverStatus"])["Trash"]
        check(listed < MB or abs(float(said.split("MB")[0]) - listed / MB) < 1, f"{when}: {said}")
        return used

    def run_jobs(self, sizes_mb):
        engine = self.engine
        most = 0
        for number, size_mb in enumerate(sizes_mb):
            _import(engine, f"app:{number}", size_mb * MB)
            engine.docker("run", "--name", "test", f"app:{number}", "true")
            engine.docker("rm", "test")
            said = engine.docker("system", "prune", "-af", "--volumes").stdout
            self.outcome.check(f"untagged: app:{number}" in said, f"job {number}: {said}")
            used = self.check_use(f"job {number}")
            row = engine.docker("system", "df", "--format", "{{.Reclaimable}}").stdout.split()[0]
            self.outcome.check(row == "0B", f"job {number}: df calls {row} reclaimable")
            most = max(most, used)
        self.outcome.figures["most MB used after a prune"] = most // MB

    def update(self, count):
        for number in range(count):
            _import(self.engine, "shop", 15 * MB)
            self.compose("up", "-d")
            said = self.engine.docker("image", "prune", "-f").stdout
            self.outcome.check(not number or "deleted: " in said, f"update {number}: {said}")
        self.check_use("after updates", others_bytes=34 * MB)

    def fill(self):
        """Let a container write all that the disk has without a trash."""
        engine = self.engine
        trash_bytes = sum(entry["Size"] for entry in engine.call("GET", "/trash")["Items"])
        size_mib = (shutil.disk_usage(self.root).free + trash_bytes - SLACK) >> 20
        script = f"dd if=/dev/zero of=/v/all bs=1M count={size_mib}"
        done = engine.docker("run", "--rm", "-v", "/v", "shop", "sh", "-c", script, check=False)
        self.outcome.check(trash_bytes > 30 * MB and not done.returncode, f"fill: {done.stderr}")

    def prepare_prune(self, number):
        _import(self.engine, "box", MB)
        self.engine.docker("run", "--name", "box", "box", "sh", "-c", f"echo {number} > /layer")
        self.engine.docker("rm", "box")

    def check_prune(self, number):
        engine = self.engine
        if engine.request("GET", "/containers/box/json")[0] == 404:
            engine.sampan("undo")
        archive = engine.docker("cp", "box:/layer", "-").stdout
        self.outcome.check(f"{number}\n" in archive, f"kill {number}: the layer is lost")
        engine.docker("run", "--rm", "box", "true")
        engine.docker("rm", "box")

    def prepare_undo(self, number):
        self.engine.docker("exec", "shop-web-1", "sh", "-c", f"echo old {number} > /db/rows")
        self.compose("down", "-v")
        self.compose("up", "-d")
        self.engine.docker("exec", "shop-web-1", "sh", "-c", f"echo new {number} > /db/rows")

    def check_undo(self, number):
        engine = self.engine
        engine.sampan("undo", check=False)  # it may have ended before the kill
        self.compose("up", "-d")
        old = engine.docker("exec", "shop-web-1", "cat", "/db/rows").stdout
        new = engine.run_script("cat /db/rows", "-v", "shop_db-before-undo:/db").stdout
        wanted = f"old {number}\n", f"new {number}\n"
        self.outcome.check((old, new) == wanted, f"kill {number}: {old!r}, {new!r}")
        engine.docker("volume", "rm", "shop_db-before-undo")

    def send(self, *paths):
        for path in paths:
            try:
                self.engine.request("POST", path)
            except OSError:  # the daemon is killed meanwhile
                return


def prune_on_small_disk(kills, seed, jobs_mb=(110, 110, 110, 160, 15, 15, 15, 15)):
    outcome = Outcome()
    chance = random.Random(seed)
    interrupted = 0
    prune = '/images/prune?filters={"dangling":["false"]}'
    with watch_engine(outcome, partial(mount_disk, size="1G")) as engine:
        engine.docker("rmi", BUSYBOX)
        server = Server(engine, outcome)
        server.run_jobs(jobs_mb)
        server.update(4)
        server.fill()
        engine.import_busybox()
        engine.docker("create", "--name", "keeps-busybox", BUSYBOX)
        kinds = [
            (server.prepare_prune, (prune, "/trash/undo"), server.check_prune),
            (server.prepare_undo, ("/trash/undo",), server.check_undo),
        ]
        took_s = [60.0, 60.0]  # the first of each kind is only timed
        for number in range(kills + 2):
            prepare, paths, check = kinds[number % 2]
            engine.call("POST", "/trash/empty")
            prepare(number)
            work = threading.Thread(target=server.send, args=paths)
            begun_s = time.monotonic()
            work.start()
            work.join(took_s[number % 2] * (chance.random() if number > 1 else 1))
            if not work.is_alive():
                took_s[number % 2] = time.monotonic() - begun_s
            interrupted += work.is_alive()
            kill(engine)
            work.join()
            engine.start()
            check(number)
            check_whole(engine, outcome, f"kill {number}")
        server.compose("down")
        engine.call("POST", "/trash/empty")
        is_free = eventually(lambda: shutil.disk_usage(server.root).used < 60 * MB, 10)
        outcome.check(is_free, "the empty trash takes space")
        check_log(engine, outcome)
    outcome.figures.update({"kills": kills, "of them before the work had ended": interrupted})
    return outcome
