"""What a swarm of three lab nodes does while it is broken, in figures (one JSON line a round).

    --kills N        kill the leader's daemon, and with it its store, N times
    --flickers N     stop the leader's store until another manager leads, N times, while tasks are
                     replaced; a service made then must run within 10 s
    --partitions N   cut a node off N times, each for --seconds MIN MAX, while services change
    --scales N       a service from 1 task to 50, N times
    --wishes N       the same faults in turn for services with volumes that move, new secrets,
                     schedules, scaling and rebalancing (integration/swarm/wishes.py)
    --seed S         which nodes, and for how long (printed when it isn't given)

The figures of docs/internals/reliability.md and docs/performance.md are its last lines. Exit status
1 if anything wasn't right in the end: a name, a virtual address, a published port, a number of
tasks, or a request that failed twice in a row after the leader was killed.
"""

import argparse
import json
import os
import random
import signal
import sys
import time
from collections.abc import Callable

from integration.swarm.faults import PORT, Requests, Swarm, until, write
from integration.swarm.lab import Lab, LabNode
from integration.swarm.wishes import Wishes

REPLICAS = 3
MANY = 50
CROWD = 16
SOON_S = 10


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/reliability swarm")
    parser.add_argument("--kills", type=int, default=0, metavar="N")
    parser.add_argument("--flickers", type=int, default=0, metavar="N")
    parser.add_argument("--partitions", type=int, default=0, metavar="N")
    parser.add_argument("--scales", type=int, default=0, metavar="N")
    parser.add_argument("--wishes", type=int, default=0, metavar="N")
    parser.add_argument("--seconds", type=float, nargs=2, default=(10, 30), metavar=("MIN", "MAX"))
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30))
    asked = parser.parse_args()
    chosen = random.Random(asked.seed)
    print(f"seed {asked.seed}, load average {os.getloadavg()[0]:.1f}", flush=True)
    with Lab(3) as lab:
        swarm = Swarm.form(lab, managers=3)
        swarm.serve(swarm.nodes[0], "web", REPLICAS, "-p", f"{PORT}:80")
        swarm.probe(swarm.nodes[0])
        _right(swarm, ("web",))
        rows = [
            *_rounds("kill", asked.kills, lambda: _kill(swarm)),
            *_rounds("flicker", asked.flickers, lambda: _flicker(swarm, chosen)),
            *_rounds("scale", asked.scales, lambda: _scale(swarm)),
            *_partitions(swarm, asked.partitions, chosen, tuple(asked.seconds)),
            *_wishes(swarm, asked.wishes, chosen, tuple(asked.seconds)),
        ]
    for kind in {row["kind"]: None for row in rows}:
        _sum_up([row for row in rows if row["kind"] == kind])
    return 1 if any(row.get("lost") for row in rows) else 0


def _rounds(
    kind: str, count: int, once: Callable[[], dict[str, float]]
) -> list[dict[str, str | float]]:
    rows = []
    for number in range(count):
        row = {"kind": kind, "round": number + 1, **once()}
        rows.append(row)
        print(json.dumps(row), flush=True)
    return rows


