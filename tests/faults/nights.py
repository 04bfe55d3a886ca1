"""Faults among ordinary work: each gives one alert, the work none, and `why` names the cause.

Several owners use one engine at once while its daemon is restarted. A fault is a generator: it
breaks something and yields the subject with a pattern for the first line of `why`, then mends it.
It may then yield words that the message of its end must have.
"""

import inspect
import os
import random
import re
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from faults.outcome import Outcome, check_log, eventually
from integration.harness import BUSYBOX, PATIENCE, Engine
from integration.recorder.inbox import Inbox
from integration.small_disk import MIB, SmallDisk
from integration.updates.test_automatic import Releasing
from sampan.recorder.settings import parse_recorder_settings

OPTIONS = ("--recorder", "calm=4s", "--update-interval", "1s")
OWNERS = 4
DELAY = "seconds until the slowest alert"
IDLE = "exec sleep 3600"
LIMITED = ("-m", "16m", "--memory-swap", "16m")
HOG = "tail /dev/zero"
PROBED = ("--health-interval", "300ms", "--health-retries", "2")
SERVICE = """
services:
  web:
    image: {image}
    command: [sh, /main]
    init: true
    restart: always
"""
MIGRATED = """
    labels: {{org.sampan.update: minor}}
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
  migrate: {{image: "{image}", command: [sh, /main, exit]}}
"""
ROLLING = "    x-sampan: {{update: {{monitor: {monitor}, drain: 1s}}}}"


class Night:
    """One engine with a receiver, a registry and a folder. Commands wait while it restarts."""

    def __init__(self, engine, inbox, registry, folder, calm="4s"):
        self.calm_s = parse_recorder_settings({"calm": calm}).cooldown_s
        self.engine = engine
        self.inbox = inbox
        self.registry = registry
        self.folder = folder
        self.outcome = Outcome()
        self.expected = Counter()
        self.one_backup, self.one_disk, self._releasing = (threading.Lock() for _ in range(3))
        self._turn = threading.Condition()
        self._busy = 0
        self.sampan("alerts", "add", inbox.url)

    @contextmanager
    def running(self):
        with self._turn:
            self._busy += 1
        try:
            yield
        finally:
            with self._turn:
                self._busy -= 1
                self._turn.notify_all()

    def restart(self, number):
        with self._turn:
            self._turn.wait_for(lambda: not self._busy)
            self.engine.stop(number)
            time.sleep(1)  # in which faults happen unseen
            self.engine.start()

    def sampan(self, *words, check=True):
        with self.running():
            return self.engine.sampan(*words, check=check, timeout=300)

    def docker(self, *words, check=True):
        with self.running():
            return self.engine.docker(*words, check=check)

    def run(self, name, script, *flags):
        self.docker("run", "-d", "--name", name, *flags, BUSYBOX, "sh", "-c", script)

    def release(self, name, tag, script=IDLE):
        with self._releasing:
            return self.registry.release(f"{name}:{tag}", tag, script)

    def follow(self, name, *flags):
        """Run version 1.0.0 of an image, with automatic updates."""
        labels = ("-l", "org.sampan.update=minor", "-l", "org.sampan.update.monitor=2s")
        image = self.release(name, "1.0.0")
        self.sampan("run", "-d", "--init", "--name", name, *labels, *flags, image, "sh", "/main")

    def compose(self, name, tag, script, *words, check=True):
        file = self.folder / f"{name}.yaml"
        text = SERVICE.format(image=self.release(name, tag, script))
        monitor = "2s" if script == IDLE else "1m"  # the exit of a broken release ends the wait
        file.write_text(text + ROLLING.format(monitor=monitor) * ("--rolling" in words))
        return self.sampan("compose", "-p", name, "-f", file, *words, check=check)

    def why(self, subject):
        return self.sampan("why", subject, check=False).stdout.partition("\n")[0]

    def await_update(self, name):
        """Wait for an automatic update, which takes turns with those of the other owners."""
        deadline = time.monotonic() + (60 + self.calm_s) * PATIENCE
        while not re.search("was updated .* by an automatic update", story := self.why(name)):
            assert time.monotonic() < deadline, story
            time.sleep(self.calm_s / 100)

    def suffer(self, fault, name):
        """Inject a fault, and check its alert, its story, and the message that ends it."""
        figures = self.outcome.figures
        steps = fault(self, name)
        subject, pattern = next(steps)
        before = self.expected[subject]
        self.expected[subject] += 1
        broken_s = time.monotonic()
        limit_s = 60 + 2 * self.calm_s
        try:
            self.inbox.await_one(subject, after=before, limit_s=limit_s)
            figures[DELAY] = max(figures[DELAY], round(time.monotonic() - broken_s))
            is_right = eventually(lambda: re.search(pattern, self.why(subject)), 20)
            self.outcome.check(is_right, f"{name}: why says: {self.why(subject)}")
            figures["`why` named the cause"] += is_right
            is_open = len(self.inbox.list_about(subject, "resolved")) == before
        finally:
            words = next(steps)
        end = self.inbox.await_one(subject, "resolved", after=before, limit_s=limit_s)["text"]
        if isinstance(words, str):
            self.outcome.check(is_open and words in end, f"{name}: an untrue end: {end}")
        steps.close()

    def attempt(self, work, number):
        name = f"{work.__name__.replace('_', '-')}-{number}"
        try:
            self.suffer(work, name) if is_fault(work) else work(self, name)
        except Exception as error:  # noqa: BLE001 - each is a finding
            self.outcome.faults.append(f"{name}: {error!r:.600}")

    def count_alerts(self):
        """Check that each fault gave one message of each kind, and nothing else gave any."""
        time.sleep(5)
        for event, title in (("problem", "alerts"), ("resolved", "messages that it is over")):
            matching = [message for message in self.inbox.messages if message["event"] == event]
            self.outcome.figures[title] = len(matching)
            counts = Counter(message["subject"] for message in matching)
            for subject in (counts - self.expected) + (self.expected - counts):
                texts = [message["text"] for message in matching if message["subject"] == subject]
                self.outcome.faults.append(f"{subject}: {counts[subject]} {title}: {texts!r:.600}")
        status = self.sampan("status", check=False)
        self.outcome.check(status.returncode == 0, f"in the morning: {status.stdout!r}")


