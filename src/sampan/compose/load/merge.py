"""Merging one tree over another, by Compose's rules for each key.

Mappings merge key by key, lists append, scalars replace. Where a key has short and long syntax
(`environment`, `networks`, `build` ...), both sides are brought into one form first. After a merge
list entries that later ones redefine are dropped: ports by address, volumes by target,
variables by name.
"""

import copy
from collections.abc import Callable, Hashable
from typing import Any

from sampan.compose.load.errors import BadKey, KeyPath
from sampan.compose.load.rules import PathRules, format_scalar, list_children
from sampan.compose.model.volume_spec import BadVolume, parse_volume

Merger = Callable[[Any, Any, KeyPath], Any]


def merge(base: dict[str, Any], override: dict[str, Any], path: KeyPath = ()) -> dict[str, Any]:
    """Merge `override` into `base`, in place, and return `base`. Raises BadKey."""
    for key, value in override.items():
        key_path = (*path, key)
        base[key] = _merge_value(base[key], value, key_path) if key in base else value
    return base


def _merge_value(base: Any, override: Any, path: KeyPath) -> Any:
    """Merge two values by the rule for `path`, or else by their types.

    By default a null override keeps the base, mappings merge in place, lists append and scalars
    replace. Raises BadKey if a mapping or list is overridden by another type.
    """
    merger = _CUSTOM_MERGERS.find(path)
    if merger is not None:
        return merger(base, override, path)
    if override is None:
        return base
    if isinstance(base, dict) and isinstance(override, dict):
        return merge(base, override, path)
    if isinstance(base, list) and isinstance(override, list):
        return base + override
    if isinstance(base, dict | list):
        raise BadKey(path, f"cannot override {'.'.join(path)}", omit_path=True)
    return override


def _replace(base: Any, override: Any, path: KeyPath) -> Any:
    """Return the overriding value, as the merge rule that discards the base."""
    return override


def _to_sequence(value: Any) -> list[Any]:
    """Convert a value to a list; a mapping becomes sorted `key=value` strings.

    A null member becomes a bare key, and a list member repeats its key. A string becomes one item,
    and any other scalar [].
    """
    if isinstance(value, dict):
        sequence = []
        for key, item in value.items():
            if item is None:
                sequence.append(key)
            else:
                items = item if isinstance(item, list) else [item]
                sequence += [f"{key}={format_scalar(element)}" for element in items]
        return sorted(sequence)
    if isinstance(value, list):
        return value
    return [value] if isinstance(value, str) else []


def _merge_sequences(base: Any, override: Any, path: KeyPath) -> Any:
    """Convert both values with `_to_sequence` and concatenate them, keeping duplicates."""
    return _to_sequence(base) + _to_sequence(override)


def _merge_hosts(base: Any, override: Any, path: KeyPath) -> Any:
    """Concatenate two sets of extra hosts, skipping those that the base already has."""
    first = _to_sequence(base)
    return first + [host for host in _to_sequence(override) if host not in first]


def _to_mapping(value: Any, default: Any = None) -> dict[str, Any]:
    """Convert a list of names to a mapping with a copy of `default` for each."""
    if isinstance(value, dict):
        return value
    if isinstance(value, list):
        return {item: copy.copy(default) for item in value if isinstance(item, str)}
    return {}


def _merge_mappings(base: Any, override: Any, path: KeyPath) -> Any:
    """Merge two mappings; a list of names counts as a mapping from each name to None."""
    return merge(_to_mapping(base), _to_mapping(override), path)


def _merge_dependencies(base: Any, override: Any, path: KeyPath) -> Any:
    """Merge two `depends_on` values; listed names are `service_started` and required."""
    default = {"condition": "service_started", "required": True}
    return merge(_to_mapping(base, default), _to_mapping(override, default), path)


