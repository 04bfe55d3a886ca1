import errno
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import pytest

from sampan.engine.replacement.undo import ReplaceFailed
from sampan.engine.updates.updater import ImageUpdater
from sampan.errors import Conflict
from sampan.store.trees.members import NoSpace


@pytest.mark.parametrize(
    ("cause", "is_given_up"),
    [(Conflict("exited"), True), (NoSpace("x"), False), (OSError(errno.ENOSPC, "full"), False)],
)
async def test_a_release_is_not_given_up_because_the_disk_was_full(cause, is_given_up):
    failure = ReplaceFailed("app", "why", [])
    failure.__cause__ = cause
    updater = MagicMock(_pull=AsyncMock(), _save=AsyncMock(), workers=AsyncMock())
    updater._replace = AsyncMock(side_effect=failure)
    history = updater._get_history.return_value = SimpleNamespace(failures={})
    with pytest.raises(ReplaceFailed):
        await ImageUpdater._update(updater, MagicMock(), MagicMock())
    assert bool(history.failures) == is_given_up
