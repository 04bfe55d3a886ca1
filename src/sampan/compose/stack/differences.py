"""Compare a swarm service's current spec with the one that its stack file defines. Pure.

Both specs are normalized first: an omitted field and one that is set to its default are equal,
whichever client wrote them.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from sampan.compose.model.attributes import Json
from sampan.lib.units import NANOS

POLICY: Json = {
    "Parallelism": 1,
    "FailureAction": "pause",
    "Monitor": 5 * NANOS,
    "Order": "stop-first",
}
_POLICIES = ("UpdateConfig", "RollbackConfig")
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
WORDS = {
    "Args": "command",
    "Command": "entrypoint",
    "Dir": "working directory",
    "Env": "environment",
    "NanoCPUs": "cpus",
    "MemoryBytes": "memory",
}
VALUES_SHOWN = frozenset({"Image", "Replicas", "MaxConcurrent", "TotalCompletions", "Parallelism"})
SCALES = "org.sampan.scale.cpu"
STACK_IMAGE = "com.docker.stack.image"  # changes with the image
TASK = "TaskTemplate"
_FOLDERS = {"Secrets": "/run/secrets/", "Configs": "/"}  # base directories of relative targets


def list_differences(held: Mapping[str, Any], wanted: Mapping[str, Any]) -> list[str]:
    """Describe each difference between two specs; values that may be secret aren't shown."""
    return list(dict.fromkeys(_compare((), _normalise_spec(held), _normalise_spec(wanted))))


def has_same_tasks(held: Mapping[str, Any], wanted: Mapping[str, Any]) -> bool:
    """Return whether both specs have equivalent task templates."""
    return bool(_normalise_spec(held).get(TASK) == _normalise_spec(wanted).get(TASK))


def must_replace_tasks(held: Mapping[str, Any], wanted: Mapping[str, Any]) -> bool:
    """Return whether the running tasks are replaced when the service gets the desired spec."""
    before = _normalise_spec(held)
    after = _normalise_spec(wanted)
    return any(before.get(part) != after.get(part) for part in (TASK, "EndpointSpec"))


def _normalise_spec(spec: Mapping[str, Any]) -> Json:
    """Strip a service spec of defaults and other fields that a comparison ignores."""
    policies = {key: _normalise_policy(spec.get(key) or {}) for key in _POLICIES}
    labels = {key: text for key, text in (spec.get("Labels") or {}).items() if key != STACK_IMAGE}
    normalised: Json = _drop_defaults("", {**spec, **policies, "Labels": labels})
    normalised.get(TASK, {}).get("ContainerSpec", {}).pop("ImageID", None)  # the manager sets it
    if SCALES in labels:  # autoscaled: the file's replica count is ignored
        normalised.get("Mode", {}).get("Replicated", {}).pop("Replicas", None)
    return normalised


def _normalise_policy(policy: Mapping[str, Any]) -> Json:
    """Fill an update policy with defaults; of zero values only a parallelism of 0 is kept."""
    return POLICY | {key: part for key, part in policy.items() if part or key == "Parallelism"}


def _drop_defaults(inside: str, value: Any) -> Any:
    """Drop empty and default values, and sort the lists whose order is not significant."""
    if isinstance(value, Mapping):
        parts = {key: _drop_defaults(key, value[key]) for key in sorted(value)}  # for `repr` below
        if inside in _FOLDERS and (file := parts.get("File")):
            file["Name"] = file.get("Name", "").removeprefix(_FOLDERS[inside])
        return {
            key: part
            for key, part in parts.items()
            if part not in (None, "", 0, False, [], {}) and part != DEFAULTS.get((inside, key))
        }
    if isinstance(value, list | tuple):
        parts_of_list = [_drop_defaults(inside, part) for part in value]
        return (
            parts_of_list
            if inside in {"Args", "Command", "Test"}
            else sorted(parts_of_list, key=repr)
        )
    if isinstance(value, str) and inside in {"CapabilityAdd", "CapabilityDrop"}:
        return value.upper().removeprefix("CAP_")
    return value


def _compare(path: tuple[str, ...], before: Any, after: Any) -> Iterator[str]:
    """Yield a short description of each difference between two parts of service specs."""
    if before == after:
        return
    name = path[-1] if path else ""
    if name in {"Labels", "Sysctls", "Options"} or (isinstance(before, list) and name == "Env"):
        old = _to_mapping(before)
        new = _to_mapping(after)
        changed = sorted(key for key in old.keys() | new.keys() if old.get(key) != new.get(key))
        yield f"{_name_member(path)} {', '.join(changed)}"
    elif isinstance(before, dict) and isinstance(after, dict):
        for key in sorted(before.keys() | after.keys()):
            yield from _compare((*path, key), before.get(key), after.get(key))
    elif isinstance(before, dict) or isinstance(after, dict):
        whole = {**(before or {}), **(after or {})}
        for key in sorted(whole):
            yield from _compare((*path, key), (before or {}).get(key), (after or {}).get(key))
    elif name in VALUES_SHOWN:
        yield f"{_name_member(path)} {before or 0} -> {after or 0}"
    else:
        yield _name_member(path)


def _to_mapping(value: Any) -> dict[str, str]:
    """Return a mapping, or a list of KEY=VALUE strings, as a dict by key."""
    if isinstance(value, Mapping):
        return dict(value)
    return {text.partition("=")[0]: text for text in value or ()}


def _name_member(path: tuple[str, ...]) -> str:
    """Return a field's display name, such as `update order` for UpdateConfig.Order."""
    name = path[-1]
    text = WORDS.get(name) or "".join(
        f" {letter.lower()}" if letter.isupper() and place else letter.lower()
        for place, letter in enumerate(name)
    )
    inside = path[-2] if len(path) > 1 else ""
    if inside in _POLICIES:
        return f"{inside.removesuffix('Config').lower()} {text}"
    if inside == "ContainerSpec" and name == "Labels":
        return "container labels"
    if inside in {"Limits", "Reservations", "RestartPolicy", "Healthcheck", "LogDriver"}:
        return f"{inside.removesuffix('Policy').removesuffix('Driver').lower()} {text}"
    return text
