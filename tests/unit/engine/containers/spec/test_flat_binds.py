import subprocess

import pytest

from sampan.engine.containers.spec.flat_binds import find_flat, with_mounts_below
from sampan.runtime.runtimes import OciRuntime, Runtimes
from sampan.runtime.spec.spec_builder import SpecMount

ROOT = (700000, 700000)


@pytest.fixture
def nested(tmp_path):
    """A directory with a mount in it, and one of the engine's own."""
    tmp_path.chmod(0o711)
    for name in ("below", "own/rootfs"):
        (tmp_path / name).mkdir(parents=True)
        subprocess.run(["mount", "-t", "tmpfs", "t", tmp_path / name], check=True)
    yield tmp_path
    for name in ("below", "own/rootfs"):
        subprocess.run(["umount", tmp_path / name], check=True)


@pytest.mark.parametrize(
    ("access", "here", "below"), [("rw", "rw", "rw"), ("rro", "ro", "ro"), ("ro", "ro", "rw")]
)
def test_what_lies_below_gets_a_bind_of_its_own(nested, access, here, below):
    mount = SpecMount("bind", str(nested), "/m", ("rbind", "rprivate", access))
    assert with_mounts_below([mount], nested / "own", ROOT) == (
        SpecMount("bind", str(nested), "/m", ("rbind", "rprivate", here)),
        SpecMount("bind", str(nested / "below"), "/m/below", ("bind", "rprivate", below)),
    )


def test_what_the_containers_root_cannot_get_to_is_left_out(nested):
    nested.chmod(0o700)
    mount = SpecMount("bind", str(nested), "/m", ("rbind", "rprivate", "rw"))
    assert with_mounts_below([mount], nested / "own", ROOT) == (mount,)


def test_binds_without_the_mounts_below_stay_as_they_are(nested):
    mount = SpecMount("bind", str(nested), "/m", ("bind", "private", "rw"))
    assert with_mounts_below([mount], nested / "own", ROOT) == (mount,)


def test_only_old_versions_of_crun_need_it(tmp_path):
    runtimes = {}
    for name, said in (("old", "1.8.1"), ("edge", "1.9"), ("new", "1.21")):
        program = tmp_path / name / "crun"
        program.parent.mkdir()
        program.write_text(f"#!/bin/sh\necho crun version {said}\n")
        program.chmod(0o755)
        runtimes[name] = OciRuntime(name, str(program))
    found = find_flat(Runtimes(runtimes, default="old"))
    assert found & {"", *runtimes} == {"", "old"}
    assert "" not in find_flat(Runtimes(runtimes, default="new"))
