"""Decodes a canonical tree into the records of `model`.

Field types determine how a value is decoded: sizes, durations and octal modes by their classes,
numbers and booleans from interpolated strings, and mappings from `KEY=VALUE` lists. `_SPECIAL`
holds key-specific decoders (shell-style commands, health tests, hosts). Schema validation has
already rejected unknown keys.
"""

import types
from collections.abc import Callable, Mapping
from functools import cache
from typing import Any, Union, get_args, get_origin, get_type_hints

from sampan.compose.load.failures import BadKey, Path
from sampan.compose.load.interpolate import to_bool
from sampan.compose.load.rules import format_scalar
from sampan.compose.load.shellwords import split
from sampan.compose.model.attributes import (
    BuildSection,
    Healthcheck,
    LifecycleHook,
    ModelRecord,
    RequestedDevices,
    ServiceProvider,
    ServiceUlimit,
    SshKey,
    StartHook,
)
from sampan.compose.model.model import ComposeService
from sampan.compose.model.scalars import Bytes, Duration, FileMode, Float32
from sampan.errors import InvalidArgument

_Reader = Callable[[Any, Path], Any]


def decode(kind: type[ModelRecord], value: Mapping[str, Any], path: Path, **more: Any) -> Any:
    """Decode a mapping as a `kind` record; `x-` keys become its extensions. Raises BadKey."""
    values: dict[str, Any] = dict(more)
    extensions = {}
    hints = _get_field_types(kind)  # type: ignore[arg-type]  # mypy: the instances' __hash__
    for key, item in value.items():
        if key.startswith("x-"):
            extensions[key] = item
            continue
        if key not in hints:
            if not (kind is ComposeService and key == "extends"):
                raise BadKey((*path, key), "is not recognized", joint=" ")
            continue
        special = _SPECIAL.get((kind, key))
        here = (*path, key)
        try:
            read = special(item, here) if special else _read(hints[key], item, here)
        except BadKey:
            raise
        except (InvalidArgument, ValueError, TypeError) as error:
            raise BadKey(here, str(error)) from error
        if read is not None:
            values[key] = read
    if extensions:
        values["extensions"] = extensions
    return kind(**values)


@cache
def _get_field_types(kind: type[ModelRecord]) -> dict[str, Any]:
    hints = get_type_hints(kind)
    return {name: hints[name] for name in kind.__fields__}


def _read(kind: Any, value: Any, path: Path) -> Any:
    """Convert a value to the field type `kind`."""
    if kind is str or kind is int:  # fast path: a port range has thousands of these
        return None if value is None else _read_scalar(kind, value)
    origin = get_origin(kind)
    if origin in {Union, types.UnionType}:
        wanted = next(
            member_type for member_type in get_args(kind) if member_type is not type(None)
        )
        return None if value is None else _read(wanted, value, path)
    if value is None:
        return None
    if origin is tuple:
        items = value if isinstance(value, list) else [value]
        inner = get_args(kind)[0]
        return tuple(_read_item(inner, item, (*path, str(i))) for i, item in enumerate(items))
    if origin is not None:
        return _read_mapping(get_args(kind)[1], value, path)
    if isinstance(kind, type) and issubclass(kind, ModelRecord):
        if kind is ServiceUlimit and not isinstance(value, dict):
            return ServiceUlimit(single=_read_number(value))
        if not isinstance(value, dict):
            raise TypeError(f"expected a mapping, got {format_scalar(value)}")
        if kind is StartHook:
            own = {key: value[key] for key in value if key in kind.__fields__ or key[:2] == "x-"}
            return decode(kind, own, path, written=value)
        return decode(kind, value, path)
    return _read_scalar(kind, value)


def _read_item(kind: Any, value: Any, path: Path) -> Any:
    """Decode one item of a collection as `kind`; null becomes ""."""
    if kind is str and isinstance(value, int | float):
        return format_scalar(value)
    read = _read(kind, value, path)
    return "" if read is None else read


def _read_mapping(kind: Any, value: Any, path: Path) -> dict[str, Any]:
    """Read a mapping, or a list of KEY=VALUE, whose values have the type `kind`."""
    optional = get_origin(kind) in {Union, types.UnionType}
    texts = kind is str or (optional and str in get_args(kind))
    if isinstance(value, list) and texts:
        return dict(_read_pair(entry, path, optional=optional) for entry in value)
    if not isinstance(value, dict):
        raise TypeError(f"expected a mapping, got {format_scalar(value)}")
    if texts:
        empty = None if optional else ""
        return {key: empty if item is None else format_scalar(item) for key, item in value.items()}
    mapping = {}
    for key, item in value.items():
        read = _read(kind, item, (*path, key))
        if read is not None or optional:
            mapping[key] = read
    return mapping


