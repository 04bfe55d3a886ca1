"""The rules of stored restores."""

import pytest

from sampan.engine.backups import restore_record
from sampan.engine.backups.model import BackupRequest, BackupState
from sampan.engine.backups.restore_record import RestoreItem, RestoreRecord, StagedItem
from sampan.errors import Unsupported


def make_record(*names, **request):
    items = list(map(RestoreItem, names))
    return RestoreRecord(request=BackupRequest(**request), backup="ed7f25cd", items=items)


def test_a_single_target_stays_open_only_if_it_was_touched_or_its_failure_is_unseen():
    record = make_record("rows", target="rows")
    staged = restore_record.mark_staged(record, StagedItem("rows", 0))
    assert not restore_record.mark_ended(record, "failed").is_open
    assert restore_record.mark_ended(record, "failed", "no space").blocked
    assert restore_record.mark_ended(staged, "failed").blocked


def test_a_failed_retry_of_one_volume_leaves_it_blocked():
    earlier = restore_record.mark_ended(make_record("rows", project="shop"), "failed")
    retry = restore_record.mark_ended(make_record("rows", target="rows"), "failed")
    assert restore_record.remove_superseded(earlier, retry) == earlier


def test_a_restore_replaces_only_the_earlier_restore_of_the_same_data():
    shop = restore_record.mark_ended(make_record("rows", project="shop"), "failed", "no space")
    blog = restore_record.mark_ended(make_record("posts", project="blog"), "failed")
    assert restore_record.remove_superseded(shop, blog) == shop
    assert not restore_record.remove_superseded(shop, shop).is_open


def test_an_interrupted_restore_of_an_earlier_release_is_closed_by_a_restore_but_not_by_a_start():
    state = BackupState(
        running="restore", legacy_starts={"web": ""}, legacy_start_backups={"web": "ed7f25cd"}
    )
    [record] = restore_record.convert_legacy_state(state)
    started = restore_record.update_starts(record, {"web": None})
    assert started.is_open
    assert restore_record.remove_superseded(started, make_record(target="rows")).is_open
    assert not restore_record.remove_superseded(started, make_record(project="shop")).is_open


def test_a_newer_format_is_refused(tmp_path):
    (tmp_path / "restores.json").write_text('{"version": 2, "restores": "another layout"}')
    with pytest.raises(Unsupported, match="newer version"):
        restore_record.read_restores(tmp_path)