def is_fault(work):
    return inspect.isgeneratorfunction(work)


def once(script):
    """Return a script that misbehaves in its first run, and runs well in the next."""
    return f"test -e /tmp/ran && {IDLE}; touch /tmp/ran; sleep 1; {script}"


# --- faults ---------------------------------------------------------------------------------------


def exit_for_good(night, name):
    night.run(name, "sleep 1; echo no database; exit 7")
    yield name, r"exited at \S+ with status 7"
    yield night.docker("rm", name)


def exit_once(night, name):
    night.run(name, once("exit 2"), "--restart", "always")
    yield name, r"exited at \S+ with status 2"
    try:
        yield
    finally:
        night.docker("rm", "-f", name)


def kill_from_outside(night, name):
    night.run(name, IDLE)
    os.kill(int(night.docker("inspect", "-f", "{{.State.Pid}}", name).stdout), signal.SIGKILL)
    yield name, r"exited at \S+ with status 137 \(SIGKILL\)"
    yield night.docker("rm", name)


def crash_loop(night, name):
    night.run(name, "echo bad settings; exit 3", "--restart", "unless-stopped")
    yield name, r"in a crash loop .* with status 3"
    yield night.docker("stop", name)


def loop_without_error(night, name):
    night.run(name, "true", "--restart", "always")
    yield name, r"exited at \S+ with status 0"
    yield night.docker("rm", "-f", name)


def out_of_memory(night, name):
    night.run(name, once(f"exec {HOG}"), *LIMITED, "--restart", "always")
    yield name, r"killed at \S+ for exceeding its memory limit of 16 MB"
    yield night.docker("rm", "-f", name)


def worker_out_of_memory(night, name):
    with night.running():  # a kill that ends no run is seen only by a daemon that is there
        night.engine.docker("run", "-d", "--name", name, *LIMITED, BUSYBOX, "sleep", "3600")
        night.engine.docker("exec", name, *HOG.split(), check=False)
        time.sleep(0.5)
    yield name, r"ran out of memory at \S+ \(its limit is 16 MB\)"
    yield night.docker("rm", "-f", name)


def unhealthy(night, name):
    night.run(name, IDLE, *PROBED, "--health-cmd", "test -e /tmp/ok || ! echo no answer")
    yield name, r"became unhealthy .* “no answer”"
    night.docker("exec", name, "touch", "/tmp/ok")
    try:
        yield
    finally:
        night.docker("rm", "-f", name)


def unhealthy_and_killed(night, name):
    reaction = ("-l", "org.sampan.health-on-failure=kill", "--restart", "always")
    night.run(name, IDLE, *PROBED, "--health-cmd", "false", *reaction)
    yield name, r"became unhealthy"
    yield night.docker("rm", "-f", name)


def restart_that_fails(night, name):
    night.run(name, "rm /bin/sh; sleep 1; exit 1", "--restart", "always")
    yield name, r"failed to start at \S+: .*sh"
    yield night.docker("rm", "-f", name)


