"""Converts flag and daemon.json values to the types of `DaemonConfig`."""

import json
from collections.abc import Callable, Sequence
from ipaddress import ip_network
from typing import Any

from sampan.daemon.configuration.builder_config import parse_builder_config
from sampan.daemon.configuration.config import RuntimeChoice
from sampan.daemon.configuration.settings import SettingKind
from sampan.errors import InvalidArgument
from sampan.lib.go.gobool import BOOLEANS
from sampan.lib.units import parse_size_bytes
from sampan.runtime.runtimes import CONTAINERD_NAMES


def parse_flag_values(kind: SettingKind, values: Sequence[str]) -> Any:
    """Convert a flag's values; the last wins for scalars. Raises ValueError, InvalidArgument."""
    return (
        _LIST_PARSERS[kind](values) if kind in _LIST_PARSERS else _SCALAR_PARSERS[kind](values[-1])
    )


def parse_boolean(text: str) -> bool:
    """Parse a boolean case-insensitively. Raises ValueError for a text outside BOOLEANS."""
    if text.lower() not in BOOLEANS:
        raise ValueError(text)
    return BOOLEANS[text.lower()]


def _split_pairs(values: Sequence[str]) -> list[tuple[str, str]]:
    """Split each `name=value` at the first `=`; without one, the value is ""."""
    return [value.partition("=")[::2] for value in values]


def _parse_runtime(text: str) -> tuple[str, RuntimeChoice]:
    """Parse `NAME=PATH` to an OCI runtime's name and its program. Raises InvalidArgument."""
    name, equals, path = text.partition("=")
    if not (name and equals and path):
        raise InvalidArgument(f"invalid runtime argument: {text}")
    return name, RuntimeChoice(path)


def _parse_pool(text: str) -> tuple[str, int]:
    """Parse an address pool, `base=CIDR,size=N`, to its network and prefix length.

    Clears the network's host bits. Raises InvalidArgument for other keys or a non-numeric size.
    """
    parts = dict(part.partition("=")[::2] for part in text.split(","))
    if set(parts) != {"base", "size"} or not parts["size"].isdecimal():
        raise InvalidArgument(f"invalid default address pool: {text}")
    return _normalize_network(parts["base"]), int(parts["size"])


def _normalize_network(text: str) -> str:
    """Clear the host bits of a CIDR, as dockerd does; return an invalid one as it is."""
    try:
        return str(ip_network(text, strict=False))
    except ValueError:
        return text


def _parse_ulimit(text: str) -> tuple[int, int]:
    """Parse `soft[:hard]`; the hard limit defaults to the soft one. Raises ValueError."""
    soft, colon, hard = text.partition(":")
    return int(soft), int(hard if colon else soft)


def _parse_options(values: Sequence[str]) -> dict[str, dict[str, str]]:
    """Parse each `driver=option=value` into `{driver: {option: value}}`; missing parts are ""."""
    options: dict[str, dict[str, str]] = {}
    for driver, text in _split_pairs(values):
        name, _, value = text.partition("=")
        options.setdefault(driver, {})[name] = value
    return options


_SCALAR_PARSERS: dict[SettingKind, Callable[[str], Any]] = {
    SettingKind.ANY: str,
    SettingKind.TEXT: str,
    SettingKind.BOOLEAN: parse_boolean,
    SettingKind.INTEGER: int,
    SettingKind.SIZE: parse_size_bytes,
}
_LIST_PARSERS: dict[SettingKind, Callable[[Sequence[str]], Any]] = {
    SettingKind.LIST: tuple,
    SettingKind.MAP: lambda values: dict(_split_pairs(values)),
    SettingKind.SWITCHES: lambda values: {
        name: parse_boolean(text or "true") for name, text in _split_pairs(values)
    },
    SettingKind.RUNTIMES: lambda values: dict(map(_parse_runtime, values)),
    SettingKind.POOLS: lambda values: tuple(map(_parse_pool, values)),
    SettingKind.ULIMITS: lambda values: {
        name: _parse_ulimit(text) for name, text in _split_pairs(values)
    },
    SettingKind.OPTIONS: _parse_options,
}


class NonStringValue(TypeError):
    """A value in a string map is not a string. The message names only that item."""

    def __init__(self, name: str, item: Any) -> None:
        item_json = json.dumps(item)
        super().__init__(f"{name} must be text, not {item_json}")
        self.quoted = f'"{item_json}"' if isinstance(item, bool | int | float) else ""


