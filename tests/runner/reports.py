"""Prints what a run of several pytest processes took and found: the slowest files and tests, then

=== 7000 passed, 20 skipped in 700s ===

python tests/runner/reports.py SECONDS FOLDER

FOLDER has their junit reports: *.xml, and *.first of those whose failures were tried once more.
A second try hides races, so the exit status is 1 if more than three tests needed one.
"""

import sys
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path
from xml.etree import ElementTree as ET  # our own pytest wrote them

SHOWN = 25
SECOND_TRIES = 3


def read_cases(paths: Iterable[Path]) -> Iterator[tuple[str, str, float, str]]:
    """File, test, seconds, and what became of it: passed, skipped or failed."""
    for path in paths:
        for case in ET.parse(path).iter("testcase"):
            marks = {child.tag for child in case}
            state = "failed" if marks & {"failure", "error"} else "passed"
            state = "skipped" if "skipped" in marks else state
            file = case.get("classname", "").removeprefix("tests.")
            yield file, case.get("name", ""), float(case.get("time", 0)), state


def list_second_tries(folder: Path) -> list[str]:
    """Return the tests that failed beside the others and passed alone."""
    first, last = (
        {f"{file}::{test}" for file, test, _, state in read_cases(paths) if state == "failed"}
        for paths in (folder.glob("*.first"), folder.glob("*.xml"))
    )
    return sorted(first - last)


def summarise(folder: Path, seconds: int) -> Iterator[str]:
    last = list(read_cases(folder.glob("*.xml")))
    first = list(read_cases(folder.glob("*.first")))
    files: Counter[str] = Counter()
    for file, _, took_s, _ in [*first, *last]:
        files[file] += took_s
    tests = sorted([*first, *last], key=lambda case: -case[2])
    yield f"== slowest of {len(files)} files, {sum(files.values()):.0f}s in all"
    yield from (f"{took_s:6.1f}s {file}" for file, took_s in files.most_common(SHOWN))
    yield "== slowest tests"
    yield from (f"{took_s:6.1f}s {file}::{test}" for file, test, took_s, _ in tests[:SHOWN])

    if shaky := list_second_tries(folder):
        yield f"== passed only at their second try; mend them (over {SECOND_TRIES} fail the run)"
        yield from shaky
    states = {case[:2]: case[3] for case in [*first, *last]}
    count = Counter(states.values())
    broken = f"{count['failed']} failed, " if count["failed"] else ""
    yield f"=== {broken}{count['passed']} passed, {count['skipped']} skipped in {seconds}s ==="


if __name__ == "__main__":
    sys.stdout.write("\n".join(summarise(Path(sys.argv[2]), int(sys.argv[1]))) + "\n")
    sys.exit(len(list_second_tries(Path(sys.argv[2]))) > SECOND_TRIES)
