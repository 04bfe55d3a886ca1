"""Volumes that go with their task, while nodes are drained and daemons killed."""

import signal
from contextlib import contextmanager

import pytest

from integration.harness import BUSYBOX
from integration.swarm.faults import SLEEP, call, until
from integration.swarm.journal import Journal

pytestmark = pytest.mark.timeout(240)


@pytest.fixture(scope="module")
def journal(swarm):
    made = Journal(swarm, "journal")
    until(made.home)
    yield made
    made.at.docker("service", "rm", "journal")


@contextmanager
def drained(journal, node):
    journal.at.docker("node", "update", "--availability", "drain", node.name)
    try:
        yield
    finally:
        journal.at.docker("node", "update", "--availability", "active", node.name)


def test_the_data_moves_with_the_task_and_is_removed_from_the_old_node(journal):
    first = journal.home()
    with drained(journal, first):
        second = journal.until_away_from(first)
    assert journal.faults() == []
    until(lambda: "journal-data" not in first.docker("volume", "ls", "-q").stdout)
    assert "journal-data" in second.docker("volume", "ls", "-q").stdout


@pytest.mark.parametrize("whose", ["source", "target"])
def test_a_daemon_killed_during_the_transfer_loses_nothing(journal, swarm, whose):
    journal.weigh(100)
    first = journal.home()
    others = [node for node in swarm.nodes if node is not first]
    with drained(journal, first):
        target = until(lambda: next(filter(is_receiving, others), None))
        (first if whose == "source" else target).restart(signal.SIGKILL)
        journal.until_away_from(first)
    assert journal.faults() == []


def is_receiving(node):
    return any((node.data_root / "volumes/.moving/journal-data").glob("*/"))


def test_an_existing_volume_moves_and_unrelated_same_named_volumes_are_retained(journal, swarm):
    """Also if the service only begins to ask for it."""
    manager, first, second = swarm.nodes
    for node, content in ((first, "old"), (manager, "stranger")):
        node.docker("run", "--rm", "-v", "kept:/v", BUSYBOX, "sh", "-c", f"echo {content} > /v/x")
    first.sampan("volume", "snapshot", "kept", "before-upgrade")
    mount = "type=volume,source=kept,target=/data"
    pinned = ("--constraint-rm", f"node.hostname=={first.name}")
    swarm.create(manager, "kept", "--constraint", pinned[1], "--mount", mount, *SLEEP)
    until(lambda: swarm.containers(first, "kept"))
    moving = ("--mount-add", f"{mount},volume-opt=move=yes")
    elsewhere = ("--constraint-add", f"node.hostname!={first.name}")
    manager.docker("service", "update", "-d", *pinned, *moving, *elsewhere, "kept")
    (container,) = until(lambda: swarm.containers(second, "kept"), 120)
    assert second.docker("exec", container, "cat", "/data/x").stdout == "old\n"
    mounted = ("run", "--rm", "-v", "kept:/data", BUSYBOX, "cat", "/data/x")
    assert manager.docker(*mounted).stdout == "stranger\n"
    (aside,) = until(lambda: [*(first.data_root / "volumes").glob("kept.left-*")])
    assert "before-upgrade" in first.sampan("volume", "snapshot", "--list", aside.name).stdout
    manager.docker("service", "rm", "kept")


def test_a_copy_can_be_sent_manually(journal, swarm):
    home = journal.home()
    other = next(node for node in swarm.nodes if node is not home)
    sent = f"/volumes/journal-data/send?node={other.name}"
    assert call(home, "POST", sent) == (200, {"Node": other.name})
    assert "journal-data" in other.docker("volume", "ls", "-q").stdout
