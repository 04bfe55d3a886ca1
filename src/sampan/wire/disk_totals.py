"""GET /system/df since API 1.52: totals for each kind of object, and the objects only on request.

Active objects are those in use: images and volumes with containers, running containers, cache
entries of running builds. The size of the others is reclaimable.
"""

from collections.abc import Iterable
from typing import Any

from sampan.wire.newer_versions import PlainJson

_ACTIVE_STATES = frozenset({"running", "paused", "restarting"})


def compute_totals(usage: PlainJson, *, verbose: bool) -> PlainJson:
    """Convert an API 1.51 response to totals; kinds that are null in `usage` are omitted.

    The keys are `ImageUsage`, `ContainerUsage`, `VolumeUsage` and `BuildCacheUsage`; `verbose` adds
    their `Items`. The volumes' size includes `BindSnapshotsSize`. Shared cache records add no size.
    """
    totals: PlainJson = {}
    if usage["Images"] is not None:
        images = usage["Images"]
        active = [image for image in images if image["Containers"] > 0]
        used = sum(image["Size"] - max(image["SharedSize"], 0) for image in active)
        size = usage["LayersSize"]
        totals["ImageUsage"] = _make_total(images, len(active), size, size - used, verbose)
    if usage["Containers"] is not None:
        containers = [{**container} for container in usage["Containers"]]
        for container in containers:
            container.pop("ImageManifestDescriptor", None)
        active = [container for container in containers if container["State"] in _ACTIVE_STATES]
        sizes = [container.get("SizeRw", 0) for container in containers]
        used = sum(image.get("SizeRw", 0) for image in active)
        totals["ContainerUsage"] = _make_total(
            containers, len(active), sum(sizes), sum(sizes) - used, verbose
        )
    if usage["Volumes"] is not None:
        volumes = usage["Volumes"]
        active = [
            volume for volume in volumes if (volume.get("UsageData") or {}).get("RefCount", 0) > 0
        ]
        size = sum(map(_read_volume_size, volumes))
        reclaimable = size - sum(map(_read_volume_size, active))
        size += usage.get("BindSnapshotsSize", 0)
        totals["VolumeUsage"] = _make_total(volumes, len(active), size, reclaimable, verbose)
    if usage["BuildCache"] is not None:
        records = usage["BuildCache"]
        active = [record for record in records if record["InUse"]]
        unshared = [
            record for record in records if not record["Shared"]
        ]  # shared records are image layers
        size = sum(record["Size"] for record in unshared)
        reclaimable = sum(record["Size"] for record in unshared if not record["InUse"])
        totals["BuildCacheUsage"] = _make_total(records, len(active), size, reclaimable, verbose)
    return totals


def _read_volume_size(volume: PlainJson) -> int:
    """Return the volume's size in bytes, or 0 if it is unknown."""
    return max((volume.get("UsageData") or {}).get("Size", 0), 0)


def _make_total(
    items: Iterable[Any], active: int, size: int, reclaimable: int, verbose: bool
) -> PlainJson:
    """Return `ActiveCount`, `TotalCount`, `Reclaimable` and `TotalSize` for one kind of object.

    With `verbose`, adds `Items` unless there are none.
    """
    listed = list(items)
    total: PlainJson = {
        "ActiveCount": active,
        "TotalCount": len(listed),
        "Reclaimable": reclaimable,
        "TotalSize": size,
    }
    return {**total, "Items": listed} if verbose and listed else total
