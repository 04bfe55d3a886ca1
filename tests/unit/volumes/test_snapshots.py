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
