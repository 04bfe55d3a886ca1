"""A git repository with a commit, a tag and a link that leads out of it; a hub's database."""

import pytest

from unit.hub.automation.local_git import make_repository
from unit.hub.automation.world import World


@pytest.fixture
def repository(tmp_path):
    return make_repository(tmp_path)


@pytest.fixture
def world(tmp_path):
    found = World(tmp_path)
    yield found
    found.database.close()
