"""What a backup says about the swarm of its engine."""

from unittest.mock import Mock

from sampan.backup.model import SavedTree
from sampan.backup.server import SWARM_COPY, list_swarm_gaps


def make_client(state):
    info = {"Swarm": {"LocalNodeState": state, "ControlAvailable": False}}
    return Mock(get={"/info": info}.get)


def test_a_locked_manager_names_its_missing_or_old_snapshot():
    client = make_client("locked")
    keyring = SavedTree(path="/keyring", stored="/keyring", engine_file=SWARM_COPY + "keyring")
    assert "isn't saved: this manager is locked" in list_swarm_gaps(client, [])[0]
    assert "as of earlier: this manager is locked" in list_swarm_gaps(client, [keyring])[0]


def test_a_worker_lacks_nothing():
    assert list_swarm_gaps(make_client("active"), []) == []
