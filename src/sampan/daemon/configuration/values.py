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


def read_text(kind: SettingKind, words: Sequence[str]) -> Any:
    """Convert a flag's values; the last wins for scalars. Raises ValueError, InvalidArgument."""
    return _FROM_WORDS[kind](words) if kind in _FROM_WORDS else _FROM_WORD[kind](words[-1])


def read_boolean(text: str) -> bool:
    if text.lower() not in BOOLEANS:
        raise ValueError(text)
    return BOOLEANS[text.lower()]


def _split_pairs(words: Sequence[str]) -> list[tuple[str, str]]:
    """Split each `name=value`."""
    return [word.partition("=")[::2] for word in words]


def _parse_runtime(text: str) -> tuple[str, RuntimeChoice]:
    """Parse `NAME=PATH` to an OCI runtime's name and its program."""
    name, equals, path = text.partition("=")
    if not (name and equals and path):
        raise InvalidArgument(f"invalid runtime argument: {text}")
    return name, RuntimeChoice(path)


def _parse_pool(text: str) -> tuple[str, int]:
    """Parse an address pool, `base=CIDR,size=N`, to its network and prefix length."""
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
    """Parse `soft[:hard]`."""
    soft, colon, hard = text.partition(":")
    return int(soft), int(hard if colon else soft)


def _parse_options(words: Sequence[str]) -> dict[str, dict[str, str]]:
    """Parse each `driver=option=value`."""
    options: dict[str, dict[str, str]] = {}
    for driver, text in _split_pairs(words):
        name, _, value = text.partition("=")
        options.setdefault(driver, {})[name] = value
    return options


_FROM_WORD: dict[SettingKind, Callable[[str], Any]] = {
    SettingKind.ANY: str,
    SettingKind.TEXT: str,
    SettingKind.BOOLEAN: read_boolean,
    SettingKind.INTEGER: int,
    SettingKind.SIZE: parse_size_bytes,
}
_FROM_WORDS: dict[SettingKind, Callable[[Sequence[str]], Any]] = {
    SettingKind.LIST: tuple,
    SettingKind.MAP: lambda words: dict(_split_pairs(words)),
    SettingKind.SWITCHES: lambda words: {
        name: read_boolean(text or "true") for name, text in _split_pairs(words)
    },
    SettingKind.RUNTIMES: lambda words: dict(map(_parse_runtime, words)),
    SettingKind.POOLS: lambda words: tuple(map(_parse_pool, words)),
    SettingKind.ULIMITS: lambda words: {
        name: _parse_ulimit(text) for name, text in _split_pairs(words)
    },
    SettingKind.OPTIONS: _parse_options,
}


class NotTextual(TypeError):
    """A value in a string map is not a string. The message names only that item."""

    def __init__(self, name: str, item: Any) -> None:
        shown = json.dumps(item)
        super().__init__(f"{name} must be text, not {shown}")
        self.quoted = f'"{shown}"' if isinstance(item, bool | int | float) else ""


def quote_scalars(value: Any) -> Any:
    """Return a JSON value with its numbers and booleans as strings, also in nested objects."""
    if isinstance(value, dict):
        return {name: quote_scalars(item) for name, item in value.items()}
    return json.dumps(value) if isinstance(value, bool | int | float) else value


def read_json(kind: SettingKind, value: Any) -> Any:
    """Convert a daemon.json value. Raises TypeError, ValueError, KeyError or InvalidArgument."""
    return _FROM_JSON[kind](value)


def _require_type(wanted: type) -> Callable[[Any], Any]:
    """Return a function that returns a value of this type unchanged, or raises TypeError."""

    def check(value: Any) -> Any:
        if not isinstance(value, wanted) or (wanted is int and isinstance(value, bool)):
            raise TypeError
        return value

    return check


_text = _require_type(str)
_switch = _require_type(bool)
_number = _require_type(int)
_object = _require_type(dict)
_array = _require_type(list)


def _read_size(value: Any) -> int:
    return parse_size_bytes(value) if isinstance(value, str) else _number(value)


def _read_runtime(item: Any) -> RuntimeChoice:
    """Read an entry of `runtimes`: a program, or containerd's shim for runc with its program."""
    shim = item.get("runtimeType")
    if shim and shim not in CONTAINERD_NAMES:
        raise InvalidArgument(f"runtimeType can't be {shim}: there is no containerd to run shims")
    path = (item.get("options") or {}).get("BinaryName", "runc") if shim else item["path"]
    return RuntimeChoice(_text(path), tuple(item.get("runtimeArgs") or ()))


def _read_ulimit(item: Any) -> tuple[int, int]:
    """Return the soft and the hard limit of a ulimit object in daemon.json."""
    known = {name.lower(): value for name, value in _object(item).items()}
    return _number(known["soft"]), _number(known["hard"])


def _read_mirrors(entry: Any) -> tuple[str, ...]:
    """Return the mirrors of a registry's entry in daemon.json; raise KeyError for other keys."""
    if _object(entry).keys() != {"mirrors"}:
        raise KeyError
    return tuple(map(_text, _array(entry["mirrors"])))


_LISTS_IN_MAPS = frozenset({"trusted-proxies"})  # an array, or a comma-separated string


def _read_texts(value: Any) -> dict[str, str]:
    """Return a JSON object whose values must all be strings, or raise NotTextual."""
    texts = {}
    for name, item in _object(value).items():
        is_list = name in _LISTS_IN_MAPS and isinstance(item, list)
        texts[name] = ",".join(map(_text, item)) if is_list else item
        if not isinstance(texts[name], str):
            raise NotTextual(name, item)
    return texts


def _make_map_reader(read: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """Return a function that applies `read` to each value of a JSON object."""
    return lambda value: {name: read(item) for name, item in _object(value).items()}


_FROM_JSON: dict[SettingKind, Callable[[Any], Any]] = {
    SettingKind.ANY: lambda value: value,
    SettingKind.TEXT: _text,
    SettingKind.BOOLEAN: _switch,
    SettingKind.INTEGER: _number,
    SettingKind.SIZE: _read_size,
    SettingKind.LIST: lambda value: tuple(map(_text, _array(value))),
    SettingKind.MAP: _read_texts,
    SettingKind.SWITCHES: _make_map_reader(_switch),
    SettingKind.RUNTIMES: _make_map_reader(_read_runtime),
    SettingKind.POOLS: lambda value: tuple(
        (_normalize_network(_text(item["base"])), _number(item["size"])) for item in _array(value)
    ),
    SettingKind.ULIMITS: _make_map_reader(_read_ulimit),
    SettingKind.OPTIONS: _make_map_reader(_read_texts),
    SettingKind.BUILDER: parse_builder_config,
    SettingKind.REGISTRIES: _make_map_reader(_read_mirrors),
}