def _sum_up(rows: list[dict[str, str | float]]) -> None:
    for name in rows[0]:
        values = sorted(row[name] for row in rows if isinstance(row[name], float | int))
        if values and name != "round":
            middle = values[len(values) // 2]
            print(f"{rows[0]['kind']}: {name}: median {middle}, {values[0]} to {values[-1]}")


def _kill(swarm: Swarm) -> dict[str, float]:
    lost = until(lambda: swarm.leader(swarm.nodes))
    left = [node for node in swarm.nodes if node is not lost]
    with Requests(left[0]) as requests:
        lost.kill()
        since = _Since()
        write(left[1])
        written = since.seconds
        lost.start()
        until(lambda: set(swarm.statuses(lost).values()) == {"ready"})
        back = since.seconds
    _right(swarm, ("web",))
    return {
        "written_s": written,
        "back_s": back,
        "requests": requests.made,
        "failed": len(requests.failed),
        "lost": len(requests.lost),
    }


def _flicker(swarm: Swarm, chosen: random.Random) -> dict[str, float]:
    """The lead is lost at a random moment while many tasks come and go; then a service is made."""
    lost = until(lambda: swarm.leader(swarm.nodes))
    at = chosen.choice([node for node in swarm.nodes if node is not lost])
    count = chosen.choice((REPLICAS, CROWD))
    until(lambda: at.docker("service", "scale", "-d", f"web={count}"))
    forced = ("service", "update", "-d", "--force", "--update-parallelism", "0", "web")
    until(lambda: at.docker(*forced))
    time.sleep(chosen.uniform(0, 1))
    store = lost.find_store()
    os.kill(store, signal.SIGSTOP)
    try:
        since = _Since()
        until(lambda: swarm.leader([at]) is not lost)
        led = since.seconds
        time.sleep(chosen.uniform(0, 0.5))  # so that much has happened when it goes on
    finally:
        os.kill(store, signal.SIGCONT)
    since = _Since()

    def has_new() -> bool:
        return "new" in at.docker("service", "ls", "--format", "{{.Name}}").stdout.split()

    # an overloaded store may refuse a write, which may happen all the same: tries count as time
    until(lambda: has_new() or swarm.serve(at, "new", 1))
    until(lambda: swarm.running(at, "new"))
    runs = since.seconds
    until(lambda: not has_new() or at.docker("service", "rm", "new"))
    return {"led_s": led, "runs_s": runs, "lost": int(runs > SOON_S)}


def _scale(swarm: Swarm) -> dict[str, float]:
    at = swarm.nodes[0]
    at.docker("service", "scale", "-d", "web=1")
    until(lambda: swarm.as_wanted(at, "web", 1))
    since = _Since()
    at.docker("service", "scale", "-d", f"web={MANY}")
    until(lambda: len(swarm.running(at, "web")) == MANY)
    grown = since.seconds
    since = _Since()
    at.docker("service", "scale", "-d", f"web={REPLICAS}")
    until(lambda: swarm.as_wanted(at, "web", REPLICAS))
    return {"grown_s": grown, "shrunk_s": since.seconds}


def _partitions(
    swarm: Swarm, count: int, chosen: random.Random, seconds: tuple[float, float]
) -> list[dict[str, str | float]]:
    swarm.nodes[0].docker("swarm", "update", "--dispatcher-heartbeat", "1s")
    return _rounds("partition", count, lambda: _partition(swarm, chosen, chosen.uniform(*seconds)))


def _wishes(
    swarm: Swarm, count: int, chosen: random.Random, seconds: tuple[float, float]
) -> list[dict[str, str | float]]:
    if not count:
        return []
    swarm.nodes[0].docker("swarm", "update", "--dispatcher-heartbeat", "1s")
    wishes = Wishes(swarm)
    return _rounds("wish", count, lambda: _wish(swarm, wishes, chosen, chosen.uniform(*seconds)))


def _wish(swarm: Swarm, wishes: Wishes, chosen: random.Random, seconds: float) -> dict[str, float]:
    """The volume's node is drained and the secret changes, while a node dies or is cut off."""
    lost = chosen.choice(swarm.nodes)
    killed = chosen.random() < 0.5
    at = chosen.choice([node for node in swarm.nodes if node is not lost])
    wishes.journal.at = at
    home = until(wishes.journal.home)
    wishes.drain(at, home)
    (lost.kill if killed else lost.cut)()
    try:
        wishes.change_secret(at)
        time.sleep(seconds)
    finally:
        (lost.start if killed else lost.heal)()
    since = _Since()
    wishes.activate(at)
    wishes.until_right(at)
    return {"killed": int(killed), "home": int(home is lost), "right_s": since.seconds}


def _partition(swarm: Swarm, chosen: random.Random, seconds: float) -> dict[str, float]:
    """All tasks are replaced meanwhile, and a service goes and comes at another address."""
    lost = chosen.choice(swarm.nodes)
    led = until(lambda: swarm.leader(swarm.nodes)) is lost
    at = chosen.choice([node for node in swarm.nodes if node is not lost])
    swarm.serve(at, "turn", 2)
    until(lambda: swarm.as_wanted(at, "turn", 2))
    lost.cut()
    try:
        since = _Since()
        at.docker("service", "rm", "turn")
        written = since.seconds
        swarm.serve(at, "turn", 2)
        at.docker("service", "update", "-d", "--force", "web")
        time.sleep(max(0.0, seconds - since.seconds))
    finally:
        lost.heal()
    since = _Since()
    until(lambda: _looked_from(swarm, at, lost))
    probe = since.seconds
    until(lambda: swarm.right_names(at, lost, "turn") and swarm.right_names(at, lost, "web"))
    until(lambda: swarm.right_mesh(at, lost, "web"))
    right = since.seconds
    _right(swarm, ("web", "turn"))
    restored = since.seconds
    at.docker("service", "rm", "turn")
    return {
        "cut_s": round(seconds, 1),
        "leader": int(led),
        "written_s": written,
        "probe_s": probe,
        "right_s": right,
        "restored_s": restored,
    }


def _looked_from(swarm: Swarm, at: LabNode, node: LabNode) -> bool:
    """The node has its container to look from again: a task as well, so replaced by then."""
    running = {
        task["Status"]["ContainerStatus"]["ContainerID"] for task in swarm.running(at, "probe")
    }
    return bool(running & set(swarm.containers(node, "probe")))


def _right(swarm: Swarm, names: tuple[str, ...]) -> None:
    """Whoever is asked; raises AssertionError."""
    for node in swarm.nodes:
        until(lambda node=node: set(swarm.statuses(node).values()) == {"ready"})
        for name in names:
            until(lambda node=node, name=name: swarm.right_names(node, node, name))
        until(lambda node=node: swarm.right_mesh(node, node, "web"))
    until(lambda: swarm.as_wanted(swarm.nodes[0], "web", REPLICAS))


class _Since:
    def __init__(self) -> None:
        self._start = time.monotonic()

    @property
    def seconds(self) -> float:
        return round(time.monotonic() - self._start, 2)


if __name__ == "__main__":
    sys.exit(main())
