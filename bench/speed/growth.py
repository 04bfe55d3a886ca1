"""What a full engine takes longer than an empty one: a table by number of running containers.

Two engines, each in namespaces of its own. One stays empty; the other is filled in steps
(filling.py says with what). At every step each verb runs on both alternately, and the ratio is the
median over the rounds of full to empty. A listing is long when there is much to print: of these
what each row adds, in percent of an empty table's time, is compared with the first step. Then the
full engine's daemon is killed and started again, and everything is removed at once, as `system
prune` does.

At the last step, a dockerd gets the same load, and each command runs alternately on both full
engines, with the same client. Its stopped containers are only created.

Status 1 if a bound is missed. Everything is taken away again.
"""

import argparse
import os
import re
import signal
import statistics
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from bench.speed.engines import DockerdClients, own_place, sampan
from integration.harness import BUSYBOX, Engine
from support.dockerd import dockerd
from support.filling import Load, every, fill

VERB_RATIO = 1.2
ROW_RATIO = 1.2
ANSWERS_S = 1.5
POOLS = ("--default-address-pool", "base=10.0.0.0/8,size=24")  # Docker's are 31 networks
PROJECT = "services:\n" + "".join(
    f"  {name}: {{image: {BUSYBOX}, command: sleep 1000, stop_grace_period: 0s}}\n"
    for name in ("web", "worker", "store")
)


@dataclass(frozen=True, slots=True)
class Verb:
    """`words` are timed; `before` and `after` them those that aren't."""

    words: tuple[str, ...]
    before: tuple[str, ...] = ()
    after: tuple[str, ...] = ()
    client: str = "docker"


VERBS = {
    "run --rm": Verb(("run", "--rm", BUSYBOX, "true")),
    "run -d -p 80": Verb(
        ("run", "-d", "-p", "80", "--name", "extra", BUSYBOX, "sleep", "99"),
        after=("rm", "-f", "extra"),
    ),
    "stop": Verb(
        ("stop", "-t", "0", "extra"),
        before=("run", "-d", "--name", "extra", BUSYBOX, "sleep", "99"),
        after=("rm", "extra"),
    ),
    "exec": Verb(("exec", "stays", "true")),
    "inspect": Verb(("inspect", "stays")),
    "ps -l": Verb(("ps", "-l")),
    "network create": Verb(("network", "create", "extra"), after=("network", "rm", "extra")),
    "volume create": Verb(("volume", "create", "extra"), after=("volume", "rm", "extra")),
    "volume ls": Verb(("volume", "ls")),
    "compose up": Verb(
        ("compose", "-f", "{home}/project.yml", "up", "-d"),
        after=("compose", "-f", "{home}/project.yml", "down", "-t", "0"),
        client="sampan",
    ),
}
LISTINGS = {
    "ps": ("ps",),
    "ps -a": ("ps", "-a"),
    "images": ("images",),
    "network ls": ("network", "ls"),
}


@dataclass(slots=True)
class Table:
    """A row for each thing measured, a cell for each step."""

    rows: dict[str, list[str]] = field(default_factory=dict)
    holds: bool = True

    def add(self, name: str, cell: str, *, holds: bool = True) -> None:
        self.rows.setdefault(name, []).append(cell if holds else f"{cell} **missed**")
        self.holds = self.holds and holds

    def lines(self, steps: Sequence[Load]) -> Iterator[str]:
        yield f"| | {' | '.join(map(str, steps))} |"
        yield f"|---|{'---|' * len(steps)}"
        for name, cells in self.rows.items():
            yield f"| {name} | {' | '.join([''] * (len(steps) - len(cells)) + cells)} |"


def run(engine: Engine, verb: Verb, words: tuple[str, ...]) -> None:
    if words:
        client = engine.docker if verb.client == "docker" else engine.sampan
        client(*(word.format(home=engine.home) for word in words))


def time_once(engine: Engine, verb: Verb) -> float:
    run(engine, verb, verb.before)
    begun_s = time.perf_counter()
    run(engine, verb, verb.words)
    took_s = time.perf_counter() - begun_s
    run(engine, verb, verb.after)
    return took_s


def compare(full: Engine, other: Engine, verb: Verb, rounds: int) -> tuple[float, ...]:
    """Return the median seconds on each engine, and the median ratio."""
    time_once(full, verb)
    times = []
    for number in range(rounds):
        if number % 2:
            other_s = time_once(other, verb)
            own_s = time_once(full, verb)
        else:
            own_s = time_once(full, verb)
            other_s = time_once(other, verb)
        times.append((own_s, other_s, own_s / other_s))
    return tuple(map(statistics.median, zip(*times, strict=True)))


