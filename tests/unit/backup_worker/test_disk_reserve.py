"""How much of the disk a backup's temporary copies may use."""

import shutil
from types import SimpleNamespace

import pytest

from sampan.backup_worker.saving.changes import DiskReserve

GIB = 1 << 30


@pytest.mark.parametrize(
    ("total_gib", "free_gib", "spare_gib"),
    [
        pytest.param(1000, 400, 300, id="a tenth of the disk stays free"),
        pytest.param(1000, 100, 10, id="a disk that is 90% full"),
        pytest.param(250, 20, 2, id="a disk that is more than 90% full"),
        pytest.param(250, 5, 0, id="only the trash's reserve is left"),
        pytest.param(40, 1, -1, id="less than the trash's reserve is left"),
    ],
)
def test_copies_share_the_space_that_was_spare_when_the_backup_began(
    tmp_path, monkeypatch, total_gib, free_gib, spare_gib
):
    disk = SimpleNamespace(total=total_gib * GIB, free=free_gib * GIB)
    monkeypatch.setattr(shutil, "disk_usage", lambda _path: disk)
    reserve = DiskReserve(tmp_path)
    assert reserve.measure_spare_bytes() == spare_gib * GIB
    disk.free -= GIB
    assert reserve.measure_spare_bytes() == (spare_gib - 1) * GIB
