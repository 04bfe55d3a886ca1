"""Three managers and a CA for all tests of this directory, which remove what they create."""

import pytest

from integration.swarm.entry_lab import open_entry_lab


@pytest.fixture(scope="package")
def cluster():
    with open_entry_lab(size=3, managers=3) as cluster:
        yield cluster
