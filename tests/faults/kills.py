"""The round `kills`: `kill -9` of the daemon at random moments, while it is kept busy.

A client whose daemon dies under it may say so and nothing else may go wrong. What was answered with
success is a promise, and is looked after.

    talkers    print numbered lines for ever         every line once, in order
    restarted  end after a while, come back          runs begin and end by turns
    pages      serve a page on a published port      no request fails
    mortals    end with an exit code                 that code, one run, whole output
    vanishers  the same with --rm                    one run, and gone
    churn      exec, stop and start, create and rm   what is answered is so
"""

import os
import random
import re
import signal
import socket
import subprocess
import time
import urllib.request
from contextlib import suppress
from itertools import count

from faults.outcome import (
    Outcome,
    check_log,
    count_descriptors,
    eventually,
    find_monitor,
    read_memory_kib,
    run_clients,
    watch_engine,
)

TALK = 'i=0; while :; do for k in 1 2 3 4 5; do i=$((i+1)); echo "$i"; done; sleep 0.2; done'
COME_BACK = (
    "echo x >> /shared/$NAME; n=$(wc -l < /shared/$NAME);"
    'echo "begin $n"; usleep ${PAUSE}00000; echo "end $n"; exit 3'
)
END = "echo x >> /shared/$NAME; echo begin; usleep $PAUSE; echo end; exit $CODE"
CUT = 255  # the docker CLI's own, without a word, when the daemon dies during an exec
DIED = re.compile(
    r"cannot connect|during connect|EOF|connection reset|broken pipe|use of closed|not recover"
    r"|closed network connection|connection refused"
    # the daemon was replaced between two requests of an exec, which the next daemon does not know
    r"|no such exec instance|unable to upgrade to tcp, received 404"
    r"|failed to connect to the docker API",  # the next daemon has removed the old socket
    re.IGNORECASE,
)
PATIENTS = ("patient0", "patient1")


