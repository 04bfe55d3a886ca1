"""GET /system/df since API 1.52: totals for each kind of object, and the objects only if asked for.

Active objects are those in use: images and volumes with containers, running containers, cache
entries of running builds. The size of the others is reclaimable.
"""

from collections.abc import Iterable
from typing import Any

from sampan.wire.recent import Plain

_RUNNING = frozenset({"running", "paused", "restarting"})


def compute_totals(usage: Plain, *, verbose: bool) -> Plain:
    """Convert the answer of API 1.51 to totals; kinds that are null in `usage` are left out."""
    found: Plain = {}
    if usage["Images"] is not None:
        images = usage["Images"]
        active = [one for one in images if one["Containers"] > 0]
        used = sum(one["Size"] - max(one["SharedSize"], 0) for one in active)
        size = usage["LayersSize"]
        found["ImageUsage"] = _make_total(images, len(active), size, size - used, verbose)
    if usage["Containers"] is not None:
        containers = [{**one} for one in usage["Containers"]]
        for one in containers:
            one.pop("ImageManifestDescriptor", None)
        active = [one for one in containers if one["State"] in _RUNNING]
        sizes = [one.get("SizeRw", 0) for one in containers]
        used = sum(one.get("SizeRw", 0) for one in active)
        found["ContainerUsage"] = _make_total(
            containers, len(active), sum(sizes), sum(sizes) - used, verbose
        )
    if usage["Volumes"] is not None:
        volumes = usage["Volumes"]
        active = [one for one in volumes if (one.get("UsageData") or {}).get("RefCount", 0) > 0]
        size = sum(map(_read_volume_size, volumes))
        left = size - sum(map(_read_volume_size, active))
        size += usage.get("BindSnapshotsSize", 0)
        found["VolumeUsage"] = _make_total(volumes, len(active), size, left, verbose)
    if usage["BuildCache"] is not None:
        records = usage["BuildCache"]
        active = [one for one in records if one["InUse"]]
        own = [one for one in records if not one["Shared"]]  # the others are layers of images
        size = sum(one["Size"] for one in own)
        left = sum(one["Size"] for one in own if not one["InUse"])
        found["BuildCacheUsage"] = _make_total(records, len(active), size, left, verbose)
    return found


def _read_volume_size(volume: Plain) -> int:
    return max((volume.get("UsageData") or {}).get("Size", 0), 0)


def _make_total(
    items: Iterable[Any], active: int, size: int, reclaimable: int, verbose: bool
) -> Plain:
    """Return the disk usage totals for one kind of object, with its items if `verbose`."""
    listed = list(items)
    found: Plain = {
        "ActiveCount": active,
        "TotalCount": len(listed),
        "Reclaimable": reclaimable,
        "TotalSize": size,
    }
    return {**found, "Items": listed} if verbose and listed else found
