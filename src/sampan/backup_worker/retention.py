"""Decide which of an engine's snapshots may be forgotten. Pure.

The snapshot of a backup's index has the tags `sampan=index`, `format`, `parts` (the other
snapshots), `serial` (its number on its engine: clocks may be wrong) and `lacks` (a hash for each
problem, and for each volume or path that was emptied).
"""

from collections.abc import Collection, Sequence
from datetime import date

from sampan.backup_worker.restic import ResticSnapshot
from sampan.errors import InvalidArgument

KEEP_ALL = "all"  # for repositories that are append-only
# Length of the timestamp prefix.
_PERIOD_PREFIX_LENGTHS = {"hourly": 13, "daily": 10, "weekly": 0, "monthly": 7, "yearly": 4}


def parse_keep(text: str) -> dict[str, int]:
    """Return the counts of a rule like `daily=7,weekly=4`. Raises InvalidArgument."""
    rules = ["".join(rule.lower().split()).partition("=")[::2] for rule in text.split(",")]
    names = ("last", *_PERIOD_PREFIX_LENGTHS)
    if not all(name in names and count.isdecimal() and int(count) for name, count in rules):
        hint = f"specify counts for {', '.join(names)}, such as daily=7,weekly=4; or all"
        raise InvalidArgument(f'invalid retention rule "{text}"', hint=hint)
    return {name: int(count) for name, count in rules}


def select_backups(snapshots: Sequence[ResticSnapshot]) -> list[ResticSnapshot]:
    """Return the backups, oldest first; one engine's backups are ordered by serial number."""
    backups = [snapshot for snapshot in snapshots if snapshot.tag_values.get("sampan") == "index"]
    by_serial = sorted(backups, key=lambda backup: int(backup.tag_values.get("serial", 0)))
    hosts = {backup.hostname for backup in backups}
    by_host = {
        host: iter([backup for backup in by_serial if backup.hostname == host]) for host in hosts
    }
    return [next(by_host[backup.hostname]) for backup in backups]


def list_parts(backups: Sequence[ResticSnapshot]) -> set[str]:
    """Return the short IDs of the data snapshots that the backups reference."""
    return {part for backup in backups for part in backup.parts}


def list_expired(
    snapshots: Sequence[ResticSnapshot], keep: str, restoring: Collection[str] = ()
) -> list[ResticSnapshot]:
    """Return the expired backups, and the snapshots that no retained backup needs.

    Each period retains its most complete backup. A backup is also retained until a newer one has
    everything that it has, so a persistent failure neither expires the last good copy nor uses
    unbounded space. The backups of unfinished restores (short IDs in `restoring`) never expire.
    """
    backups = select_backups(snapshots)[::-1]
    selected_ids = {backup.id for backup in backups if backup.short_id in restoring}
    for period, count in parse_keep(keep).items():
        buckets: dict[object, list[ResticSnapshot]] = {}
        for backup in backups:
            buckets.setdefault(_get_bucket_key(backup, period), []).append(backup)
        most_complete = [
            min(bucket, key=lambda backup: len(_list_missing(backup)))
            for bucket in buckets.values()
        ]
        selected_ids |= {backup.id for backup in most_complete[:count]}
    retained: list[ResticSnapshot] = []
    for backup in backups:
        if backup.id in selected_ids or not any(
            _list_missing(newer) <= _list_missing(backup) for newer in retained
        ):
            retained.append(backup)
    needed = list_parts(retained) | {backup.short_id for backup in retained}
    if any(backup.lost_parts for backup in retained):
        # `restic rewrite` records only the previous id, so any renamed snapshot may be a lost part.
        renamed = {snapshot.short_id for snapshot in snapshots if snapshot.original}
        needed |= renamed - {backup.short_id for backup in backups}
    return [snapshot for snapshot in snapshots if snapshot.short_id not in needed]


def _get_bucket_key(backup: ResticSnapshot, period: str) -> object:
    """Return the key of the backup's hour, day, ISO week, month or year; its ID for `last`."""
    if period == "weekly":
        return date.fromisoformat(backup.time[:10]).isocalendar()[:2]
    return backup.id if period == "last" else backup.time[: _PERIOD_PREFIX_LENGTHS[period]]


def _list_missing(backup: ResticSnapshot) -> set[str]:
    """Return identifiers for everything that is missing from a backup.

    These are the hashes in its `lacks` tag and its lost and changed parts. An incomplete backup
    without that tag contributes its own ID.
    """
    # The first release didn't record what was missing.
    unknown = "" if backup.tag_values["problems"] == "0" else backup.id
    missing = set(backup.tag_values.get("lacks", unknown).split("+")) - {""}
    return missing | backup.lost_parts | backup.changed_parts
