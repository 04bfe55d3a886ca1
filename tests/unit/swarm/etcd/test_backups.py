"""Which program restores, and how it is asked; what comes of it is an integration test."""

import asyncio
from types import SimpleNamespace

import pytest

from sampan.errors import NotFound, Unsupported
from sampan.swarm.etcd.backups import EtcdBackups, list_snapshots, restore
from unit.swarm.etcd.test_process import settings


@pytest.fixture
def member(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    (tmp_path / "bin").mkdir()
    return settings(tmp_path / "etcd")


def install(folder, name):
    program = folder / "bin" / name
    program.write_text(f'#!/bin/sh\necho {name} "$@" > {folder}/said\n')
    program.chmod(0o755)


def test_etcdutl_is_preferred(tmp_path, member):
    install(tmp_path, "etcdctl")
    (tmp_path / "1.snap").touch()
    asyncio.run(restore(tmp_path, member))
    assert (tmp_path / "said").read_text().startswith("etcdctl snapshot restore ")
    install(tmp_path, "etcdutl")
    assert asyncio.run(restore(tmp_path, member)) == tmp_path / "1.snap"
    said = (tmp_path / "said").read_text()
    assert said.startswith(f"etcdutl snapshot restore {tmp_path}/1.snap --name n ")


def test_without_etcdutl_or_etcdctl_the_package_to_install_is_reported(tmp_path, member):
    (tmp_path / "1.snap").touch()
    with pytest.raises(Unsupported, match="etcdutl or etcdctl") as refused:
        asyncio.run(restore(tmp_path, member))
    assert "etcd" in refused.value.hint


def test_without_a_snapshot_there_is_nothing_to_do(tmp_path, member):
    with pytest.raises(NotFound):
        asyncio.run(restore(tmp_path, member))


def test_snapshots_of_a_clock_that_was_ahead_dont_displace_the_newest(tmp_path):
    names = ["20260101T0.snap", "20260102T0.snap", *(f"2099{n:04}T0.snap" for n in range(50))]
    for name in names:
        (tmp_path / name).touch()
    EtcdBackups._prune(SimpleNamespace(_directory=tmp_path), names[1])
    assert [path.name for path in list_snapshots(tmp_path)] == names[:2]