def quote_scalars(value: Any) -> Any:
    """Return a JSON value with its numbers and booleans as strings, also in nested objects."""
    if isinstance(value, dict):
        return {name: quote_scalars(item) for name, item in value.items()}
    return json.dumps(value) if isinstance(value, bool | int | float) else value


def parse_json_value(kind: SettingKind, value: Any) -> Any:
    """Convert a daemon.json value. Raises TypeError, ValueError, KeyError or InvalidArgument."""
    return _JSON_PARSERS[kind](value)


def _require_type(expected: type) -> Callable[[Any], Any]:
    """Return a function that returns a value of this type unchanged, or raises TypeError."""

    def check(value: Any) -> Any:
        if not isinstance(value, expected) or (expected is int and isinstance(value, bool)):
            raise TypeError
        return value

    return check


_require_str = _require_type(str)
_require_bool = _require_type(bool)
_require_int = _require_type(int)
_require_object = _require_type(dict)
_require_array = _require_type(list)


def _read_size(value: Any) -> int:
    """Return bytes from an integer or a string such as "64m"."""
    return parse_size_bytes(value) if isinstance(value, str) else _require_int(value)


def _read_runtime(item: Any) -> RuntimeChoice:
    """Read an entry of `runtimes`: a program, or containerd's shim for runc with its program.

    A shim's program is `options.BinaryName`, by default "runc". Raises InvalidArgument for any
    other `runtimeType`.
    """
    shim = item.get("runtimeType")
    if shim and shim not in CONTAINERD_NAMES:
        raise InvalidArgument(f"runtimeType can't be {shim}: there is no containerd to run shims")
    path = (item.get("options") or {}).get("BinaryName", "runc") if shim else item["path"]
    return RuntimeChoice(_require_str(path), tuple(item.get("runtimeArgs") or ()))


def _read_ulimit(item: Any) -> tuple[int, int]:
    """Return the soft and the hard limit of a ulimit object, whose keys are case-insensitive."""
    limits = {name.lower(): value for name, value in _require_object(item).items()}
    return _require_int(limits["soft"]), _require_int(limits["hard"])


def _read_mirrors(entry: Any) -> tuple[str, ...]:
    """Return the mirrors of a registry's entry in daemon.json; raise KeyError for other keys."""
    if _require_object(entry).keys() != {"mirrors"}:
        raise KeyError
    return tuple(map(_require_str, _require_array(entry["mirrors"])))


_LIST_VALUED_KEYS = frozenset({"trusted-proxies"})  # an array, or a comma-separated string


def _read_string_map(value: Any) -> dict[str, str]:
    """Return a JSON object whose values must all be strings, or raise NonStringValue.

    An array under `trusted-proxies` is joined with commas.
    """
    strings = {}
    for name, item in _require_object(value).items():
        is_list = name in _LIST_VALUED_KEYS and isinstance(item, list)
        strings[name] = ",".join(map(_require_str, item)) if is_list else item
        if not isinstance(strings[name], str):
            raise NonStringValue(name, item)
    return strings


def _make_map_reader(read: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """Return a function that applies `read` to each value of a JSON object."""
    return lambda value: {name: read(item) for name, item in _require_object(value).items()}


_JSON_PARSERS: dict[SettingKind, Callable[[Any], Any]] = {
    SettingKind.ANY: lambda value: value,
    SettingKind.TEXT: _require_str,
    SettingKind.BOOLEAN: _require_bool,
    SettingKind.INTEGER: _require_int,
    SettingKind.SIZE: _read_size,
    SettingKind.LIST: lambda value: tuple(map(_require_str, _require_array(value))),
    SettingKind.MAP: _read_string_map,
    SettingKind.SWITCHES: _make_map_reader(_require_bool),
    SettingKind.RUNTIMES: _make_map_reader(_read_runtime),
    SettingKind.POOLS: lambda value: tuple(
        (_normalize_network(_require_str(item["base"])), _require_int(item["size"]))
        for item in _require_array(value)
    ),
    SettingKind.ULIMITS: _make_map_reader(_read_ulimit),
    SettingKind.OPTIONS: _make_map_reader(_read_string_map),
    SettingKind.BUILDER: parse_builder_config,
    SettingKind.REGISTRIES: _make_map_reader(_read_mirrors),
}