def measure_rows(full: Engine, empty: Engine, words: tuple[str, ...], rounds: int) -> float:
    """What each row adds, in percent of the time of an empty table."""
    printed = full.docker(*words).stdout.count("\n") - empty.docker(*words).stdout.count("\n")
    *_, ratio = compare(full, empty, Verb(words), rounds)
    return max(ratio - 1, 0) * 100 / max(printed, 1)


def memory_kib(engine: Engine) -> int:
    """Of the daemon; each running container has a monitor besides."""
    assert engine.process is not None
    rollup = Path(f"/proc/{engine.process.pid}/smaps_rollup").read_text()
    match = re.search(r"^Pss:\s+(\d+)", rollup, re.MULTILINE)
    return int(match[1]) if match else 0


def fill_and_weigh(full: Engine, present: Load, wanted: Load, table: Table) -> None:
    before = memory_kib(full)
    for kind, count in fill(full, present, wanted):
        after = memory_kib(full)
        table.add(f"memory of the daemon for each {kind}", f"{(after - before) / count:.1f} KiB")
        before = after


def measure_step(full: Engine, empty: Engine, rounds: int, table: Table) -> None:
    for name, verb in VERBS.items():
        took_s, _, ratio = compare(full, empty, verb, rounds)
        table.add(f"`{name}`", f"{took_s:.3f} s ({ratio:.2f})", holds=ratio <= VERB_RATIO)


def compare_with_dockerd(full: Engine, peer: Engine, rounds: int, table: Table) -> None:
    listings = {name: Verb(words) for name, words in LISTINGS.items()}
    for name, verb in (VERBS | listings).items():
        took_s, peer_s, ratio = compare(full, peer, verb, rounds)
        cell = f"{took_s:.3f} s; {peer_s:.3f} s ({ratio:.2f})"
        table.add(f"`{name}`: Sampan; dockerd", cell, holds=ratio < 1)


@contextmanager
def fill_dockerd(load: Load) -> Iterator[Engine]:
    """Yield a full dockerd in new namespaces, in which this process remains."""
    own_place()
    with dockerd(*POOLS) as daemon:
        peer = DockerdClients(daemon)
        try:
            prepare(peer)
            list(fill(peer, Load(0), load, runs_stopped=False))
            yield peer
        finally:
            running = peer.call("GET", "/containers/json")
            every(running, lambda row: peer.request("POST", f"/containers/{row['Id']}/kill"))


def restart(full: Engine, table: Table) -> None:
    """Killed: the next one takes over all that runs."""
    full.stop(signal.SIGKILL)
    begun_s = time.perf_counter()
    full.start()
    took_s = time.perf_counter() - begun_s
    table.add("a killed daemon's successor answers", f"{took_s:.2f} s", holds=took_s <= ANSWERS_S)


def remove_everything(full: Engine, table: Table) -> None:
    full.docker("kill", *full.docker("ps", "-q").stdout.split(), timeout=600)
    begun_s = time.perf_counter()
    full.docker("system", "prune", "-af", "--volumes", timeout=1800)
    table.add("`system prune -af` of all that", f"{time.perf_counter() - begun_s:.1f} s")
    left = full.docker("ps", "-aq").stdout + full.docker("images", "-aq").stdout
    assert not left, f"not pruned: {left[:500]}"


def prepare(engine: Engine) -> None:
    engine.import_busybox()
    engine.docker("run", "-d", "--name", "stays", BUSYBOX, "sleep", "1000000")
    (engine.home / "project.yml").write_text(PROJECT)


def grow(full: Engine, empty: Engine, steps: Sequence[Load], rounds: int) -> Table:
    table = Table()
    present = Load(0)
    first: dict[str, float] = {}
    for step in steps:
        fill_and_weigh(full, present, step, table)
        present = step
        measure_step(full, empty, rounds, table)
        for name, words in LISTINGS.items():
            measured = measure_rows(full, empty, words, rounds)
            holds = measured <= first.setdefault(name, measured) * ROW_RATIO
            table.add(f"`{name}`, for each row", f"{measured:.2f} %", holds=holds)
    restart(full, table)
    with fill_dockerd(present) as peer:
        compare_with_dockerd(full, peer, rounds, table)
    remove_everything(full, table)
    return table


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/bench growth", description=__doc__)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("running", type=int, nargs="*", default=[100, 500])
    options = parser.parse_args()
    steps = [Load(count) for count in options.running]
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # users' interpreters keep bytecode
    with ExitStack() as stack:
        engines = []
        for _ in ("empty", "full"):
            own_place()  # another one for each
            engines.append(stack.enter_context(sampan(*POOLS)))
            prepare(engines[-1])
        table = grow(engines[1], engines[0], steps, options.rounds)
    sys.stdout.writelines(f"{line}\n" for line in table.lines(steps))
    return 0 if table.holds else 1


if __name__ == "__main__":
    sys.exit(main())