def _merge_build(base: Any, override: Any, path: KeyPath) -> Any:
    """Merge two `build` values; a string stands for its `context`."""

    def to_long_form(value: Any) -> Any:
        return {"context": value} if isinstance(value, str) else value or {}

    return merge(to_long_form(base), to_long_form(override), path)


def _merge_logging(base: Any, override: Any, path: KeyPath) -> Any:
    """Merge two `logging` sections, unless their drivers differ: then `override` wins.

    A null `override` leaves `base` unchanged.
    """
    if not isinstance(base, dict) or not isinstance(override, dict):
        return base if override is None else override
    drivers = (base.get("driver"), override.get("driver"))
    if None in drivers or drivers[0] == drivers[1]:
        return merge(base, override, path)
    return override


def _merge_ipam(base: Any, override: Any, path: KeyPath) -> Any:
    """Merge two lists of address pools by their subnets.

    Raises BadKey for other types. The result has only the subnets of `override`.
    """
    if not isinstance(base, list) or not isinstance(override, list):
        raise BadKey(path, "unexpected type, expected a list")
    pools: list[dict[str, Any]] = []

    def find_index(pool: dict[str, Any]) -> int | None:
        subnet = pool.get("subnet")
        return next(
            (
                position
                for position, existing in enumerate(pools)
                if existing.get("subnet") == subnet
            ),
            None,
        )

    for base_pool in map(_to_mapping, base):
        for override_pool in map(_to_mapping, override):
            if (
                override_pool.get("subnet") != base_pool.get("subnet")
                and find_index(override_pool) is None
            ):
                pools.append(override_pool)
                continue
            merged = merge(base_pool, override_pool, path)
            index = find_index(merged)
            if index is None:
                pools.append(merged)
            else:
                pools[index] = merged
    return pools


_SEQUENCE_KEYS = (  # service keys: lists, or mappings that stand for lists of `key=value`
    *("annotations", "build.args", "build.additional_contexts", "build.labels", "deploy.labels"),
    *("dns", "dns_opt", "dns_search", "environment", "labels", "sysctls", "tmpfs"),
)
_REPLACED_KEYS = ("command", "entrypoint", "healthcheck.test", "triggers.schedule", "ulimits.*")
_CUSTOM_MERGERS: PathRules[Merger] = PathRules(
    {f"services.*.{key}": _merge_sequences for key in _SEQUENCE_KEYS}
    | {f"services.*.{key}": _replace for key in _REPLACED_KEYS}
    | {
        "networks.*.ipam.config": _merge_ipam,
        "networks.*.labels": _merge_sequences,
        "volumes.*.labels": _merge_sequences,
        "services.*.build": _merge_build,
        "services.*.build.extra_hosts": _merge_hosts,
        "services.*.depends_on": _merge_dependencies,
        "services.*.env_file": _merge_sequences,
        "services.*.label_file": _merge_sequences,
        "services.*.extra_hosts": _merge_hosts,
        "services.*.volumes.*.volume.labels": _merge_sequences,
        "services.*.logging": _merge_logging,
        "services.*.models": _merge_mappings,
        "services.*.networks": _merge_mappings,
    }
)


def drop_redefined(tree: Any, path: KeyPath = ()) -> Any:
    """Deduplicate lists in place, and return the tree.

    Raises BadKey for a malformed entry. The last definition takes the position of the first. Only
    lists with an identity rule change.
    """
    identify, has_nested_rules = _IDENTITY_RULES.lookup(path)
    if isinstance(tree, dict):
        for key, _, child in list_children(tree) if has_nested_rules else ():
            tree[key] = drop_redefined(child, (*path, key))
        return tree
    identify = identify if isinstance(tree, list) else None
    if identify is None:
        return tree
    by_key: dict[Hashable, Any] = {}
    for number, entry in enumerate(tree):
        by_key[identify(entry, (*path, str(number)))] = entry
    return list(by_key.values())


def _identify_by_name(entry: Any, path: KeyPath) -> Hashable:
    """Return the name in a `name=value` entry, as its key for finding duplicates."""
    if not isinstance(entry, str):
        raise BadKey(path, f"unexpected type {type(entry).__name__}")
    return entry.partition("=")[0]


