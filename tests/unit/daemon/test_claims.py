"""Only one daemon for each root."""

import os

import pytest

from sampan.daemon.claims import DaemonRootInUse, Pidfile, PidfileTaken, RootLock, ensure_engine_id


def test_second_lock_of_a_data_root_names_the_owner(tmp_path):
    lock = RootLock(tmp_path / "sampan.lock")
    with pytest.raises(DaemonRootInUse) as caught:
        RootLock(tmp_path / "sampan.lock")
    assert f"pid {os.getpid()}" in caught.value.message
    lock.release()
    RootLock(tmp_path / "sampan.lock").release()


def test_stale_pidfile_is_replaced_though_its_pid_is_in_use_again(tmp_path):
    path = tmp_path / "pid"
    path.write_text("1 and more than we write")
    pidfile = Pidfile(path)
    assert path.read_text() == str(os.getpid())
    pidfile.release()
    assert not path.exists()


def test_pidfile_of_a_living_daemon_is_respected(tmp_path):
    path = tmp_path / "pid"
    first = Pidfile(path)
    with pytest.raises(PidfileTaken, match=f"process with PID {os.getpid()} is still running"):
        Pidfile(path)
    first.release()
    Pidfile(path).release()


def test_engine_id_is_made_once(tmp_path):
    first = ensure_engine_id(tmp_path / "engine-id")
    assert first == ensure_engine_id(tmp_path / "engine-id")
    assert first != ensure_engine_id(tmp_path / "other")
