"""The canonical form of a project as plain dicts and lists, in Docker Compose's shape.

The output matches Docker Compose's Go encoders. Zero values are omitted, except where zero is
meaningful (the field defaults to None) and, in JSON only, for structs held by value. Sizes are
strings, durations use Go's format, and hosts are a list. Configuration hashes are computed from the
JSON form. YAML includes all `x-` keys; JSON includes only top-level ones.
"""

from collections.abc import Callable, Mapping
from functools import cache, cmp_to_key
from typing import Any

from sampan.compose.model.attributes import (
    BlkioRate,
    BlkioWeight,
    DependsOn,
    DiscreteAmount,
    EnvFile,
    LifecycleHook,
    ModelRecord,
    ServiceUlimit,
    SshKey,
    StartHook,
    WatchRule,
)
from sampan.compose.model.encode import compare_keys
from sampan.compose.model.model import ComposeService, FileObject, Project
from sampan.compose.model.scalars import Bytes, Duration, FileMode, Float32
from sampan.lib.records import list_field_defaults, replace

_ALWAYS_RENDERED = {
    (WatchRule, "path"),
    (WatchRule, "action"),
    (BlkioWeight, "path"),
    (BlkioWeight, "weight"),
    (BlkioRate, "path"),
    (BlkioRate, "rate"),
    (DiscreteAmount, "kind"),
    (DiscreteAmount, "value"),
    (DependsOn, "required"),
    (EnvFile, "required"),
}
_ALWAYS_RENDERED_IN_JSON = {
    (ComposeService, "command"),
    (ComposeService, "entrypoint"),
    (LifecycleHook, "command"),
    (StartHook, "command"),
}
_TITLE_CASE_IN_JSON = (BlkioWeight, BlkioRate)  # Docker Compose's structs have no JSON tags
_RESOURCES = ("jobs", "networks", "volumes", "secrets", "configs")


def render_project(project: Project, *, json: bool = False) -> dict[str, Any]:
    """Return the project as plain values in the shape of Docker Compose's YAML or JSON.

    Empty sections other than `services` are omitted. JSON has sorted keys and no `models`.
    """
    rendered = {"name": project.name, "services": _render_value(project.services, json)}
    for kind in _RESOURCES if json else (*_RESOURCES, "models"):
        if getattr(project, kind):
            rendered[kind] = _render_value(getattr(project, kind), json)
    rendered |= _render_value(project.extensions, json)
    return dict(sorted(rendered.items())) if json else rendered


def render_record(record: ModelRecord) -> dict[str, Any]:
    """Return the record as plain values in the shape of Docker Compose's JSON."""
    rendered: dict[str, Any] = _render_value(record, True)
    return rendered


def _render_value(value: Any, json: bool) -> Any:
    """Convert a model value to plain data, shaped for JSON if `json`, else for YAML.

    Mappings are sorted by key.
    """
    if value is None or isinstance(value, str | bool):
        return value
    if isinstance(value, Bytes):
        return str(int(value))
    if isinstance(value, Duration | FileMode):
        return str(value)
    if isinstance(value, Float32):
        return _parse_number(str(value))
    if isinstance(value, ModelRecord):
        renderer = _CUSTOM_RENDERERS.get(type(value))
        return renderer(value, json) if renderer else _render_fields(value, json)
    if isinstance(value, Mapping):
        keys = sorted(value) if json else sorted(value, key=cmp_to_key(compare_keys))
        return {key: _render_value(value[key], json) for key in keys}
    if isinstance(value, tuple | list):
        return [_render_value(element, json) for element in value]
    return value


def _parse_number(text: str) -> int | float:
    try:
        return int(text)
    except ValueError:
        return float(text)


@cache
def _list_defaults(kind: type[ModelRecord]) -> tuple[tuple[str, Any], ...]:
    """Return the record's fields with their default values, except `extensions`."""
    return tuple(
        (name, default) for name, default in list_field_defaults(kind) if name != "extensions"
    )


def _render_fields(record: ModelRecord, json: bool) -> dict[str, Any]:
    """Convert a record's shown fields to a dict, shaped for JSON or else for YAML.

    A service's `name` is omitted. YAML also includes the record's `x-` keys.
    """
    kind = type(record)
    rendered: dict[str, Any] = {}
    for name, default in _list_defaults(kind):  # type: ignore[arg-type]  # mypy: the instances' __hash__
        value = getattr(record, name)
        if kind is ComposeService and name == "name":
            continue
        if not _is_rendered(kind, name, value, default, json):
            continue
        key = name.title() if json and kind in _TITLE_CASE_IN_JSON else name
        rendered[key] = (
            _render_hosts(value) if name == "extra_hosts" else _render_value(value, json)
        )
    if not json:
        rendered |= _render_value(record.extensions, json)
    return rendered


def _is_rendered(kind: type[ModelRecord], name: str, value: Any, default: Any, json: bool) -> bool:
    """Return whether a record's field belongs in the rendered JSON or YAML.

    Zero values are omitted, except in the always-rendered fields, in fields that default to None,
    and for nested records in JSON.
    """
    if (kind, name) in _ALWAYS_RENDERED or (json and (kind, name) in _ALWAYS_RENDERED_IN_JSON):
        return True
    if default is None:
        return value is not None
    if isinstance(default, ModelRecord):
        return json or value != default
    return bool(value)


def _render_hosts(value: Mapping[str, tuple[str, ...]]) -> list[str]:
    """Flatten extra hosts to sorted `name=address` strings."""
    return sorted(f"{name}={address}" for name, addresses in value.items() for address in addresses)


def _render_env_file(record: Any, json: bool) -> Any:
    """Render an env file as its path, or as a mapping if it is optional."""
    if record.required:
        return record.path
    return _render_fields(record, json) if json else {"path": record.path, "required": False}


def _render_ssh(record: Any, json: bool) -> Any:
    """Render a build's SSH key as `id`, or with a path as `id=path` (JSON) or `id: path`."""
    if not record.path:
        return record.id
    return f"{record.id}={record.path}" if json else f"{record.id}: {record.path}"


def _render_ulimit(record: Any, json: bool) -> Any:
    """Render a ulimit as its single number, or else as its soft and hard limits."""
    if record.single:
        return record.single
    return _render_fields(record, json) if json else {"soft": record.soft, "hard": record.hard}


def _render_file_object(record: Any, json: bool) -> Any:
    """Render a secret or config, without content that came from a variable: it may be secret."""
    if record.environment:
        record = replace(record, content="")
    return _render_fields(record, json)


def _render_start_hook(record: Any, json: bool) -> Any:
    """Render a hook's fields, then its other keys as they are written."""
    rendered = _render_fields(replace(record, written={}), json)
    hidden = (*record.__fields__, *record.extensions)
    others = {key: value for key, value in record.written.items() if key not in hidden}
    return rendered | _render_value(others, json)


_CUSTOM_RENDERERS: dict[type[ModelRecord], Callable[[Any, bool], Any]] = {
    EnvFile: _render_env_file,
    SshKey: _render_ssh,
    StartHook: _render_start_hook,
    ServiceUlimit: _render_ulimit,
    FileObject: _render_file_object,
}