def _identify_by_target(entry: Any, path: KeyPath) -> Hashable:
    """Return a volume mount's target, as its key for finding duplicates."""
    if isinstance(entry, dict):
        return _get_target(entry, path, "volume")
    try:
        return str(parse_volume(entry)["target"]) if isinstance(entry, str) else ""
    except BadVolume as error:
        raise BadKey(path, error.message, omit_path=True) from error


def _identify_by_device(entry: Any, path: KeyPath) -> Hashable:
    """Return a device's path in the container, as its key for finding duplicates."""
    if isinstance(entry, dict):
        return _get_target(entry, path, "device")
    parts = entry.split(":") if isinstance(entry, str) else [""]
    return str(parts[0] if len(parts) == 1 else parts[1])


def _get_target(entry: dict[str, Any], path: KeyPath, kind: str) -> str:
    """Return the entry's `target`. Raises BadKey, which names the `kind`, if it has none."""
    if not isinstance(entry.get("target"), str):
        raise BadKey(
            path, f"service {kind} {'.'.join(path)} is missing a mount target", omit_path=True
        )
    return str(entry["target"])


def _identify_by_text(entry: Any, path: KeyPath) -> Hashable:
    """Return an `expose` entry as text, as its key for finding duplicates."""
    if not isinstance(entry, str | int):
        raise BadKey(path, f"unsupported expose value {format_scalar(entry)}")
    return str(entry)


def _identify_by_port(entry: Any, path: KeyPath) -> Hashable:
    """Return a port's address, numbers and protocol, as its key for finding duplicates."""
    if not isinstance(entry, dict):
        return format_scalar(entry)
    if "target" not in entry:
        raise BadKey(
            path, f"service ports {'.'.join(path)} is missing a target port", omit_path=True
        )
    return (
        entry.get("host_ip", "0.0.0.0"),
        entry.get("published"),
        entry["target"],
        entry.get("protocol", "tcp"),
    )


def _make_mount_identifier(directory: str) -> Callable[[Any, KeyPath], Hashable]:
    """Return a function that gives a secret's or config's target, by default in `directory`."""

    def identify(entry: Any, path: KeyPath) -> Hashable:
        if isinstance(entry, str):
            return f"{directory}/{entry}"
        if not isinstance(entry, dict):
            raise BadKey(path, f"unsupported value {format_scalar(entry)}")
        return str(entry.get("target", f"{directory}/{entry.get('source')}"))

    return identify


def _identify_by_path(entry: Any, path: KeyPath) -> Hashable:
    """Return an `env_file` entry's path, as its key for finding duplicates."""
    if isinstance(entry, dict):
        if "path" not in entry:
            raise BadKey(
                path, f"environment path attribute {'.'.join(path)} is missing", omit_path=True
            )
        return str(entry["path"])
    return entry if isinstance(entry, str) else ""


_KEYS_UNIQUE_BY_NAME = (
    *_SEQUENCE_KEYS,
    *("build.platform", "build.tags", "cap_add", "cap_drop", "links", "profiles"),
    *("networks.*.aliases", "networks.*.link_local_ips"),
)
_IDENTITY_RULES: PathRules[Callable[[Any, KeyPath], Hashable]] = PathRules(
    {"networks.*.labels": _identify_by_name, "networks.*.ipam.options": _identify_by_name}
    | {f"services.*.{key}": _identify_by_name for key in _KEYS_UNIQUE_BY_NAME}
    | {
        "services.*.devices": _identify_by_device,
        "services.*.configs": _make_mount_identifier(""),
        "services.*.env_file": _identify_by_path,
        "services.*.expose": _identify_by_text,
        "services.*.ports": _identify_by_port,
        "services.*.secrets": _make_mount_identifier("/run/secrets"),
        "services.*.volumes": _identify_by_target,
    }
)
