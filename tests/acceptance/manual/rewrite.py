"""Run pages of the manual, and write the real output wherever the shown one differs.

cd tests && python -m acceptance.manual.rewrite ../docs/start.md
"""

import re
import sys
import tempfile
from pathlib import Path

from acceptance.manual.machines import open_world
from acceptance.manual.transcripts import matches, read_steps


def rewrite(path):
    page = path.read_text()
    changes = []
    with tempfile.TemporaryDirectory() as folder, open_world(Path(folder), page) as run:
        for step in read_steps(page):
            status, output = run(step, patience_s=20)
            if status != step.status:
                sys.stderr.write(f"{path}: exit status {status} of {step.command}\n{output}")
            if step.shown is not None and not matches(step.shown, output):
                changes.append((step, output))
    for step, output in reversed(changes):
        output = re.sub(r"Pebble Intermediate CA \w+", "Let's Encrypt", output)
        lines = "".join(f"{line.rstrip()}\n" for line in output.splitlines())
        page = page[: step.start] + lines + page[step.start + len(step.shown) :]
    path.write_text(page)


if __name__ == "__main__":
    for name in sys.argv[1:]:
        rewrite(Path(name))
