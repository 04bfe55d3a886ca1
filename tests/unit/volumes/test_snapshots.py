import os
import time

from sampan.volumes.model import LocalVolume
from sampan.volumes.snapshots import VolumeSnapshots


def test_snapshots_that_a_wrong_clock_has_dated_displace_no_new_one(tmp_path):
    snapshots = VolumeSnapshots(LocalVolume("data", "local", tmp_path / "_data", 0))
    for number, ahead_s in enumerate((86400, 86401, 86402, 0)):
        folder = tmp_path / f"_snapshots/before-update-20260101-000000.{number}"
        folder.mkdir(parents=True)
        os.utime(folder, (time.time() + ahead_s,) * 2)
    snapshots.expire(tmp_path / "scratch/gone")
    assert sorted(snapshot.name[-1] for snapshot in snapshots.list_all()) == ["1", "2", "3"]


def test_the_snapshots_of_a_resumed_deploy_displace_only_each_other(tmp_path):
    snapshots = VolumeSnapshots(LocalVolume("data", "local", tmp_path / "_data", 0))
    endings = ["1", *["resumed"] * 4, "1-web"]
    names = [f"before-update-20260101-00000{second}.{end}" for second, end in enumerate(endings)]
    for second, name in enumerate(names):
        folder = tmp_path / "_snapshots" / name
        folder.mkdir(parents=True)
        os.utime(folder, (time.time() - 60 + second,) * 2)
    snapshots.expire(tmp_path / "scratch/gone")
    assert [snapshot.name for snapshot in snapshots.list_all()] == [names[0], *names[2:]]
