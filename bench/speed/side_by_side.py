"""Sampan and its peers do the same work alternately, each in its own namespaces and cgroup.

A slow spell of the machine hits all, so the figure to quote is the median of the rounds' ratios of
Sampan to the fastest peer: below 1 Sampan is faster or smaller. `sampan` is our own client on a
second Sampan, as a ratio to the first.

Status 1 if a workload has failed or become slower: it misses its goal, and its known ratio by more
than the noise. Compared with another version, slower is over 1.1 times its CPU time.
"""

import argparse
import os
import statistics
import sys
import tempfile
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack
from multiprocessing import get_context
from pathlib import Path

from bench.speed import engines
from bench.speed.driven import Driven, Figure, Power
from bench.speed.rounds import NOISE, order
from bench.speed.workloads import WORKLOADS, Workload
from faults.power_cut import reboot
from integration.harness import BUSYBOX, SAMPAN, busybox_rootfs
from support import accounts
from support.dockerd import dockerd
from support.programs import TOOLS

PEERS = ("dockerd", "containerd store", "podman")
SLOWER = 1.1  # the goal compared with another version of Sampan


class Contestant:
    """Lives in the process of one engine, and does what the first process asks for."""

    def __init__(self) -> None:
        self._started = ExitStack()
        self._prepared = ExitStack()

    def start(self, label: str, group: str, against: Path) -> None:
        engines.own_place()
        accounts.enter(group)
        keep = self._started.enter_context
        os.environ["DOCKER_CONFIG"] = settings = keep(tempfile.TemporaryDirectory())
        Path(settings, "cli-plugins").symlink_to(TOOLS / "cli-plugins")
        options = ("--exec-opt", "native.cgroupdriver=cgroupfs", f"--cgroup-parent=/{group}")
        if label == "podman":
            program, environment = keep(engines.podman())
            self._engine = Driven(label, group, program=program, environment=environment)
        elif label in PEERS:  # Docker 29 keeps images in containerd
            feature = f"containerd-snapshotter={str(label != 'dockerd').lower()}"
            peer = keep(dockerd(*options, "--feature", feature))
            self._engine = Driven(label, group, peer.host, power=Power(peer.stop, peer.start))
        else:
            daemon = against / ".venv/bin/sampan" if label == "other" else SAMPAN
            ours = keep(engines.sampan(*options, program=daemon))
            client = SAMPAN if label == "`sampan`" else None
            power = Power(lambda: reboot(ours), ours.start)
            self._engine = Driven(label, group, ours.host, program=client, power=power)
        self._engine.docker("import", "-", BUSYBOX, stdin=busybox_rootfs())

    def prepare(self, name: str) -> None:
        keep = self._prepared.enter_context
        scratch = Path(keep(tempfile.TemporaryDirectory(prefix="sampan-bench-")))
        self._once = keep(WORKLOADS[name].prepare(self._engine, scratch))

    def measure(self) -> Figure:
        return self._once()

    def clean_up(self) -> None:
        self._prepared.close()

    def stop(self) -> None:
        self._started.close()


_CONTESTANT = Contestant()


def _call(method: str, *arguments: object) -> Figure:
    return getattr(_CONTESTANT, method)(*arguments)


def ask(process: ProcessPoolExecutor, method: str, *arguments: object) -> Figure:
    return process.submit(_call, method, *arguments).result()


def measure(name: str, processes: dict, rounds: int) -> dict[str, list[Figure]]:
    figures: dict[str, list[Figure]] = {label: [] for label in processes}
    with ExitStack() as stack:
        for process in processes.values():
            stack.callback(ask, process, "clean_up")
            ask(process, "prepare", name)
            if WORKLOADS[name].warms_up:
                ask(process, "measure")
        for number in range(rounds):
            for label in order(list(processes), number):
                figures[label].append(ask(processes[label], "measure"))
    return figures


def divide(ones: list[Figure], others: list[Figure], part: str) -> float:
    pairs = zip(ones, others, strict=True)
    return statistics.median(
        getattr(our_value, part) / getattr(other, part) for our_value, other in pairs
    )


def judge(figure: float, goal: float, known: float = 0.0) -> tuple[str, bool]:
    """Return the cell of a goal, and whether the figure is as good as it has been."""
    if round(figure, 2) <= goal:
        return f"{goal}", True
    if figure <= known * NOISE:
        return f"{goal} missed", True
    return f"{goal} **slower**", False


def describe(name: str, work: Workload, figures: dict[str, list[Figure]]) -> tuple[str, bool]:
    """Return a row of the table, and whether the workload has kept its speed."""
    ours = figures.pop("Sampan")
    own = figures.pop("`sampan`", None)
    middle = Figure(*map(statistics.median, zip(*ours, strict=True)))
    ratios = {
        part: max((divide(ours, theirs, part), label) for label, theirs in figures.items())
        for part in (("cost", "wall") if middle.wall else ("cost",))
    }
    if "other" in figures:
        verdict, holds = judge(ratios["cost"][0], SLOWER)
    elif work.bound_mib:
        verdict, holds = judge(middle.cost, work.bound_mib)
    else:
        verdict, holds = judge(ratios[work.judged_by][0], work.goal, work.known)
    cost, wall, client, daemon = (f"{1000 * part:.0f}" for part in middle)
    cells = (
        f"`{name}`: {work.prepare.__doc__}",
        f"{cost} ms ({client}, {daemon})" if middle.wall else f"{middle.cost:.3g} MiB",
        "{:.2f} {}".format(*ratios["cost"]),
        f"{wall} ms, {ratios['wall'][0]:.2f}" if middle.wall else "",
        verdict,
        f"{divide(own, ours, 'cost'):.2f}, {divide(own, ours, 'wall'):.2f}" if own else "",
    )
    return f"| {' | '.join(cells)} |", holds


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/bench", description=__doc__)
    parser.add_argument("workloads", nargs="*", metavar="workload", help=", ".join(WORKLOADS))
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--against", type=Path, metavar="CLONE", help="one with a .venv")
    options = parser.parse_args()
    if unknown := set(options.workloads) - set(WORKLOADS):
        parser.error(f"no such workload: {', '.join(unknown)}")
    chosen = {name: WORKLOADS[name] for name in options.workloads or WORKLOADS}
    wanted = {"other"} if options.against else {o for work in chosen.values() for o in work.peers}
    all_hold = True
    with ExitStack() as stack:
        processes = {}
        for number, label in enumerate(["Sampan", *sorted(wanted)]):
            group = f"sampan-bench-{os.getpid()}-{number}"
            stack.callback(accounts.remove, group)
            process = stack.enter_context(ProcessPoolExecutor(1, get_context("spawn")))
            stack.callback(ask, process, "stop")
            ask(process, "start", label, group, options.against and options.against.resolve())
            processes[label] = process
        head = "workload | CPU (client, daemon) | CPU ratio | wall-clock, ratio | goal | `sampan`"
        print(f"| {head} |\n|{'---|' * 6}", flush=True)
        for name, work in chosen.items():
            taking_part = {
                k: p for k, p in processes.items() if k in {"Sampan", "other", *work.peers}
            }
            try:
                figures = measure(name, taking_part, work.rounds or options.rounds)
                row, holds = describe(name, work, figures)
            except (AssertionError, OSError) as error:
                row = f"| `{name}` | failed: {error} |"
                holds = False
            print(row, flush=True)
            all_hold &= holds
    return 0 if all_hold else 1


if __name__ == "__main__":
    sys.exit(main())
