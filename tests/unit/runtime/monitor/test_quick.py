import os

import pytest

from sampan.runtime.monitor.quick import QuickRuntime


@pytest.fixture
def state(tmp_path):
    folder = tmp_path / "state/one"
    folder.mkdir(parents=True)
    (folder / "status").write_text("{}")
    return folder


@pytest.fixture
def quick(tmp_path, state):
    argv = ["/usr/bin/crun", "--root", str(state.parent)]
    return QuickRuntime(argv, "/sampan/one", str(tmp_path / "cgroup"))


def groups(tmp_path, *hierarchies):
    found = [tmp_path / "cgroup" / name / "sampan/one" for name in hierarchies]
    for folder in found:
        folder.mkdir(parents=True)
    return found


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
def test_nothing_is_left_of_a_container_that_ended(quick, state, tmp_path, hierarchies):
    found = groups(tmp_path, *hierarchies)
    if hierarchies == ("",):
        (tmp_path / "cgroup/cgroup.controllers").touch()
    else:
        (tmp_path / "cgroup/elsewhere").mkdir()
    assert quick.delete("one")
    assert not any(folder.exists() for folder in found)
    assert not state.exists()


def test_a_control_group_in_use_is_left_to_crun_with_its_state(quick, state, tmp_path):
    (group,) = groups(tmp_path, "memory")
    (group / "below").mkdir()
    assert not quick.delete("one")
    assert (state / "status").exists()


@pytest.fixture
def scope(tmp_path):
    """A container in a scope, with the folder of its group."""
    (tmp_path / "cgroup").mkdir()
    (tmp_path / "cgroup/cgroup.controllers").touch()
    argv = ["/usr/bin/crun", "--systemd-cgroup", "--root", str(tmp_path / "state")]
    group = "/system.slice/docker-one.scope"
    return QuickRuntime(argv, group, str(tmp_path / "cgroup")), tmp_path / f"cgroup{group}"


def test_an_empty_scope_is_left_to_systemd(scope, state):
    quick, folder = scope
    folder.mkdir(parents=True)
    (folder / "cgroup.events").write_text("populated 0\nfrozen 0\n")
    assert quick.delete("one")
    assert folder.exists()
    assert not state.exists()


def test_a_scope_that_has_gone_already_is_no_reason_to_call_crun(scope, state):
    quick, _ = scope
    assert quick.delete("one")
    assert not state.exists()


def test_a_scope_with_processes_is_left_to_crun_with_its_state(scope, state):
    quick, folder = scope
    folder.mkdir(parents=True)
    (folder / "cgroup.events").write_text("populated 1\nfrozen 0\n")
    assert not quick.delete("one")
    assert (state / "status").exists()


@pytest.mark.parametrize("words", [["/usr/bin/runc"], ["/usr/bin/crun", "--debug"]])
def test_other_runtimes_and_options_are_called(words, state, waiting, tmp_path):
    groups(tmp_path, "memory")
    argv = [*words, "--root", str(state.parent)]
    quick = QuickRuntime(argv, "/sampan/one", str(tmp_path / "cgroup"))
    assert not quick.start("one")
    assert not quick.delete("one")
    assert (state / "status").exists()