def _read_pair(entry: Any, path: Path, *, optional: bool) -> tuple[str, str | None]:
    """Split `NAME=value`; a bare name gets None if `optional`, else ""."""
    name, sign, value = format_scalar(entry).partition("=")
    if optional and name[-1:].isspace():
        raise BadKey(
            path, f"environment variable {name} is declared with a trailing space", whole=True
        )
    return name, value if sign else (None if optional else "")


def _read_scalar(kind: Any, value: Any) -> Any:
    if kind is Any:
        return value
    if kind in {Bytes, Duration, FileMode, Float32}:
        return kind.read(value)
    if kind is str:
        if isinstance(value, bool | float):
            raise TypeError(f"expected text, got {format_scalar(value)}")
        return str(value)
    if kind is bool:
        if isinstance(value, str):
            return to_bool(value)
        if not isinstance(value, bool):
            raise TypeError(f"expected true or false, got {format_scalar(value)}")
        return value
    return _read_number(value)


def _read_number(value: Any) -> int:
    """Convert a value to an int. Raises TypeError for booleans and fractions."""
    if isinstance(value, bool) or (isinstance(value, float) and not value.is_integer()):
        raise TypeError(f"expected a whole number, got {format_scalar(value)}")
    return int(value)


def _read_command(value: Any, path: Path) -> tuple[str, ...] | None:
    if isinstance(value, list):
        return tuple(format_scalar(word) for word in value)
    return None if value is None else split(value)


def _read_health_test(value: Any, path: Path) -> tuple[str, ...]:
    return tuple(value) if isinstance(value, list) else ("CMD-SHELL", value)


def _read_hosts(value: Any, path: Path) -> dict[str, tuple[str, ...]]:
    """Decode `extra_hosts`, a list or a mapping, to addresses by host name."""
    hosts: dict[str, tuple[str, ...]] = {}
    if isinstance(value, dict):
        for name, item in value.items():
            items = item if isinstance(item, list) else ["" if item is None else item]
            hosts[name] = tuple(format_scalar(address) for address in items)
    else:
        for entry in value or ():
            name, sign, rest = entry.partition("=" if "=" in entry else ":")
            if not sign:
                problem = f"invalid additional host, missing IP: {entry}"
                raise BadKey(path, problem, whole=True)
            hosts[name] = (*hosts.get(name, ()), *rest.split(","))
    for name in hosts:
        if not name or ":" in name or "=" in name:
            raise BadKey(path, f"bad host name '{name}'", whole=True)
    return {name: tuple(map(_strip_brackets, items)) for name, items in hosts.items()}


def _strip_brackets(address: str) -> str:
    inside = len(address) > 2 and address.startswith("[") and address.endswith("]")
    return address[1:-1] if inside else address


def _read_ssh(value: Any, path: Path) -> tuple[SshKey, ...]:
    """Decode a build's `ssh` mapping to keys with id and path."""
    return tuple(
        SshKey(id=name, path="" if place is None else format_scalar(place))
        for name, place in value.items()
    )


def _read_device_count(value: Any, path: Path) -> int:
    """Decode a device count; "all" gives -1."""
    if isinstance(value, str):
        if value.lower() == "all":
            return -1
        if not value.lstrip("-").isdecimal():
            problem = f"invalid value \"{value}\", the only value allowed is 'all' or a number"
            raise BadKey(path, problem)
    return _read_number(value)


def _read_umask(value: Any, path: Path) -> int | None:
    """Decode a umask; text is octal if it begins with `0` or `0o`, like a number in YAML."""
    if value is None:
        return None
    mask = int(value, 8 if value.startswith("0") else 10) if isinstance(value, str) else int(value)
    if not 0 <= mask <= 0o777:
        raise BadKey(path, f"invalid umask {value}: the maximum is 0777")
    return mask


def _read_repeatable(value: Any, path: Path) -> dict[str, tuple[str, ...]]:
    """Decode a mapping whose values are scalars or lists to tuples of strings."""
    return {
        name: tuple(map(format_scalar, item)) if isinstance(item, list) else (format_scalar(item),)
        for name, item in value.items()
    }


_SPECIAL: dict[tuple[type[ModelRecord], str], _Reader] = {
    (ComposeService, "command"): _read_command,
    (ComposeService, "entrypoint"): _read_command,
    (ComposeService, "umask"): _read_umask,
    (LifecycleHook, "command"): _read_command,
    (StartHook, "command"): _read_command,
    (Healthcheck, "test"): _read_health_test,
    (ComposeService, "extra_hosts"): _read_hosts,
    (BuildSection, "extra_hosts"): _read_hosts,
    (BuildSection, "ssh"): _read_ssh,
    (RequestedDevices, "count"): _read_device_count,
    (ServiceProvider, "options"): _read_repeatable,
}
