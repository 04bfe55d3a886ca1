"""Compare a swarm service's current spec with the one that its stack file defines. Pure.

Both specs are normalized first: an omitted field and one that is set to its default are equal,
whichever client wrote them.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from sampan.lib.units import NANOS
from sampan.wire.extensions.service_domains import needs_new_tasks

Json = dict[str, Any]

DEFAULT_UPDATE_POLICY: Json = {
    "Parallelism": 1,
    "FailureAction": "pause",
    "Monitor": 5 * NANOS,
    "Order": "stop-first",
}
_POLICY_KEYS = ("UpdateConfig", "RollbackConfig")
# keyed by (parent field, field)
DEFAULTS = {
    ("ContainerSpec", "Isolation"): "default",
    ("ContainerSpec", "StopGracePeriod"): 10 * NANOS,
    ("RestartPolicy", "Condition"): "any",
    ("RestartPolicy", "Delay"): 5 * NANOS,
    ("TaskTemplate", "Runtime"): "container",
    ("EndpointSpec", "Mode"): "vip",
    ("Ports", "Protocol"): "tcp",
    ("Ports", "PublishMode"): "ingress",
}
DISPLAY_NAMES = {
    "Args": "command",
    "Command": "entrypoint",
    "Dir": "working directory",
    "Env": "environment",
    "NanoCPUs": "cpus",
    "MemoryBytes": "memory",
}
FIELDS_WITH_VALUES = frozenset(
    {"Image", "Replicas", "MaxConcurrent", "TotalCompletions", "Parallelism"}
)
AUTOSCALE_LABEL = "org.sampan.scale.cpu"
STACK_IMAGE_LABEL = "com.docker.stack.image"  # changes with the image
TASK_TEMPLATE = "TaskTemplate"
# Base directories of relative targets.
_TARGET_BASE_DIRS = {"Secrets": "/run/secrets/", "Configs": "/"}


def list_differences(current: Mapping[str, Any], desired: Mapping[str, Any]) -> list[str]:
    """Describe each difference between two specs; values that may be secret aren't shown."""
    return list(dict.fromkeys(_compare((), _normalise_spec(current), _normalise_spec(desired))))


def has_same_tasks(current: Mapping[str, Any], desired: Mapping[str, Any]) -> bool:
    """Return whether both specs have equivalent task templates."""
    return bool(
        _normalise_spec(current).get(TASK_TEMPLATE) == _normalise_spec(desired).get(TASK_TEMPLATE)
    )


def must_replace_tasks(current: Mapping[str, Any], desired: Mapping[str, Any]) -> bool:
    """Return whether the running tasks are replaced when the service gets the desired spec.

    That is so if the task template, the endpoint spec or a domain's task settings differ.
    """
    if needs_new_tasks(current.get("Labels") or {}, desired.get("Labels") or {}):
        return True
    before = _normalise_spec(current)
    after = _normalise_spec(desired)
    return any(before.get(key) != after.get(key) for key in (TASK_TEMPLATE, "EndpointSpec"))


def _normalise_spec(spec: Mapping[str, Any]) -> Json:
    """Strip a service spec of defaults and other fields that a comparison ignores.

    Those are the stack's image label, `ImageID`, and an autoscaled service's replica count. Update
    and rollback policies are filled with their defaults.
    """
    policies = {key: _normalise_policy(spec.get(key) or {}) for key in _POLICY_KEYS}
    labels = {
        key: text for key, text in (spec.get("Labels") or {}).items() if key != STACK_IMAGE_LABEL
    }
    normalised: Json = _drop_defaults("", {**spec, **policies, "Labels": labels})
    # The manager sets it.
    normalised.get(TASK_TEMPLATE, {}).get("ContainerSpec", {}).pop("ImageID", None)
    if AUTOSCALE_LABEL in labels:  # autoscaled: the file's replica count is ignored
        normalised.get("Mode", {}).get("Replicated", {}).pop("Replicas", None)
    return normalised


