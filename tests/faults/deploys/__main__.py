"""Play seeded random histories of deploys, rollbacks and faults against a real daemon.

A seed fixes the project and the operations, but the moment of a fault depends on the machine's
speed. To shrink a history, print it with --list and run a part of it with --only.
"""

import argparse
import os
import sys
import tempfile
from pathlib import Path

from faults.deploys.generation import STYLES, generate
from faults.deploys.history import play_history
from faults.deploys.stack.history import play_stack_history


def parse_options():
    parser = argparse.ArgumentParser(prog="scripts/reliability deploys", description=__doc__)
    parser.add_argument("seeds", nargs="*", type=int, default=range(1, 6), metavar="SEED")
    parser.add_argument("--operations", type=int, default=12, help="the length of a history (12)")
    parser.add_argument("--only", nargs="+", type=int, metavar="INDEX", help="run these operations")
    target = parser.add_mutually_exclusive_group()
    target.add_argument("--stack", action="store_true", help="deploy a stack on three managers")
    target.add_argument("--style", choices=STYLES, help="override the seed's update settings")
    parser.add_argument(
        "--faults", type=float, default=0.45, help="the share of changes with a fault (0.45)"
    )
    parser.add_argument("--list", action="store_true", help="only print the operations")
    parser.add_argument("--logs", type=Path, help="the directory for logs (a temporary one)")
    return parser.parse_args()


def main():
    options = parse_options()
    sys.stdout.reconfigure(line_buffering=True)
    if not options.list:
        if os.geteuid():
            sys.exit("scripts/reliability needs root: it starts a daemon of its own")
        options.logs = options.logs or Path(tempfile.mkdtemp(prefix="sampan-deploy-logs-"))
        options.logs.mkdir(parents=True, exist_ok=True)
        print(f"The logs are in {options.logs}")
    play = play_stack_history if options.stack else play_history
    status = 0
    for seed in options.seeds:
        project, operations = generate(
            seed, options.operations, options.faults, is_stack=options.stack
        )
        project.style = options.style or project.style
        operations = {index: operations[index] for index in options.only or operations}
        if options.list:
            lines = [f"{index}: {operation}" for index, operation in operations.items()]
        else:
            outcome = play(project, operations, options.logs / f"seed-{seed}.log")
            figures = ", ".join(f"{count} {name}" for name, count in outcome.figures.items())
            lines = [f"{figures}, {len(outcome.faults)} findings", *outcome.faults]
            status |= bool(outcome.faults)
        print(f"seed {seed} ({project.style})", *lines, sep="\n  ")
    return status


if __name__ == "__main__":
    sys.exit(main())
