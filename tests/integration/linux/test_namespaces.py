"""Network namespaces: what changes for who enters one, and what doesn't."""

from pathlib import Path

from sampan.linux import namespaces
from sampan.linux.mounts import list_mounts_below

NETWORK = Path("/proc/thread-self/ns/net")


def surroundings():
    """All that a thread sees but its network."""
    return {
        "mounts": Path("/proc/thread-self/ns/mnt").readlink(),
        "cgroup": Path("/proc/thread-self/cgroup").read_text(),
        "below /sys": list_mounts_below(Path("/sys")),
        "cgroups": {
            path.name
            for path in Path("/sys/fs/cgroup").iterdir()
            if not path.name.startswith("sampan-")  # engines of other tests come and go
        },
    }


def test_entering_a_network_namespace_keeps_mounts_and_cgroups(tmp_path):
    """`ip netns exec` mounts another /sys, in which there are no cgroups."""
    path = tmp_path / "net"
    before = surroundings()
    home = NETWORK.readlink()
    namespaces.create_netns(path, lambda: None)
    try:
        with namespaces.enter_netns_at(path):
            assert NETWORK.readlink() != home
            inside = surroundings()
        assert NETWORK.readlink() == home
    finally:
        namespaces.remove_netns(path)
    assert inside == before