def _normalise_policy(policy: Mapping[str, Any]) -> Json:
    """Fill an update policy with defaults; of zero values only a parallelism of 0 is kept."""
    return DEFAULT_UPDATE_POLICY | {
        key: value for key, value in policy.items() if value or key == "Parallelism"
    }


def _drop_defaults(parent: str, value: Any) -> Any:
    """Drop empty and default values, and sort the lists whose order is not significant.

    Works recursively on a copy; `parent` is the value's field name. Also strips `CAP_` from
    capabilities, and the base directory from secret and config targets.
    """
    if isinstance(value, Mapping):
        fields = {key: _drop_defaults(key, value[key]) for key in sorted(value)}  # for `repr` below
        if parent in _TARGET_BASE_DIRS and (file := fields.get("File")):
            file["Name"] = file.get("Name", "").removeprefix(_TARGET_BASE_DIRS[parent])
        return {
            key: item
            for key, item in fields.items()
            if item not in (None, "", 0, False, [], {}) and item != DEFAULTS.get((parent, key))
        }
    if isinstance(value, list | tuple):
        items = [_drop_defaults(parent, item) for item in value]
        return items if parent in {"Args", "Command", "Test"} else sorted(items, key=repr)
    if isinstance(value, str) and parent in {"CapabilityAdd", "CapabilityDrop"}:
        return value.upper().removeprefix("CAP_")
    return value


def _compare(path: tuple[str, ...], before: Any, after: Any) -> Iterator[str]:
    """Yield a short description of each difference between two parts of service specs.

    Labels, sysctls, options and environment variables list their changed keys. Other dicts are
    compared recursively. Only the FIELDS_WITH_VALUES show `old -> new`; other fields show just
    their name.
    """
    if before == after:
        return
    name = path[-1] if path else ""
    if name in {"Labels", "Sysctls", "Options"} or (isinstance(before, list) and name == "Env"):
        old = _to_mapping(before)
        new = _to_mapping(after)
        changed = sorted(key for key in old.keys() | new.keys() if old.get(key) != new.get(key))
        yield f"{_format_field_name(path)} {', '.join(changed)}"
    elif isinstance(before, dict) and isinstance(after, dict):
        for key in sorted(before.keys() | after.keys()):
            yield from _compare((*path, key), before.get(key), after.get(key))
    elif isinstance(before, dict) or isinstance(after, dict):
        merged = {**(before or {}), **(after or {})}
        for key in sorted(merged):
            yield from _compare((*path, key), (before or {}).get(key), (after or {}).get(key))
    elif name in FIELDS_WITH_VALUES:
        yield f"{_format_field_name(path)} {before or 0} -> {after or 0}"
    else:
        yield _format_field_name(path)


def _to_mapping(value: Any) -> dict[str, str]:
    """Return a mapping as a dict, or map each KEY to its whole KEY=VALUE string; None is {}."""
    if isinstance(value, Mapping):
        return dict(value)
    return {text.partition("=")[0]: text for text in value or ()}


def _format_field_name(path: tuple[str, ...]) -> str:
    """Return a field's display name, such as `update order` for UpdateConfig.Order."""
    name = path[-1]
    text = DISPLAY_NAMES.get(name) or "".join(
        f" {letter.lower()}" if letter.isupper() and index else letter.lower()
        for index, letter in enumerate(name)
    )
    parent = path[-2] if len(path) > 1 else ""
    if parent in _POLICY_KEYS:
        return f"{parent.removesuffix('Config').lower()} {text}"
    if parent == "ContainerSpec" and name == "Labels":
        return "container labels"
    if parent in {"Limits", "Reservations", "RestartPolicy", "Healthcheck", "LogDriver"}:
        return f"{parent.removesuffix('Policy').removesuffix('Driver').lower()} {text}"
    return text