def broken_deploy(night, name):
    night.compose(name, "1.0.0", IDLE, "up", "-d")
    night.compose(name, "1.1.0", "exit 4", "up", "-d", "--rolling", check=False)
    yield f"{name}/web", r"failed to update from 1.0.0 to 1.1.0 .*status 4"
    yield night.compose(name, "1.0.0", IDLE, "down")


def broken_automatic_update(night, name):
    night.follow(name, "-l", "org.sampan.update.monitor=1m")  # the exit ends the wait
    night.release(name, "1.1.0", "exit 5")
    yield name, r"failed to update from 1.0.0 to 1.1.0 .*status 5"
    yield night.docker("rm", "-f", name)


def hungry_automatic_update(night, name):
    night.follow(name, *LIMITED)
    night.release(name, "1.1.0", f"until [ -e /tmp/go ]; do sleep 0.2; done; exec {HOG}")
    night.await_update(name)
    night.docker("exec", name, "touch", "/tmp/go", check=False)
    yield name, r"memory limit of 16 MB; .* earlier .* 1.0.0 to 1.1.0 by an automatic update"
    yield night.docker("rm", "-f", name)


def broken_migration(night, name):
    file = night.folder / f"{name}.yaml"
    image = night.release(name, "1.0.0", f"$1; {IDLE}")
    file.write_text(SERVICE.format(image=image) + MIGRATED.format(image=image))
    night.sampan("compose", "-p", name, "-f", file, "up", "-d")
    night.release(name, "1.1.0", "echo no such column; exit 8")
    yield f"{name}/web", r"failed to update from 1.0.0 to 1.1.0 .*migration .* status 8"
    text = night.inbox.await_one(f"{name}/web")["text"]
    is_whole = all(words in text for words in ("half installed", "no such column", "rollback"))
    night.outcome.check(is_whole, f"{name}: the message lacks a part: {text}")
    yield night.sampan("compose", "-p", name, "-f", file, "down")


def run_job(night, name, script, *flags):
    night.sampan("job", "create", *flags, name, BUSYBOX, "sh", "-c", script)
    with night.running():  # a restart in the middle of a launch fails the run for another reason
        night.engine.sampan("job", "run", name)
        night.engine.sampan("job", "wait", "--condition", "running", name, check=False)


def failed_job(night, name):
    run_job(night, name, "sleep 1; echo no such table; exit 6")
    yield f"job {name}", r"failed at \S+: it exited with status 6"
    yield night.sampan("job", "rm", "--runs", "remove", name)


def slow_job(night, name):
    run_job(night, name, IDLE, "--timeout", "1s", "--stop-timeout", "0")
    yield f"job {name}", r"longer than its limit of 1 s"
    yield night.sampan("job", "rm", "--runs", "remove", name)


def failed_backup(night, _name):
    with night.one_backup:
        repository = night.folder / "repository"
        repository.rename(night.folder / "away")
        night.sampan("backup", check=False)
        yield "the backup", r"the backup failed at"
        shutil.rmtree(repository, ignore_errors=True)
        (night.folder / "away").rename(repository)
        yield night.sampan("backup")


def full_disk(night, _name):
    with night.one_disk, night.one_backup:
        disk = SmallDisk(night.engine.home / "data")
        disk.leave(80 * MIB)
        yield "the disk", r"the disk was nearly full"
        yield disk.make_room()


# --- ordinary work --------------------------------------------------------------------------------


def stops(night, name):
    night.run(name, IDLE, "--restart", "always")  # as process 1 it ignores the stop signal
    for words in (["restart", "-t1"], ["pause"], ["unpause"], ["stop", "-t0"], ["start"]):
        night.docker(*words, name)
    night.docker("kill", name)
    night.outcome.check(re.search(r"killed at \S+ by .*docker", night.why(name)), night.why(name))
    night.docker("start", name)
    night.docker("rm", "-f", name)


def signals(night, name):
    night.run(name, "trap 'exit 1' INT; touch /tmp/up; while sleep 0.2; do :; done")
    eventually(lambda: not night.docker("exec", name, "ls", "/tmp/up", check=False).returncode, 30)
    with night.running():
        night.engine.docker("kill", "-s", "INT", name)
        night.engine.docker("wait", name)
        night.engine.docker("rm", name)


def foreground(night, name):
    night.docker("run", "--name", name, BUSYBOX, "false", check=False)
    night.sampan("start", "-a", name, check=False)
    night.docker("rm", name)
    night.docker("run", "-d", "--rm", BUSYBOX, "false")