class _Workload:
    def __init__(self, engine, outcome, containers):
        """Start the containers that stay."""
        self._engine = engine
        self._check = outcome.check
        self._figures = outcome.figures
        self._shared = engine.home / "shared"
        self._shared.mkdir()
        # of our own, and no ports that other engines choose: they would get them while none lives
        host = f"127.77.{os.getpid() >> 8 & 255}.{os.getpid() & 255}"
        self._pages = {f"page{n}": f"{host}:{20_080 + n}" for n in range(max(1, containers // 8))}
        self._restarted = [f"again{number}" for number in range(max(2, containers // 4))]
        talkers = containers - len(self._pages) - len(self._restarted) - len(PATIENTS)
        self.talkers = [f"talker{number}" for number in range(max(1, talkers))]
        for name in self.talkers:
            engine.docker(*self._list_words(name, TALK))
        for number, name in enumerate(self._restarted):
            policy = ("--restart", ("always", "unless-stopped", "on-failure")[number % 3])
            engine.docker(*self._list_words(name, COME_BACK, *policy, f"-ePAUSE={2 + number * 3}"))
        for name, address in self._pages.items():
            script = "echo page > index.html; exec httpd -f -p 80"
            engine.docker(*self._list_words(name, script, "-p", f"{address}:80"))
        for name in PATIENTS:
            engine.docker(*self._list_words(name, "exec sleep 100000"))
        self.clients = (self._request, self._mortal, self._vanisher, self._exec, self._patient)

    def _list_words(self, name, script, *options):
        shared = ("-v", f"{self._shared}:/shared", "-e", f"NAME={name}")
        return ("run", "-d", "--name", name, *shared, *options, "busybox", "sh", "-c", script)

    def _count_runs(self, name):
        with suppress(FileNotFoundError):
            return (self._shared / name).read_text().count("x")
        return 0

    def _ask(self, *argv):
        """Run a client. If the daemon died meanwhile, wait for the next one and return None."""
        done = self._engine.docker(*argv, check=False)
        self._figures["client operations"] += 1
        if done.returncode == CUT or (done.returncode and DIED.search(done.stderr)):
            self._figures["of these cut by a kill"] += 1
            eventually(self._is_listening, 60)
            return None
        return done

    def _is_listening(self):
        with socket.socket(socket.AF_UNIX) as client:
            return not client.connect_ex(str(self._engine.socket))

    def _insist(self, *argv):
        """Ask again until a daemon lives long enough."""
        return next(filter(None, (self._ask(*argv) for _ in count())))

    def _remove(self, *words):
        done = self._insist("rm", *words)  # it may have been done before its answer was lost
        assert done.returncode == 0 or "No such container" in done.stderr, (words, done.stderr)

    # --- clients: each is called again and again --------------------------------------------------

    def _request(self, chance, _number):
        address = chance.choice(list(self._pages.values()))
        with urllib.request.urlopen(f"http://{address}/", timeout=5) as page:
            assert page.read() == b"page\n", "a page of another"
        self._figures["requests to published ports"] += 1
        time.sleep(0.01)

    def _mortal(self, chance, number):
        name = f"mortal{number}"
        code = chance.randrange(1, 120)
        if self._run_once(name, code, chance):
            seen = self._insist("inspect", "-f", "{{.State.Status}} {{.State.ExitCode}}", name)
            assert seen.stdout == f"exited {code}\n", (name, code, seen.stdout)
            output = self._insist("logs", name).stdout
            assert output == "begin\nend\n", f"logs of {name}: {output!r}"
            self._remove(name)
            assert self._insist("inspect", name).returncode == 1, f"{name} is still there"

    def _vanisher(self, chance, number):
        name = f"vanisher{number}"
        if self._run_once(name, 1, chance, "--rm"):
            gone = eventually(lambda: self._insist("inspect", name).returncode == 1, 20)
            assert gone, f"{name} hasn't vanished"

    def _run_once(self, name, code, chance, *options):
        """Run a container to its end, and return whether its client was told of its start."""
        settings = (f"-eCODE={code}", f"-ePAUSE={chance.randrange(1000, 800_000)}")
        done = self._ask(*self._list_words(name, END, *options, *settings))
        if done is None:
            self._remove("-f", name)  # it is whole or absent
        else:
            assert done.returncode == 0, f"run {name}: {done.stderr}"
            self._insist("wait", name)
        self._figures["containers run to their end"] += 1
        runs = self._count_runs(name)
        assert runs == 1 or (runs, done) == (0, None), f"{name} was started {runs} times"
        return done is not None

    def _exec(self, chance, _number):
        if done := self._ask("exec", chance.choice(self.talkers), "sh", "-c", "echo said; exit 5"):
            assert (done.returncode, done.stdout) == (5, "said\n"), done

    def _patient(self, chance, _number):
        """Stop and start; a stop or start that was done before its answer was lost is fine."""
        name = chance.choice(PATIENTS)
        for verb, status in (("stop -t 0", "exited"), ("start", "running")):
            done = self._insist(*verb.split(), name)
            actual = self._insist("inspect", "-f", "{{.State.Status}}", name).stdout.strip()
            assert (done.returncode, actual) == (0, status), (done, actual)

    # --- afterwards, with a daemon that stays -----------------------------------------------------

    def check_containers(self):
        docker = self._engine.docker
        rows = docker("ps", "-a", "--format", "{{.Names}} {{.State}}").stdout.splitlines()
        states = {name: state for name, state in map(str.split, rows) if "again" not in name}
        wanted = dict.fromkeys([*self.talkers, *self._pages, *PATIENTS], "running")
        self._check(states == wanted, f"the containers are {states}")
        for name, before in {name: self._count_runs(name) for name in self._restarted}.items():
            self._check_comes_back(name, before)
        docker("kill", *self.talkers)
        for name in self.talkers:
            numbers = [int(row) for row in docker("logs", name).stdout.split()]
            whole = numbers == list(range(1, len(numbers) + 1))
            self._check(whole, f"{name}'s {len(numbers)} lines aren't a row")
            self._figures["log lines"] += len(numbers)

    def _check_comes_back(self, name, before):
        engine = self._engine
        back = eventually(lambda: self._count_runs(name) > before, 70)  # pauses are up to a minute
        self._check(back, f"{name} stays away after {before} runs: {engine.read_state(name)}")
        engine.docker("stop", name)
        rows = engine.docker("logs", name).stdout.splitlines()
        self._check(len(set(rows)) == len(rows), f"{name} has a line twice")
        event = f"container.start_undone id={engine.inspect(name)['Id']}"
        undone = engine.log.read_text(errors="replace").count(event)
        ended = {row for row in rows if row.startswith("end")}
        cut = self._count_runs(name) - len(ended)  # the stop cut one
        self._check(cut <= undone + 1, f"{name}: {cut} runs without end, {undone} undone")
        order = [row.split()[0] for row in rows if row.replace("begin", "end") in ended]
        self._check(order == ["begin", "end"] * len(ended), f"runs of {name} overlap")
        self._figures["restarts by policy"] += len(rows) - len(ended)


def kills(times, containers=20, seed=1):
    outcome = Outcome()
    chance = random.Random(seed)
    outcome.figures |= {"daemon killed": times, "of containers": containers}
    with watch_engine(outcome) as engine:
        work = _Workload(engine, outcome, containers)
        monitors = [find_monitor(engine, name) for name in work.talkers]
        before = {pid: count_descriptors(pid) for pid in monitors}
        begun = time.monotonic()
        with run_clients(work.clients, outcome, seed):
            for _ in range(times):
                time.sleep(chance.uniform(0.02, 1.2))
                _kill(engine, chance)
        outcome.figures["seconds"] = round(time.monotonic() - begun)
        more = [count_descriptors(pid) - before[pid] for pid in monitors]
        outcome.check(max(more) <= 2, f"monitors have more descriptors: {more}")
        outcome.figures["largest monitor KiB"] = max(map(read_memory_kib, monitors))
        check_log(engine, outcome)
        work.check_containers()
    return outcome


def _kill(engine, chance):
    """Kill the daemon and start the next; every fourth is killed, too, while it comes up."""
    engine.stop(signal.SIGKILL)
    if chance.random() < 0.25:
        with engine.log.open("ab") as log:
            engine.process = subprocess.Popen(engine.process.args, stdout=log, stderr=log)
        time.sleep(chance.uniform(0.05, 0.8))
        engine.stop(signal.SIGKILL)
    engine.start()
