"""The `builder` object of daemon.json.

    {"builder": {"max-parallelism": 4,
                 "gc": {"enabled": true, "defaultKeepStorage": "10GB",
                        "policy": [{"keepStorage": "10GB", "filter": ["unused-for=2200h"]},
                                   {"keepStorage": "50GB", "all": true}]},
                 "entitlements": {"security-insecure": true}}}

dockerd's newer `defaultReservedSpace` and `defaultMaxUsedSpace` set the same limit as
`defaultKeepStorage`; `defaultMaxUsedSpace` takes precedence, then `defaultReservedSpace`. By
default, two build steps per CPU run at once, and the cache may use a tenth of the disk, up to 20
GB. `policy` rules replace the limit and apply in order. `entitlements` lists what clients may grant
to builds (builder/entitlements.py). Keys are case-insensitive, as in dockerd.
"""

from collections.abc import Mapping
from typing import Any

from msgspec import Struct

from sampan.builder.entitlements import DEFAULT_ALLOWED, DEVICE, INSECURE, NETWORK_HOST
from sampan.engine.builds.prune_options import CachePruneOptions
from sampan.lib.go.goduration import parse_duration_ns
from sampan.lib.units import parse_size_bytes
from sampan.wire.filters import Filters

_CACHE_LIMIT_KEYS = ("defaultkeepstorage", "defaultreservedspace", "defaultmaxusedspace")
_ENTITLEMENTS = {
    "network-host": NETWORK_HOST,
    "security-insecure": INSECURE,
    "device": DEVICE,
}
_RULE_SIZE_FIELDS = {
    "keepstorage": "reserved_bytes",
    "reservedspace": "reserved_bytes",
    "maxusedspace": "max_used_bytes",
    "minfreespace": "min_free_bytes",
}


class BuilderConfig(Struct, frozen=True):
    """Builder settings. 0, None and () select the defaults."""

    max_parallelism: int = 0
    # Whether garbage collection of the build cache is enabled.
    gc_enabled: bool = True
    # The size limit of the build cache.
    max_cache_bytes: int | None = None
    policy: tuple[CachePruneOptions, ...] = ()
    entitlements: frozenset[str] = DEFAULT_ALLOWED


def parse_builder_config(value: Any) -> BuilderConfig:
    """Parse the `builder` object. Raises TypeError, ValueError or KeyError for a wrong value."""
    settings = _parse_object(value, {"gc", "max-parallelism", "entitlements"})
    limit = settings.get("max-parallelism", 0)
    if isinstance(limit, bool) or not isinstance(limit, int) or limit < 0:
        raise TypeError
    gc_settings = _parse_object(settings.get("gc", {}), {"enabled", "policy", *_CACHE_LIMIT_KEYS})
    is_gc_enabled = _parse_bool(gc_settings.get("enabled", True))
    sizes = [_parse_size(gc_settings[name]) for name in _CACHE_LIMIT_KEYS if name in gc_settings]
    policy = gc_settings.get("policy", [])
    if not isinstance(policy, list):
        raise TypeError
    return BuilderConfig(
        limit,
        is_gc_enabled,
        sizes[-1] if sizes else None,
        tuple(map(_parse_rule, policy)),
        _parse_entitlements(settings.get("entitlements", {})),
    )


def _parse_entitlements(value: Any) -> frozenset[str]:
    """Return the grantable entitlements; those that aren't named keep their defaults."""
    entitlements = set(DEFAULT_ALLOWED)
    for name, allowed in _parse_object(value, set(_ENTITLEMENTS)).items():
        if _parse_bool(allowed):
            entitlements.add(_ENTITLEMENTS[name])
        else:
            entitlements.discard(_ENTITLEMENTS[name])
    return frozenset(entitlements)


def _parse_rule(value: Any) -> CachePruneOptions:
    """Parse one rule of the build cache's garbage collection policy in daemon.json.

    The first `unused-for` filter becomes the minimum age.
    """
    rule = _parse_object(value, {"all", "filter", *_RULE_SIZE_FIELDS})
    sizes = {
        field: _parse_size(rule[name]) for name, field in _RULE_SIZE_FIELDS.items() if name in rule
    }
    filters = _parse_filters(rule.get("filter", []))
    ages = filters.pop("unused-for", ())
    return CachePruneOptions(
        everything=_parse_bool(rule.get("all", False)),
        filters=Filters(filters),
        unused_for_ns=parse_duration_ns(ages[0]) if ages else 0,
        **sizes,
    )


def _parse_filters(value: Any) -> dict[str, tuple[str, ...]]:
    """Parse `["name=value"]`, or the older `{"name": {"value": true}}`, into values by name.

    List entries are stripped and their names lowercased. Raises ValueError for one without "=".
    """
    filters: dict[str, tuple[str, ...]] = {}
    if isinstance(value, dict):
        return {name: tuple(values) for name, values in value.items()}
    for text in value:
        name, separator, filter_value = text.partition("=")
        if not separator:
            raise ValueError(text)
        name = name.strip().lower()
        filters[name] = (*filters.get(name, ()), filter_value.strip())
    return filters


def _parse_bool(value: Any) -> bool:
    """Return a boolean unchanged; raise TypeError for any other value."""
    if not isinstance(value, bool):
        raise TypeError
    return value


def _parse_size(value: Any) -> int:
    """Parse a string with a unit, or a number of bytes."""
    return parse_size_bytes(str(value))


def _parse_object(value: Any, keys: set[str]) -> Mapping[str, Any]:
    """Return a JSON object with its keys in lower case.

    Raises TypeError if the value is no object, and KeyError for keys outside `keys`.
    """
    if not isinstance(value, dict):
        raise TypeError
    members = {name.lower(): item for name, item in value.items()}
    if unknown := set(members) - keys:
        raise KeyError(*sorted(unknown))
    return members
