"""Predict whether an update causes downtime, and what a failure would do to the data."""

from msgspec.structs import replace

from sampan.engine.containers.record import Container
from sampan.engine.containers.update_policy import read_policy
from sampan.engine.updates.outcomes import map_volume_titles
from sampan.engine.updates.replacer import ReplaceOptions, Replacer
from sampan.errors import InvalidArgument, NotFound
from sampan.wire.containers import CreateRequest
from sampan.wire.extensions.labels import read_labels
from sampan.wire.projects.replacement import MountPreview, UpdatePreview


async def preview_update(
    replacer: Replacer, old: Container, request: CreateRequest
) -> UpdatePreview:
    """Preview a container's replacement, using the same rules as the update.

    Returns the reason for downtime and the snapshot plan of each writable mount. Both are empty for
    an update without downtime.
    """
    new, downtime_reason = await _plan_successor(replacer, old, request)
    policy = read_policy(read_labels(request.Labels))
    if not downtime_reason:
        return UpdatePreview(Pause="", Places=[])
    reasons = await replacer.data.plan(new, policy.snapshot, own_ids=[old.id])
    reported_binds = replacer.histories.list_reported_binds(old.history_key)
    previews = []
    for location, reason in reasons.items():
        if reason and policy.snapshot == "true" and await replacer.data.can_snapshot(location, new):
            # The change's snapshot includes shared data; `rollback --with-data` restores it.
            previews.append(MountPreview(Place=location.name))
            continue
        preview = MountPreview(
            Place=location.name,
            Title=map_volume_titles([old]).get(location.name, ""),
            Obstacle=reason,
            IsAutomatic=not reason and (location.is_volume or policy.snapshot == "true"),
            IsNews=location.name not in reported_binds,
        )
        previews.append(preview)
    return UpdatePreview(Pause=downtime_reason, Places=previews)


async def _plan_successor(
    replacer: Replacer, old: Container, request: CreateRequest
) -> tuple[Container, str]:
    """Return the planned successor, and why it needs downtime or "".

    If planning raises NotFound or InvalidArgument, plans the old image and settings with the new
    labels, mounts and ports instead.
    """
    try:
        planned, downtime_reason = await replacer.plan(old, request)
    except (NotFound, InvalidArgument):  # a dry run hasn't pulled images or created networks
        previous = (await replacer.histories.definitions.export(old)).Request
        host = replace(
            previous.HostConfig,
            Binds=request.HostConfig.Binds,
            Mounts=[mount for mount in request.HostConfig.Mounts or () if mount.Type != "image"],
            PortBindings=request.HostConfig.PortBindings,
        )
        similar = replace(previous, Labels=request.Labels, HostConfig=host)
        planned, downtime_reason = await replacer.plan(
            old, similar, ReplaceOptions(image_id=old.image_id)
        )
    return planned.container, downtime_reason
