import pytest

from sampan.errors import Unavailable
from sampan.runtime.runtimes import OciRuntime, Runtimes, UnknownRuntime
from support.programs import write_script

RUNC_NAMES = ("runc", "io.containerd.runc.v2", "io.containerd.runtime.v1.linux")


@pytest.fixture
def install(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))

    def add(*names):
        for name in names:
            write_script(tmp_path / name)
        return tmp_path

    return add


@pytest.mark.parametrize("name", RUNC_NAMES)
def test_docker_runtime_names_map_to_the_installed_runtime(install, name):
    folder = install("crun")
    assert Runtimes({}).get(name).path == f"{folder}/crun"
    assert Runtimes({}, default=name).default == "crun"
    install("runc")
    assert Runtimes({}).get(name).path == f"{folder}/runc"
    assert Runtimes({}, default=name).default == "runc"


def test_crun_is_preferred_and_runc_stands_in_for_it(install):
    folder = install("runc")
    assert Runtimes({}).get("crun").path == f"{folder}/runc"
    install("crun")
    assert Runtimes({}).default == "crun"
    assert set(Runtimes({}).list()) == {"crun", "runc", "io.containerd.runc.v2"}


def test_a_configured_runtime_is_found_in_path_and_may_be_the_default(install):
    folder = install("crun", "own-runtime")
    runtimes = Runtimes({"own": OciRuntime("own", "own-runtime", ("-x",))}, default="own")
    assert runtimes.get("") == OciRuntime("own", f"{folder}/own-runtime", ("-x",))
    assert runtimes.get("runc").path == f"{folder}/crun"


def test_other_runtime_names_are_unknown(install):
    with pytest.raises(Unavailable):
        Runtimes({})
    install("crun")
    with pytest.raises(UnknownRuntime, match="unknown or invalid runtime name: nosuch"):
        Runtimes({}).get("nosuch")
    with pytest.raises(UnknownRuntime):
        Runtimes({}, default="nosuch")
