"""Several pytest processes do one run together: each takes the next tests that nobody else has.

    mkdir /tmp/taken
    pytest -p runner.common_run --taken /tmp/taken      as often as wanted, side by side

What shares an engine or a lab stays together: a file, or a folder of TOGETHER; the folder of
`--taken` has an empty file for each such group. A process imports only the files that it takes, and
has a report of its own. Long groups come first, so that all processes end at about the same time.
They wait a lot, so one process in five begins with the unit tests, which use the idle processor.
Each process lists the tests that it deselects in NUMBER.deselected, next to that folder.
"""

import gc
import os
import warnings
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

TOGETHER = (
    "tests/integration/swarm/three_managers",
    "tests/integration/swarm/domains",
    "tests/integration/swarm/one_manager",
)
WITH_IMAGES = ("tests/acceptance", "tests/integration/real_programs")
LONG = (
    "tests/unit/engine/deploys/test_steps.py",  # takes minutes with its slow cases
    "tests/integration/updates/crashes",
    *TOGETHER,
    *WITH_IMAGES,
    *(f"tests/integration/{name}" for name in ("swarm", "internet", "recorder", "backup")),
    *(f"tests/integration/{name}" for name in ("engine", "updates", "unprivileged", "")),
)
_FILES = pytest.StashKey[list[pytest.Module]]()


def pytest_addoption(parser):
    parser.addoption("--taken", type=Path, help="an empty folder that the processes of a run share")
    parser.addoption("--process", type=int, default=1, help="the number of this process")
    parser.addoption("--images-by", help="the pid of the process that makes the base images")


def pytest_configure(config):
    config.stash[_FILES] = []
    gc.set_threshold(20_000)
    # Two engines that choose a subnet at once may take the same, and then misroute packets.
    os.environ["SAMPAN_TEST_POOL"] = f"base=10.{160 + config.option.process}.0.0/16,size=22"


@pytest.hookimpl(tryfirst=True)
def pytest_make_collect_report(collector):
    """Note a file of tests when pytest first comes by, and leave it unread until it is taken."""
    files = collector.config.stash[_FILES]
    if not isinstance(collector, pytest.Module) or collector in files:
        return None
    files.append(collector)
    return pytest.CollectReport(collector.nodeid, "passed", None, [])


def pytest_deselected(items):
    """Record deselected tests for reports.py, because a JUnit report omits them."""
    for item in items:
        option = item.config.option
        with option.taken.with_name(f"{option.process}.deselected").open("a") as record:
            record.write(f"{item.nodeid}\n")


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session):
    """Run the tests that this process takes. Errors of the collection are left to pytest's loop."""
    if session.testsfailed:
        return None
    session.testscollected = len(session.config.stash[_FILES])  # pytest complains if there are none
    items = _take_tests(session)
    item = next(items, None)
    while item is not None:
        # known beforehand, since it says which fixtures stay
        following = next(items, None)
        item.config.hook.pytest_runtest_protocol(item=item, nextitem=following)
        if session.shouldstop:
            raise session.Interrupted(session.shouldstop)
        item = following
    return True


def _take_tests(session: pytest.Session) -> Iterator[pytest.Item]:
    config = session.config
    option = session.config.option
    files = {file.nodeid: file for file in config.stash[_FILES]}

    def has_images() -> bool:
        return not Path(f"/proc/{option.images_by}").exists()

    for group in take_files([*files], option.taken, has_images, is_filler=option.process % 5 == 0):
        with warnings.catch_warnings(action="error"):
            items = [item for name in group for item in session.genitems(files[name])]
        config.hook.pytest_collection_modifyitems(session=session, config=config, items=items)
        session.items += items
        yield from items


def take_files(
    files: list[str], folder: Path, has_images: Callable[[], bool], *, is_filler: bool = False
) -> Iterator[list[str]]:
    """Yield the groups that no other process has taken, those that would have to wait last."""
    groups: dict[str, list[str]] = {}
    for file in files:
        name = next((group for group in TOGETHER if file.startswith(f"{group}/")), file)
        groups.setdefault(name, []).append(file)
    names = sorted(groups, key=_rank_group)
    if is_filler:
        names.sort(key=lambda name: name.startswith(LONG))
    while names:
        waiting = () if has_images() else WITH_IMAGES
        name = next((name for name in names if not name.startswith(waiting)), names[0])
        names.remove(name)
        try:
            (folder / name.replace("/", ":")).touch(exist_ok=False)
        except FileExistsError:
            continue
        yield groups[name]


def _rank_group(name: str) -> int:
    return next((rank for rank, start in enumerate(LONG) if name.startswith(start)), len(LONG))
