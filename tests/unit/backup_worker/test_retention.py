"""The backups that stay, and the settings that say so."""

from datetime import date, timedelta

import pytest

from sampan.backup_worker.restic import ResticError, ResticSnapshot
from sampan.backup_worker.retention import list_expired, select_backups
from sampan.backup_worker.settings import merge_settings
from sampan.engine.backups.model import BackupSettings
from sampan.errors import InvalidArgument


def make_backup(serial, day, lacks=""):
    facts = (
        f"sampan=index serial={serial} parts=image problems={len(lacks)} lacks={'+'.join(lacks)}"
    )
    time = f"{date(2030, 1, 1) + timedelta(day)}T03:00:00+01:00"
    return ResticSnapshot(str(serial), str(serial), time, "engine", facts.split())


def keep(rule, *backups):
    """Expire after each of the backups, as a schedule does, and return the serials that stay."""
    kept = []
    for backup in backups:
        kept = sorted([*kept, backup], key=lambda backup: backup.time)
        kept = [backup for backup in kept if backup not in list_expired(kept, rule)]
    return [int(backup.id) for backup in select_backups(kept)]


def test_each_period_keeps_its_last_backup():
    nights = [make_backup(day, day) for day in range(70)]
    assert keep("last=1, Daily=3,weekly=2,monthly=3", *nights) == [30, 58, 67, 68, 69]


def test_a_backup_is_retained_until_a_newer_one_covers_all_its_data():
    lacks = ["", "", "a", "a", "ab", "ab", "ab"]
    nights = [make_backup(day, day, lack) for day, lack in enumerate(lacks)]
    assert keep("last=1", *nights) == [1, 3, 6]
    assert keep("last=1", *nights, make_backup(7, 7)) == [7]


def test_a_backup_dated_by_a_wrong_clock_does_not_remain_the_latest():
    assert keep("last=2", make_backup(1, 30), make_backup(2, 1), make_backup(3, 2)) == [2, 3]


def test_unreferenced_parts_are_removed():
    parts = [
        ResticSnapshot(name, name, "", "engine", ["sampan=files"]) for name in ("image", "rest")
    ]
    assert list_expired([*parts, make_backup(1, 1)], "last=1") == parts[1:]


def test_a_path_moves_between_the_include_and_exclude_lists():
    stored = BackupSettings(include=["/a"], exclude=["/b", "cache"])
    merged = merge_settings(stored, {"include": ["/b", "cache"], "exclude": ["/a"]})
    assert (merged.include, merged.exclude) == (["/b"], ["/a"])
    for path in ("/", "/proc/1", "/b/inside"):
        with pytest.raises(InvalidArgument):
            merge_settings(stored, {"include": [path]})


def test_a_refused_removal_suggests_keeping_all_backups():
    assert "--keep all" in ResticError("forget", "server response: 403 Forbidden (403)").message
    assert "--keep all" not in ResticError("forget", "snapshot 403f21ab is damaged").message


def test_rewritten_snapshots_are_retained_while_a_backup_is_missing_a_part():
    rewritten = ResticSnapshot("third", "second", "", "engine", ["sampan=files"], original="second")
    old = make_backup(1, 1)
    old.lost_parts = frozenset({"first"})
    snapshots = [rewritten, old, make_backup(2, 2)]
    assert list_expired(snapshots, "last=2") == []
    assert list_expired(snapshots, "last=1") == [rewritten, old]
