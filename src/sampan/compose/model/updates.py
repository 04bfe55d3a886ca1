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

from sampan.compose.model.label_checks import read_sampan_extension
from sampan.compose.model.model import ComposeService, Project
from sampan.errors import InvalidArgument
from sampan.lib.go.goduration import parse_duration_ns
from sampan.wire.extensions.labels import BOOLEAN_VALUES, UPDATE_SETTING, read_labels

ORDER = "order"
ROLLING = "rolling"
RECREATE = "recreate"
SHARE_VOLUMES = "share-volumes"
SNAPSHOT = "snapshot"
ATOMIC = "atomic"  # short for `order: rolling` with `on-failure: rollback`
ON_FAILURE = "on-failure"
_ALLOWED_VALUES = {
    ON_FAILURE: ("stop", "rollback"),
    ORDER: (ROLLING, "stop-first", RECREATE, ATOMIC),
    SHARE_VOLUMES: BOOLEAN_VALUES,
    SNAPSHOT: ("auto", *BOOLEAN_VALUES),
}
_DURATION_KEYS = ("drain", "timeout", "monitor")


def read_update_settings(project: Project, service: ComposeService) -> dict[str, str]:
    """Return the service's update settings; {} if it has none.

    Its `x-sampan` overrides its labels, which override the project's `x-sampan`. Raises
    InvalidArgument for an invalid key or value.
    """
    settings = _read_extension_settings(project.extensions)
    settings |= _read_label_settings(service)
    settings |= _read_extension_settings(service.extensions)
    for key, text in settings.items():
        if problem := _find_setting_error(key, text):
            raise InvalidArgument(f'service "{service.name}": x-sampan.update: {problem}')
    return settings


def is_updated_by_engine(project: Project, service: ComposeService, *, by_default: bool) -> bool:
    """Return whether the engine updates the service, with a readiness check and rollback.

    That is so if the service has any update setting or `by_default` is set, unless its order is
    `recreate`.
    """
    settings = read_update_settings(project, service)
    return settings.get(ORDER) != RECREATE and (by_default or bool(settings))


def is_atomic(project: Project, *, by_default: bool) -> bool:
    """Return whether a failure rolls back the whole project.

    That is so with `by_default`, or if any service has `on-failure: rollback`.
    """
    settings = (read_update_settings(project, service) for service in project.services.values())
    return by_default or any(
        service_settings.get(ON_FAILURE) == "rollback" for service_settings in settings
    )


def read_snapshot_setting(project: Project, service: str) -> str:
    """Return the service's `snapshot` update setting, by default "auto"."""
    return read_update_settings(project, project.services[service]).get(SNAPSHOT, "auto")


def shares_volumes(project: Project, service: ComposeService) -> bool:
    """Return whether two versions of the service may write to its volumes at once."""
    return read_update_settings(project, service).get(SHARE_VOLUMES) == "true"


def make_update_labels(project: Project, service: ComposeService) -> dict[str, str]:
    """Return the service's update settings as labels, omitting `order: recreate`."""
    settings = read_update_settings(project, service)
    return {UPDATE_SETTING + key: text for key, text in settings.items() if text != RECREATE}


def _read_label_settings(service: ComposeService) -> dict[str, str]:
    """Return the settings in the labels of a service that asks for rolling updates by label.

    Invalid values are ignored.
    """
    labels = read_labels(service.labels)
    if labels.get(UPDATE_SETTING + ORDER) != ROLLING:
        return {}
    settings = {
        key: labels.get(UPDATE_SETTING + key, "") for key in (*_ALLOWED_VALUES, *_DURATION_KEYS)
    }
    return {key: text for key, text in settings.items() if not _find_setting_error(key, text)}


def _read_extension_settings(extensions: Mapping[str, Any]) -> dict[str, str]:
    """Return the update settings in one `x-sampan` block, with `atomic` expanded.

    A scalar `update` is the order. Flat `update.KEY` entries and a `share-volumes` next to `update`
    override nested keys. Values are lowercased, not validated.
    """
    extension = read_sampan_extension(extensions)
    update = extension.get("update", {})
    values = dict(update) if isinstance(update, Mapping) else {ORDER: update}
    for key, value in extension.items():
        if key.startswith("update."):
            values[key.removeprefix("update.")] = value
    if SHARE_VOLUMES in extension:
        values[SHARE_VOLUMES] = extension[SHARE_VOLUMES]
    labels = read_labels(
        {f"{UPDATE_SETTING}{key}": str(value).lower() for key, value in values.items()}
    )
    return {key.removeprefix(UPDATE_SETTING): text for key, text in labels.items()}


def _find_setting_error(key: str, text: str) -> str:
    """Return the error message for an invalid update setting, or "" if it is valid."""
    if key in _ALLOWED_VALUES:
        choices = ", ".join(_ALLOWED_VALUES[key])
        return "" if text in _ALLOWED_VALUES[key] else f'{key} "{text}" is not one of {choices}'
    if key not in _DURATION_KEYS:
        return f"{key} is not one of {', '.join([*_ALLOWED_VALUES, *_DURATION_KEYS])}"
    try:
        is_duration = parse_duration_ns(text) >= 0
    except ValueError:
        is_duration = False
    return "" if is_duration else f'{key} "{text}" is not a duration such as 30s'
