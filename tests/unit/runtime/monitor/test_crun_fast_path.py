import os

import pytest

from sampan.runtime.monitor.crun_fast_path import CrunFastPath


@pytest.fixture
def state(tmp_path):
    folder = tmp_path / "state/one"
    folder.mkdir(parents=True)
    (folder / "status").write_text("{}")
    return folder


@pytest.fixture
def quick(tmp_path, state):
    argv = ["/usr/bin/crun", "--root", str(state.parent)]
    return CrunFastPath(argv, "/sampan/one", str(tmp_path / "cgroup"))


def groups(tmp_path, *hierarchies):
    directories = [tmp_path / "cgroup" / name / "sampan/one" for name in hierarchies]
    for folder in directories:
        folder.mkdir(parents=True)
    return directories


@pytest.fixture
def waiting(state):
    """The end of the pipe at which a created container waits."""
    os.mkfifo(state / "exec.fifo")
    descriptor = os.open(state / "exec.fifo", os.O_RDONLY | os.O_NONBLOCK)
    yield descriptor
    os.close(descriptor)


def test_a_created_container_gets_the_byte_it_waits_for(quick, state, waiting):
    assert quick.start("one")
    assert os.read(waiting, 2) == b"\0"
    assert not (state / "exec.fifo").exists()  # that's how crun sees that it runs


def test_a_container_that_died_before_its_start_is_left_to_crun(quick, state):
    os.mkfifo(state / "exec.fifo")
    assert not quick.start("one")
    assert (state / "exec.fifo").exists()


@pytest.mark.parametrize("hierarchies", [("memory", "pids"), ("",)])
def test_an_exited_container_leaves_nothing(quick, state, tmp_path, hierarchies):
    directories = groups(tmp_path, *hierarchies)
    if hierarchies == ("",):
        (tmp_path / "cgroup/cgroup.controllers").touch()
    else:
        (tmp_path / "cgroup/elsewhere").mkdir()
    assert quick.delete("one")
    assert not any(folder.exists() for folder in directories)
    assert not state.exists()


def test_a_control_group_in_use_is_left_to_crun_with_its_state(quick, state, tmp_path):
    (group,) = groups(tmp_path, "memory")
    (group / "below").mkdir()
    assert not quick.delete("one")
    assert (state / "status").exists()


@pytest.mark.parametrize(("populated", "is_deleted"), [(0, True), (None, True), (1, False)])
def test_a_scope_is_left_to_systemd_unless_it_has_processes(tmp_path, state, populated, is_deleted):
    root = tmp_path / "cgroup"
    group = "/system.slice/docker-one.scope"
    root.mkdir()
    (root / "cgroup.controllers").touch()
    events = tmp_path / f"cgroup{group}/cgroup.events"
    if populated is not None:  # else it has gone already
        events.parent.mkdir(parents=True)
        events.write_text(f"populated {populated}\nfrozen 0\n")
    argv = ["/usr/bin/crun", "--systemd-cgroup", "--root", str(state.parent)]
    assert CrunFastPath(argv, group, str(root)).delete("one") == is_deleted
    assert state.exists() == (state / "status").exists() != is_deleted
    assert events.exists() == (populated is not None)


@pytest.mark.parametrize("words", [["/usr/bin/runc"], ["/usr/bin/crun", "--debug"]])
def test_other_runtimes_and_options_are_called(words, state, waiting, tmp_path):
    groups(tmp_path, "memory")
    argv = [*words, "--root", str(state.parent)]
    quick = CrunFastPath(argv, "/sampan/one", str(tmp_path / "cgroup"))
    assert not quick.start("one")
    assert not quick.delete("one")
    assert (state / "status").exists()
