import pytest

from sampan.linux import mounts, namespaces
from sampan.network.bridge.sandbox import create_sandbox


@pytest.fixture
def arena(tmp_path):
    """A folder for mounts, which are all taken away afterwards."""
    yield tmp_path
    mounts.unmount_below(tmp_path)
    assert mounts.list_mounts_below(tmp_path) == []


@pytest.fixture
def inside(tmp_path):
    """Run the test in a network namespace of its own, whose path this is."""
    path = tmp_path / "ns"
    create_sandbox(path)
    with namespaces.enter_netns_at(path):
        yield path
    namespaces.remove_netns(path)
    assert mounts.list_mounts_below(tmp_path) == []
