import pytest

from sampan.engine.containers.spec.flat_binds import add_submount_binds, list_affected_runtimes
from sampan.runtime.runtimes import OciRuntime, Runtimes
from sampan.runtime.spec.spec_builder import SpecMount
from support.programs import write_script

ROOT = (700000, 700000)


@pytest.fixture
def nested(tmp_path, mount_tmpfs):
    """A directory with a mount in it, and one of the engine's own."""
    tmp_path.chmod(0o711)
    mount_tmpfs(tmp_path / "below")
    mount_tmpfs(tmp_path / "own/rootfs")
    return tmp_path


@pytest.mark.parametrize(
    ("access", "here", "below"), [("rw", "rw", "rw"), ("rro", "ro", "ro"), ("ro", "ro", "rw")]
)
def test_each_submount_gets_its_own_bind(nested, access, here, below):
    mount = SpecMount("bind", str(nested), "/m", ("rbind", "rprivate", access))
    assert add_submount_binds([mount], nested / "own", ROOT) == (
        SpecMount("bind", str(nested), "/m", ("rbind", "rprivate", here)),
        SpecMount("bind", str(nested / "below"), "/m/below", ("bind", "rprivate", below)),
    )


def test_submounts_that_the_container_root_cannot_access_are_skipped(nested):
    nested.chmod(0o700)
    mount = SpecMount("bind", str(nested), "/m", ("rbind", "rprivate", "rw"))
    assert add_submount_binds([mount], nested / "own", ROOT) == (mount,)


def test_non_recursive_binds_are_unchanged(nested):
    mount = SpecMount("bind", str(nested), "/m", ("bind", "private", "rw"))
    assert add_submount_binds([mount], nested / "own", ROOT) == (mount,)


def test_only_old_crun_versions_need_flattened_binds(tmp_path):
    runtimes = {}
    for name, said in (("old", "1.8.1"), ("edge", "1.9"), ("new", "1.21")):
        program = write_script(tmp_path / name / "crun", f"echo crun version {said}")
        runtimes[name] = OciRuntime(name, str(program))
    flat_runtimes = list_affected_runtimes(Runtimes(runtimes, default="old"))
    assert flat_runtimes & {"", *runtimes} == {"", "old"}
    assert "" not in list_affected_runtimes(Runtimes(runtimes, default="new"))
