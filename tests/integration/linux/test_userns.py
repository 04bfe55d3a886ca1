"""User namespaces and what they own, on the running kernel."""

import os
import re
import signal
from pathlib import Path

import pytest

from sampan.linux import idmap
from sampan.linux.idmap import IdMap, IdRange
from sampan.linux.mounts import unmount
from sampan.linux.userns import IdmapUnsupported, UserNamespace

RANGES = (IdRange(0, 700000, 65536),)


@pytest.fixture
def userns():
    made = UserNamespace(IdMap(RANGES, RANGES))
    yield made
    made.close()


def makers():
    """Processes of ours in other user namespaces."""
    children = Path(f"/proc/{os.getpid()}/task/{os.getpid()}/children").read_text().split()
    return [int(pid) for pid in children if idmap.read(int(pid))]


def test_its_path_is_not_taken_for_the_namespace_of_our_own_process(userns):
    """Newer versions of runc read /proc/PID/uid_map for any path that begins with /proc/PID."""
    assert not re.match(r"/proc/\d", userns.path)
    assert Path(userns.path).samefile(f"/proc/{makers()[0]}/ns/user")


def test_network_namespaces_go_on_when_their_maker_was_killed(userns):
    first = userns.create_netns()
    os.kill(makers()[0], signal.SIGKILL)
    second = userns.create_netns()
    assert os.fstat(first).st_ino != os.fstat(second).st_ino
    for netns in (first, second):
        os.close(netns)


def test_files_are_shown_with_other_owners_and_stay_as_they_are(userns, tmp_path):
    source = tmp_path / "source"
    target = tmp_path / "target"
    source.mkdir()
    target.mkdir()
    (source / "file").touch()
    userns.mount_idmapped(source, target)
    try:
        assert (target / "file").stat().st_uid == 700000
    finally:
        unmount(target)
    assert (source / "file").stat().st_uid == 0


def test_a_file_system_that_cannot_do_it_is_named(userns, tmp_path):
    with pytest.raises(IdmapUnsupported, match=r"its file system \(proc\) or the kernel"):
        userns.mount_idmapped(Path("/proc"), tmp_path)
