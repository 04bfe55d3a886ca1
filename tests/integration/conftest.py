"""Private daemons for the tests. When a daemon is destroyed, nothing of it may be left.

Tests that need their own, to kill it or to fill its disk, take `own_engine` or make an `Engine`.
"""

import pytest

from integration.harness import PATIENCE, running_engine


def pytest_collection_modifyitems(items):
    for item in items if PATIENCE > 1 else ():
        marker = item.get_closest_marker("timeout")
        limit_s = marker.args[0] if marker else float(item.config.getini("timeout"))
        item.add_marker(pytest.mark.timeout(limit_s * PATIENCE), append=False)


@pytest.fixture(scope="module")
def engine():
    """A daemon that the tests of one file share.

    Files do not share a daemon, because the order in which a process runs them varies.
    """
    with running_engine() as running:
        yield running


@pytest.fixture(scope="module")
def file_engine():
    """A separate daemon for the tests of a file that kill and restart it, or need it pristine."""
    with running_engine() as running:
        yield running


@pytest.fixture
def own_engine():
    """A daemon of this test's own, for tests that kill or restart it."""
    with running_engine() as running:
        yield running
