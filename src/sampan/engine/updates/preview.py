"""Predict whether an update causes downtime, and what a failure would do to the data."""

from msgspec.structs import replace

from sampan.engine.containers.record import Container
from sampan.engine.updates.policy import read_policy
from sampan.engine.updates.replacer import ReplaceOptions, Replacer
from sampan.errors import InvalidArgument, NotFound
from sampan.lib.labels import read_labels
from sampan.wire.containers import CreateRequest
from sampan.wire.projects.replacement import PlaceForecast, UpdateForecast


async def forecast_update(
    replacer: Replacer, old: Container, request: CreateRequest
) -> UpdateForecast:
    """Preview a container's replacement, using the same rules as the update."""
    new, pause = await _plan(replacer, old, request)
    policy = read_policy(read_labels(request.Labels))
    if not pause:
        return UpdateForecast(Pause="", Places=[])
    reasons = await replacer.watch.data.plan(new, policy.snapshot, own=[old.id])
    told = replacer.histories.list_told_binds(old.history_key)
    places = []
    for place, reason in reasons.items():
        if reason and policy.snapshot == "true" and await replacer.watch.data.can_save(place, new):
            # The change's snapshot includes shared data; `rollback --with-data` restores it.
            places.append(PlaceForecast(Place=place.name))
            continue
        forecast = PlaceForecast(
            Place=place.name,
            Obstacle=reason,
            IsAutomatic=not reason and (place.is_volume or policy.snapshot == "true"),
            IsNews=place.name not in told,
        )
        places.append(forecast)
    return UpdateForecast(Pause=pause, Places=places)


async def _plan(
    replacer: Replacer, old: Container, request: CreateRequest
) -> tuple[Container, str]:
    """Return the planned successor, and why it needs downtime or ""."""
    try:
        planned, pause = await replacer.plan(old, request)
    except (NotFound, InvalidArgument):  # a dry run hasn't pulled images or created networks
        former = (await replacer.histories.definitions.export(old)).Request
        host = replace(
            former.HostConfig,
            Binds=request.HostConfig.Binds,
            Mounts=[mount for mount in request.HostConfig.Mounts or () if mount.Type != "image"],
            PortBindings=request.HostConfig.PortBindings,
        )
        similar = replace(former, Labels=request.Labels, HostConfig=host)
        planned, pause = await replacer.plan(old, similar, ReplaceOptions(image_id=old.image_id))
    return planned.container, pause
