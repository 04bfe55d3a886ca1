"""Read `x-sampan.update`: whether the engine replaces a service's containers, and how.

    update: atomic | rolling | stop-first | recreate
    update: {order: ..., drain: 30s, timeout: 60s, monitor: 5s, share-volumes: false,
             snapshot: auto, on-failure: stop}

A service's settings override top-level settings. The engine receives them as labels. If the label
`org.sampan.update.order=rolling` is set, which Docker Compose passes through, settings are also
read from the service's labels.
"""

from collections.abc import Mapping
from typing import Any

from sampan.compose.model.label_checks import read_own_extension
from sampan.compose.model.model import ComposeService, Project
from sampan.errors import InvalidArgument
from sampan.lib.go.goduration import parse_duration_ns
from sampan.lib.labels import SWITCH, UPDATE_SETTING, read_labels

ORDER = "order"
ROLLING = "rolling"
RECREATE = "recreate"
SHARE = "share-volumes"
SNAPSHOT = "snapshot"
ATOMIC = "atomic"  # short for `order: rolling` with `on-failure: rollback`
ON_FAILURE = "on-failure"
_CHOICES = {
    ON_FAILURE: ("stop", "rollback"),
    ORDER: (ROLLING, "stop-first", RECREATE, ATOMIC),
    SHARE: SWITCH,
    SNAPSHOT: ("auto", *SWITCH),
}
_TIMES = ("drain", "timeout", "monitor")


def read_update_settings(project: Project, service: ComposeService) -> dict[str, str]:
    """Return the service's update settings; {} if it has none. Raises InvalidArgument."""
    settings = _read_level(project.extensions)
    settings |= _read_own_labels(service)
    settings |= _read_level(service.extensions)
    for key, text in settings.items():
        if complaint := _find_fault(key, text):
            raise InvalidArgument(f'service "{service.name}": x-sampan.update: {complaint}')
    return settings


def is_rolled(project: Project, service: ComposeService, *, by_default: bool) -> bool:
    """Return whether the engine updates the service, with a readiness check and rollback."""
    settings = read_update_settings(project, service)
    return settings.get(ORDER) != RECREATE and (by_default or bool(settings))


def is_atomic(project: Project, *, by_default: bool) -> bool:
    """Return whether a failure is to roll back the whole project: any service can ask for that."""
    settings = (read_update_settings(project, service) for service in project.services.values())
    return by_default or any(own.get(ON_FAILURE) == "rollback" for own in settings)


def read_snapshot(project: Project, service: str) -> str:
    """Return the service's `snapshot` update setting, by default "auto"."""
    return read_update_settings(project, project.services[service]).get(SNAPSHOT, "auto")


def is_sharing(project: Project, service: ComposeService) -> bool:
    """Return whether two versions of the service may write to its volumes at once."""
    return read_update_settings(project, service).get(SHARE) == "true"


def make_update_labels(project: Project, service: ComposeService) -> dict[str, str]:
    settings = read_update_settings(project, service)
    return {UPDATE_SETTING + key: text for key, text in settings.items() if text != RECREATE}


def _read_own_labels(service: ComposeService) -> dict[str, str]:
    """Return the settings in the labels of a service that asks for rolling updates by label."""
    labels = read_labels(service.labels)
    if labels.get(UPDATE_SETTING + ORDER) != ROLLING:
        return {}
    settings = {key: labels.get(UPDATE_SETTING + key, "") for key in (*_CHOICES, *_TIMES)}
    return {key: text for key, text in settings.items() if not _find_fault(key, text)}


def _read_level(extensions: Mapping[str, Any]) -> dict[str, str]:
    """Return the update settings in one `x-sampan` block, with `atomic` expanded."""
    own = read_own_extension(extensions)
    update = own.get("update", {})
    values = dict(update) if isinstance(update, Mapping) else {ORDER: update}
    for key, value in own.items():
        if key.startswith("update."):
            values[key.removeprefix("update.")] = value
    if SHARE in own:
        values[SHARE] = own[SHARE]
    labels = read_labels(
        {f"{UPDATE_SETTING}{key}": str(value).lower() for key, value in values.items()}
    )
    settings = {key.removeprefix(UPDATE_SETTING): text for key, text in labels.items()}
    if settings.get(ORDER) == ATOMIC:
        return {ON_FAILURE: "rollback", **settings, ORDER: ROLLING}
    return settings


def _find_fault(key: str, text: str) -> str:
    """Return the error message for an invalid update setting, or "" if it is valid."""
    if key in _CHOICES:
        choices = ", ".join(_CHOICES[key])
        return "" if text in _CHOICES[key] else f'{key} "{text}" is not one of {choices}'
    if key not in _TIMES:
        return f"{key} is not one of {', '.join([*_CHOICES, *_TIMES])}"
    try:
        is_time = parse_duration_ns(text) >= 0
    except ValueError:
        is_time = False
    return "" if is_time else f'{key} "{text}" is not a duration such as 30s'
