import errno
from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from sampan.engine.trash.sweeper import TrashSweeper
from sampan.lib.concurrency.workers import Workers
from sampan.store.storage import Stores


@pytest.mark.parametrize(("needed", "left"), [(0, "abc"), (2, "c"), (4, "")])
async def test_work_on_a_full_disk_continues_while_the_trash_can_free_space(needed, left):
    entries = [Mock(id=name, images=()) for name in "abc"]
    disk = Mock(free=0, taken=0)

    def delete(chosen, _why):
        entries.remove(*chosen)
        disk.free += 1

    def work():
        disk.taken = disk.taken + disk.free
        disk.free = 0
        if disk.taken < needed:
            raise OSError(errno.ENOSPC, "full")

    trash = Mock(delete=delete, list_entries=entries.copy, list_measured=dict, image_parts={})
    trash.list_ids = lambda: {entry.id for entry in entries}
    trash.is_empty = lambda: not entries
    trash.logs.list_logs = list
    trash.measure_spare_bytes = lambda: disk.free
    trash.measure_max_bytes = lambda: 9
    stores = dict.fromkeys(Stores.__annotations__) | {"workers": Workers()}
    sweeper = TrashSweeper(trash=trash, garbage=None, **stores)
    with nullcontext() if left else pytest.raises(OSError, match="full"):
        await sweeper.run_with_eviction(work)
    assert trash.list_ids() == set(left)