def awaited(night, name):
    """Do what docker-py does for `containers.run(..., remove=True)`."""
    with night.running():
        night.engine.docker("create", "--name", name, BUSYBOX, "false")
        night.engine.call("POST", f"/containers/{name}/start")
        night.engine.call("POST", f"/containers/{name}/wait")
        night.engine.call("DELETE", f"/containers/{name}")


def silenced(night, name):
    night.run(name, "exit 1", "--restart", "always", "-l", "org.sampan.alerts=Off")
    time.sleep(3)
    night.docker("rm", "-f", name)


def slow_start(night, name):
    period = ("--health-start-period", "5m", "--health-start-interval", "300ms")
    night.run(
        name, f"sleep 2; touch /tmp/ok; {IDLE}", *PROBED, *period, "--health-cmd", "ls /tmp/ok"
    )
    time.sleep(3)
    night.docker("rm", "-f", name)


def deploys(night, name):
    night.compose(name, "1.0.0", IDLE, "up", "-d")
    night.compose(name, "1.1.0", IDLE, "up", "-d")
    night.compose(name, "1.2.0", IDLE, "up", "-d", "--rolling")
    said = night.why(f"{name}-web-1")
    night.outcome.check(
        re.search(r"was updated at \S+ from 1.1.0 to 1.2.0", said),
        night.sampan("why", f"{name}-web-1").stdout,
    )
    night.compose(name, "1.2.0", IDLE, "down")


def automatic_update(night, name):
    night.follow(name, "-v", "/data")  # so the old container stops first
    night.release(name, "1.1.0")
    night.await_update(name)
    with night.one_backup:
        night.docker("rm", "-fv", name)


def good_job(night, name):
    run_job(night, name, "true")
    night.sampan("job", "wait", name)
    night.sampan("job", "rm", "--runs", "remove", name)


def backup_and_test(night, _name):
    with night.one_backup:
        night.sampan("backup")
        night.sampan("backup", "test")


FAULTS = [
    *(exit_for_good, exit_once, kill_from_outside, crash_loop, loop_without_error),
    *(out_of_memory, worker_out_of_memory, unhealthy, unhealthy_and_killed, restart_that_fails),
    *(broken_deploy, broken_automatic_update, hungry_automatic_update, broken_migration),
    *(failed_job, slow_job, failed_backup, full_disk),
]
WORKS = [
    *(stops, signals, foreground, awaited, silenced, slow_start),
    *(deploys, automatic_update, good_job, backup_and_test),
]


@contextmanager
def open_night():
    """Yield a night on a new engine, whose data root is a disk of its own."""
    engine = Engine(*OPTIONS)
    root = engine.home / "data"
    root.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1g", "none", root], check=True)
    try:
        engine.start()
        engine.import_busybox()
        with Inbox() as inbox, Releasing() as registry, tempfile.TemporaryDirectory() as folder:
            yield Night(engine, inbox, registry, Path(folder))
    finally:
        engine.shut()
        subprocess.run(["umount", root], check=True)
        shutil.rmtree(engine.home)


def live_through(night, plan, chance, restart_s=0, *, owners=OWNERS, finale=()):
    """Do the plan's faults and works, several at a time; restart the daemon about that often."""
    figures = night.outcome.figures
    figures["faults"] = sum(map(is_fault, [*plan, *finale]))
    figures["kinds of faults"] = sum(map(is_fault, {*plan, *finale}))
    figures["pieces of ordinary work"] = len(plan) + len(finale) - figures["faults"]
    with ThreadPoolExecutor(owners) as threads:
        tried = [threads.submit(night.attempt, work, number) for number, work in enumerate(plan)]
        while restart_s and not tried[-1].done():
            time.sleep(chance.uniform(0, 2 * restart_s))
            night.restart(signal.SIGTERM)
            figures["restarts of the daemon"] += 1
    for number, work in enumerate(finale, len(plan)):
        night.attempt(work, number)
    night.count_alerts()
    check_log(night.engine, night.outcome)
    return night.outcome


def nights(faults, seed):
    chance = random.Random(seed)
    plan = [FAULTS[number % len(FAULTS)] for number in range(faults)]
    plan += [WORKS[number % len(WORKS)] for number in range(faults // 2)]
    chance.shuffle(plan)
    with open_night() as night:
        probed = (*PROBED, "--health-cmd", "true", "--restart", "always")
        night.run("keeper", f"date > /data/born; {IDLE}", "-v", "kept:/data", *probed)
        night.sampan("backup", "--to", night.folder / "repository")
        return live_through(night, plan, chance, restart_s=20)
