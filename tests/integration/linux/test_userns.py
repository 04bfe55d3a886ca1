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


def test_the_userns_path_is_not_mistaken_for_the_namespace_of_this_process(userns):
    """Newer versions of runc read /proc/PID/uid_map for any path that begins with /proc/PID."""
    assert not re.match(r"/proc/\d", userns.path)
    assert Path(userns.path).samefile(f"/proc/{makers()[0]}/ns/user")


def test_network_namespaces_still_work_after_the_helper_process_is_killed(userns):
    first = userns.create_netns()
    os.kill(makers()[0], signal.SIGKILL)
    second = userns.create_netns()
    assert os.fstat(first).st_ino != os.fstat(second).st_ino
    for netns in (first, second):
        os.close(netns)


def test_an_idmapped_mount_shows_other_owners_without_changing_the_files(userns, tmp_path):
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


def test_a_file_system_without_idmapped_mounts_is_reported(userns, tmp_path):
    with pytest.raises(IdmapUnsupported, match=r"its file system \(proc\) or the kernel"):
        userns.mount_idmapped(Path("/proc"), tmp_path)
