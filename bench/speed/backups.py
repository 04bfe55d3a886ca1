"""Time a nightly backup and its pause, compared with restic alone on the same files.

    scripts/bench backups [--files N] [--megabytes N] [--nights N]

A container writes to one large file beside many small ones. restic alone runs `backup` and
`forget --prune`. Run as root, with TMPDIR on ext4. The first backups aren't timed. Both
repositories begin as one, since restic makes each new key as slow as the machine is at that moment.
Status 1 if a goal is missed.
"""

import argparse
import os
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from integration.harness import BUSYBOX, running_engine

LONG = {"timeout": 7200}
WRITE = "dd if=/dev/urandom of=/d/large bs=8k count=1 seek=$RANDOM conv=notrunc 2>/dev/null"
KEY = "bench"
GOALS = {"whole backup": 1.5, "longest pause": 0.15}


def fill(folder, files, megabytes):
    for number in range(files):
        file = folder / f"{number // 100}/{number}"
        file.parent.mkdir(exist_ok=True)
        file.write_bytes(os.urandom(2000))
    with (folder / "large").open("wb") as large:
        for _ in range(megabytes):
            large.write(os.urandom(10**6))


def run_restic(scratch, *words):
    variables = {"RESTIC_PASSWORD": KEY, "RESTIC_CACHE_DIR": str(scratch / "cache")}
    command = ["restic", "-q", "-r", scratch / "alone", *words]
    subprocess.run(command, env=os.environ | variables, check=True, stdout=subprocess.DEVNULL)


def time_night(engine, scratch, folder):
    """Return the seconds of restic alone, of our backup, and of its longest pause."""
    began = time.monotonic()
    run_restic(scratch, "backup", folder)
    run_restic(scratch, "forget", "--keep-last", "1", "--prune")
    middle = time.monotonic()
    said = engine.sampan("backup", **LONG).stdout
    whole_s = time.monotonic() - middle
    return middle - began, whole_s, max(map(float, re.findall(r"Paused .* for (\S+) s", said)))


def main():
    parser = argparse.ArgumentParser(prog="scripts/bench backups", description=__doc__)
    parser.add_argument("--files", type=int, default=30_000)
    parser.add_argument("--megabytes", type=int, default=1500)
    parser.add_argument("--nights", type=int, default=3)
    wanted = parser.parse_args()
    with tempfile.TemporaryDirectory() as name, running_engine() as engine:
        scratch = Path(name)
        folder = Path(engine.call("POST", "/volumes/create", {"Name": "data"})["Mountpoint"])
        fill(folder, wanted.files, wanted.megabytes)
        loop = f"while sleep 0.1; do {WRITE}; done"
        engine.docker("run", "-d", "-v", "data:/d", BUSYBOX, "sh", "-c", loop)
        run_restic(scratch, "init")
        shutil.copytree(scratch / "alone", scratch / "ours")
        run_restic(scratch, "backup", folder)
        place = ("--to", scratch / "ours", "--key-file", "-")
        engine.sampan("backup", *place, "--keep", "last=1", "--schedule", "off", stdin=KEY, **LONG)
        nights = [time_night(engine, scratch, folder) for _ in range(wanted.nights)]
    alone_s, *ours = map(statistics.median, zip(*nights, strict=True))
    lines = ["| | seconds | to restic alone | goal |", "|---|---|---|---|"]
    lines.append(f"| restic alone | {alone_s:.1f} | | |")
    status = 0
    for (row, goal), taken_s in zip(GOALS.items(), ours, strict=True):
        ratio = round(taken_s / alone_s, 2)
        status |= ratio > goal
        verdict = f"{goal} **missed**" if ratio > goal else goal
        lines.append(f"| {row} | {taken_s:.1f} | {ratio:.2f} | {verdict} |")
    sys.stdout.write("\n".join(lines) + "\n")
    return status


if __name__ == "__main__":
    sys.exit(main())
