"""`scripts/reliability`: rounds of faults against a private daemon; the report goes to stdout."""

import argparse
import logging
import os
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial

from integration.reliability.outcome import Outcome
from sampan.linux import libc


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/reliability", description=__doc__)
    rounds = ("kills", "disk", "power", "masses", "hub", "stalls", "hub-stalls", "undo")
    rounds += ("updates", "update-kills")
    parser.add_argument("rounds", nargs="*", metavar="round", help=f"{', '.join(rounds)} (all)")
    parser.add_argument("--kills", type=int, default=200, help="of the daemon")
    parser.add_argument("--undos", type=int, default=50, help="kills in removals and copies")
    parser.add_argument("--load", type=int, default=20, help="containers while it is killed")
    parser.add_argument("--fills", type=int, default=20, help="of the disk")
    parser.add_argument("--cuts", type=int, default=50, help="of the power")
    parser.add_argument("--containers", type=int, default=300, help="at once, for `masses`")
    parser.add_argument("--execs", type=int, default=10_000)
    parser.add_argument("--clients", type=int, default=32, help="of the hub, for `hub`")
    parser.add_argument("--minutes", type=float, default=5, help="of the load on the hub")
    parser.add_argument("--stalled", type=int, default=1000, help="clients of each kind")
    parser.add_argument("--kind", action="append", default=[], help="only stalls with this word")
    parser.add_argument("--updates", type=int, default=20, help="rolling ones, under load")
    parser.add_argument("--update-kills", type=int, default=50, help="of the daemon, in updates")
    parser.add_argument("--seed", type=int, default=1, help="of the random moments")
    parser.add_argument("--report", action="store_true", help="begin with machine and command")
    options = parser.parse_args()
    options.rounds = options.rounds or list(rounds)
    if unknown := set(options.rounds) - set(rounds):
        parser.error(f"no round {', '.join(unknown)}")
    return options


def _works(options: argparse.Namespace) -> dict[str, Callable[[], Outcome]]:
    from integration.reliability.full_disk import fills
    from integration.reliability.hub_load import hub_load
    from integration.reliability.kills import kills
    from integration.reliability.masses import masses
    from integration.reliability.power_cut import cuts
    from integration.reliability.stalled_engine import stall_engine
    from integration.reliability.stalled_hub import stall_hub
    from integration.reliability.undo import kill_undoing
    from integration.updates.rounds import soak_kills, soak_updates

    return {
        "kills": partial(kills, options.kills, options.load, options.seed),
        "undo": partial(kill_undoing, options.undos, options.seed),
        "disk": partial(fills, options.fills, options.seed),
        "power": partial(cuts, options.cuts, options.seed),
        "masses": partial(masses, options.containers, options.execs),
        "hub": partial(hub_load, options.clients, options.minutes * 60, options.seed),
        "stalls": partial(stall_engine, options.stalled, kinds=options.kind),
        "hub-stalls": partial(stall_hub, options.stalled, kinds=options.kind),
        "updates": partial(soak_updates, options.updates),
        "update-kills": partial(soak_kills, options.update_kills, options.seed),
    }


def _section(name: str, outcome: Outcome) -> str:
    rows = [f"| {what} | {value} |" for what, value in outcome.figures.items()]
    rows += [f"| FAULT | {fault.replace('|', '/')} |" for fault in outcome.faults[:20]]
    verdict = "| faults found | none |" if not outcome.faults else ""
    return "\n".join([f"### {name}", "", "| what | measured |", "|---|---|", *rows, verdict, ""])


def _heading() -> str:
    commit = subprocess.run(
        ["git", "rev-parse", "--short", "HEAD"], capture_output=True, text=True, check=False
    ).stdout.strip()
    machine = f"{os.cpu_count()} CPUs, Linux {os.uname().release}"
    command = " ".join(["scripts/reliability", *sys.argv[1:]])
    return f"{time.strftime('%Y-%m-%d')}, {machine}, on top of {commit}: `{command}`\n"


def _say(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


def _keep_mounts_to_ourselves() -> None:
    """A mount namespace that somebody else makes meanwhile would have copies of ours, and with them
    the file system whose power is to be cut."""
    libc.unshare(libc.CLONE_NEWNS)
    libc.mount("none", "/", "", libc.MS_REC | libc.MS_PRIVATE)


def main() -> int:
    options = _arguments()
    if os.geteuid():
        sys.exit("scripts/reliability needs root: it starts a daemon of its own")
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    _keep_mounts_to_ourselves()
    works, faults = _works(options), 0
    if options.report:
        _say(_heading())
    for name in options.rounds:
        outcome = works[name]()
        faults += len(outcome.faults)
        _say(_section(name, outcome))
    return 1 if faults else 0


sys.exit(main())
