"""List the images and snapshots that prunes and expiry must keep for rollbacks."""

from collections.abc import Iterator

from msgspec.structs import replace

from sampan.engine.updates.history.changes import (
    find_job_images,
    is_release,
    is_retried,
    list_images,
    list_touched,
)
from sampan.engine.updates.history.histories import ProjectHistories
from sampan.lib.go import gotime
from sampan.lib.units import NANOS
from sampan.volumes.snapshots import RETENTION_NS
from sampan.wire.projects.replacement import ProjectChange

IMAGE_RETENTION_S = 30 * 86400  # except for those that the next rollback needs


def list_last_snapshots(histories: ProjectHistories) -> set[str]:
    """Return the snapshot names of each history's last change and its earlier attempts.

    Changes older than a week are left out.
    """
    since_s = (gotime.now_ns() - RETENTION_NS) // NANOS
    names = set()
    for key in histories.list_keys():
        changes = [
            change for change in histories.list_entries(key) if change.Replaced or change.Failed
        ]
        attempts = changes[-1:]
        for earlier in reversed(changes[:-1]):
            if not is_retried(earlier, attempts[-1]):
                break
            attempts.append(earlier)
        names |= {change.Snapshot for change in attempts if change.Time > since_s}
    return names


def map_rollback_images(histories: ProjectHistories) -> dict[str, int]:
    """Map the images that a rollback may need to how many releases ago they were replaced.

    Age 0 is the next rollback, and includes the current job images. Older changes count for 30
    days.
    """
    since_s = gotime.now_ns() // NANOS - IMAGE_RETENTION_S
    ages: dict[str, int] = {}
    for key in histories.list_keys():
        for image in find_job_images(histories.list_entries(key)).values():
            ages[image] = 0  # a build moves a job's tag before the next change begins
        for age, change in _rank_changes(histories, key):
            if age == 0 or change.Time > since_s:
                for image in list_images(change):
                    ages[image] = min(age, ages.get(image, age))
    return ages


def _rank_changes(histories: ProjectHistories, key: str) -> Iterator[tuple[int, ProjectChange]]:
    """Yield (age in releases, change), newest first; failed attempts have their release's age."""
    releases = 0
    for change in reversed(histories.list_entries(key)):
        replaced = [previous for previous in change.Replaced if histories.is_replaced(previous.Id)]
        if is_release(change) and list_touched(replace(change, Replaced=replaced)):
            releases += 1
        yield max(releases - 1, 0), change
