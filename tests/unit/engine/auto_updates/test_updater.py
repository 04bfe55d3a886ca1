import errno
from functools import partial
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import pytest

from sampan.engine.auto_updates import updater as module
from sampan.engine.auto_updates.updater import RETRY_NS, ImageUpdater
from sampan.engine.updates.undo import ReplaceFailed
from sampan.errors import Conflict, Denied, Unavailable
from sampan.store.trees.members import NoSpace

HOUR_NS = 3600 * 10**9


@pytest.mark.parametrize(
    ("cause", "is_given_up"),
    [(Conflict("exited"), True), (NoSpace("x"), False), (OSError(errno.ENOSPC, "full"), False)],
)
async def test_a_release_is_not_given_up_because_the_disk_was_full(cause, is_given_up):
    failure = ReplaceFailed("app", "why", [])
    failure.__cause__ = cause
    updater = MagicMock(checker=AsyncMock(get_history=MagicMock()), workers=AsyncMock())
    updater._explain_wait.return_value = ""
    updater.installer.install = AsyncMock(side_effect=failure)
    with pytest.raises(ReplaceFailed):
        await ImageUpdater._update(updater, [MagicMock()], MagicMock())
    assert updater.checker.ban.called == is_given_up


@pytest.mark.parametrize(
    ("error", "is_passing"), [(Unavailable("429"), True), (Denied("no"), False)]
)
def test_a_passing_fault_is_tried_again_soon_and_a_lasting_one_is_told_once(
    monkeypatch, error, is_passing
):
    updater, watched = MagicMock(_faults={}, _pushed=set()), MagicMock()
    updater.settings.return_value.interval_ns = HOUR_NS
    history = updater.checker.get_history.return_value = SimpleNamespace(
        checked_ns=module.gotime.now_ns(), begun_ns=0
    )
    noting = partial(ImageUpdater._noting_failure, updater, [watched])
    with noting():
        raise error
    assert ImageUpdater._is_due(updater, watched, module.gotime.now_ns() + RETRY_NS) == is_passing
    assert not ImageUpdater._is_due(updater, watched, history.checked_ns)
    assert updater.note.called != is_passing
    monkeypatch.setattr(module, "LASTING_S", 0)
    for _ in range(2):
        with noting():
            raise error
    assert updater.note.call_count == 1
