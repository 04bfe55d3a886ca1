"""A second hub needs a root of its own, and on a shared database the first one's keys."""

from contextlib import closing

import pytest

from sampan.errors import Conflict
from sampan.hub.db.engine import HubDatabase, make_default_url
from sampan.hub.keys import check_keys, hub_keys
from sampan.hub.main import _lock_root
from sampan.lib.concurrency.workers import Workers

KEYS = ("token-key.pem", "sealing.key")


def test_a_root_has_one_hub(tmp_path):
    with _lock_root(tmp_path), pytest.raises(Conflict, match="another hub"), _lock_root(tmp_path):
        pass


@pytest.mark.parametrize("other", KEYS)
def test_another_key_is_refused(tmp_path, other):
    for name in KEYS:
        (tmp_path / name).write_text("first")
    with closing(HubDatabase(make_default_url(tmp_path), Workers())) as database:
        database.write_now(hub_keys.create)
        check_keys(database, tmp_path)
        (tmp_path / other).write_text("second")
        with pytest.raises(Conflict, match=f"{other} differs from that of the other hubs"):
            check_keys(database, tmp_path)
