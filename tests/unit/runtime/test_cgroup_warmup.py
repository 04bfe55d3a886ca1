"""The group's file is a pipe here: what is written to it can be counted."""

import os

import pytest

from sampan.runtime.cgroup_warmup import CgroupWarmer, rejoin_cgroup


@pytest.fixture
def procs_file(tmp_path):
    path = tmp_path / "cgroup.procs"
    os.mkfifo(path)
    return path


def read_moves(moves, count):
    """Waits until there have been so many; between two of them the pipe has no writer."""
    received = b""
    while len(received) < count:
        received += moves.read(1)
    assert received == b"0" * count


def test_warmup_moves_repeat_while_a_cgroup_move_is_expected(procs_file, monkeypatch):
    monkeypatch.setattr("sampan.runtime.cgroup_warmup.WARM_PERIOD_S", 600)
    warmth = CgroupWarmer(procs_file)
    warmth.expect_migrations()
    with procs_file.open("rb", buffering=0) as moves:
        read_moves(moves, 3)
        warmth.close()


def test_warmup_continues_until_the_runtime_call_finishes(procs_file, monkeypatch):
    monkeypatch.setattr("sampan.runtime.cgroup_warmup.WARM_PERIOD_S", 0)
    monkeypatch.setattr("sampan.runtime.cgroup_warmup.MAX_WARM_S", 600)
    warmth = CgroupWarmer(procs_file)
    with warmth.keep_warm(), procs_file.open("rb", buffering=0) as moves:
        read_moves(moves, 2)
        warmth.close()  # while the pipe has a reader, or the thread would wait for one


def test_without_a_cgroup_nothing_happens():
    warmth = CgroupWarmer(None)
    warmth.expect_migrations()
    warmth.close()


def test_a_refused_cgroup_write_is_not_an_error(tmp_path):
    rejoin_cgroup(tmp_path / "missing")
