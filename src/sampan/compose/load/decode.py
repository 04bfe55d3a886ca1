"""Decodes a canonical tree into the records of `model`.

Field types determine how a value is decoded: sizes, durations and octal modes by their classes,
numbers and booleans from interpolated strings, and mappings from `KEY=VALUE` lists.
`_CUSTOM_DECODERS` holds key-specific decoders (shell-style commands, health tests, hosts). Schema
validation has already rejected unknown keys.
"""

import types
from collections.abc import Callable, Mapping
from functools import cache
from typing import Any, Union, get_args, get_origin, get_type_hints

from sampan.compose.load.errors import BadKey, KeyPath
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

_Decoder = Callable[[Any, KeyPath], Any]


def decode(
    kind: type[ModelRecord], value: Mapping[str, Any], path: KeyPath, **extra_fields: Any
) -> Any:
    """Decode a mapping as a `kind` record; `x-` keys become its extensions.

    Null values keep their defaults, and a service's `extends` is ignored. `extra_fields` are passed
    to the record undecoded. Raises BadKey for an unknown key or an invalid value.
    """
    values: dict[str, Any] = dict(extra_fields)
    extensions = {}
    hints = _get_field_types(kind)  # type: ignore[arg-type]  # mypy: the instances' __hash__
    for key, item in value.items():
        if key.startswith("x-"):
            extensions[key] = item
            continue
        if key not in hints:
            if not (kind is ComposeService and key == "extends"):
                raise BadKey((*path, key), "is not recognized", separator=" ")
            continue
        decoder = _CUSTOM_DECODERS.get((kind, key))
        key_path = (*path, key)
        try:
            decoded = (
                decoder(item, key_path) if decoder else _decode_value(hints[key], item, key_path)
            )
        except BadKey:
            raise
        except (InvalidArgument, ValueError, TypeError) as error:
            raise BadKey(key_path, str(error)) from error
        if decoded is not None:
            values[key] = decoded
    if extensions:
        values["extensions"] = extensions
    return kind(**values)


@cache
def _get_field_types(kind: type[ModelRecord]) -> dict[str, Any]:
    hints = get_type_hints(kind)
    return {name: hints[name] for name in kind.__fields__}


def _decode_value(kind: Any, value: Any, path: KeyPath) -> Any:
    """Convert a value to the field type `kind`; null stays None.

    A single item is accepted for a tuple, and a number for a ulimit. A StartHook keeps all its keys
    in `written`. Raises TypeError, ValueError or InvalidArgument.
    """
    if kind is str or kind is int:  # fast path: a port range has thousands of these
        return None if value is None else _decode_scalar(kind, value)
    origin = get_origin(kind)
    if origin in {Union, types.UnionType}:
        inner_type = next(
            member_type for member_type in get_args(kind) if member_type is not type(None)
        )
        return None if value is None else _decode_value(inner_type, value, path)
    if value is None:
        return None
    if origin is tuple:
        items = value if isinstance(value, list) else [value]
        inner = get_args(kind)[0]
        return tuple(
            _decode_item(inner, item, (*path, str(index))) for index, item in enumerate(items)
        )
    if origin is not None:
        return _decode_mapping(get_args(kind)[1], value, path)
    if isinstance(kind, type) and issubclass(kind, ModelRecord):
        if kind is ServiceUlimit and not isinstance(value, dict):
            return ServiceUlimit(single=_decode_int(value))
        if not isinstance(value, dict):
            raise TypeError(f"expected a mapping, got {format_scalar(value)}")
        if kind is StartHook:
            hook_fields = {
                key: value[key] for key in value if key in kind.__fields__ or key[:2] == "x-"
            }
            return decode(kind, hook_fields, path, written=value)
        return decode(kind, value, path)
    return _decode_scalar(kind, value)


def _decode_item(kind: Any, value: Any, path: KeyPath) -> Any:
    """Decode one item of a collection as `kind`; null becomes "".

    For `str`, numbers and booleans are formatted as text.
    """
    if kind is str and isinstance(value, int | float):
        return format_scalar(value)
    decoded = _decode_value(kind, value, path)
    return "" if decoded is None else decoded


def _decode_mapping(kind: Any, value: Any, path: KeyPath) -> dict[str, Any]:
    """Read a mapping whose values have the type `kind`; strings may be a list of KEY=VALUE.

    A null value stays None if `kind` is optional; otherwise it becomes "" for strings, and is
    dropped for other types. Raises TypeError if `value` is not a mapping.
    """
    optional = get_origin(kind) in {Union, types.UnionType}
    has_string_values = kind is str or (optional and str in get_args(kind))
    if isinstance(value, list) and has_string_values:
        return dict(_decode_pair(entry, path, optional=optional) for entry in value)
    if not isinstance(value, dict):
        raise TypeError(f"expected a mapping, got {format_scalar(value)}")
    if has_string_values:
        empty = None if optional else ""
        return {key: empty if item is None else format_scalar(item) for key, item in value.items()}
    mapping = {}
    for key, item in value.items():
        decoded = _decode_value(kind, item, (*path, key))
        if decoded is not None or optional:
            mapping[key] = decoded
    return mapping


def _decode_pair(entry: Any, path: KeyPath, *, optional: bool) -> tuple[str, str | None]:
    """Split `NAME=value`; a bare name gets None if `optional`, else "".

    With `optional`, raises BadKey for a name that ends with whitespace.
    """
    name, separator, value = format_scalar(entry).partition("=")
    if optional and name[-1:].isspace():
        raise BadKey(
            path, f"environment variable {name} is declared with a trailing space", omit_path=True
        )
    return name, value if separator else (None if optional else "")


def _decode_scalar(kind: Any, value: Any) -> Any:
    """Convert a scalar to `kind`, parsing text for numbers, booleans, sizes and durations.

    An integer is accepted as text, but a boolean or float is not. Raises TypeError, ValueError or
    InvalidArgument.
    """
    if kind is Any:
        return value
    if kind in {Bytes, Duration, FileMode, Float32}:
        return kind.parse(value)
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
    return _decode_int(value)


def _decode_int(value: Any) -> int:
    """Convert a value to an int. Raises TypeError for booleans and fractions."""
    if isinstance(value, bool) or (isinstance(value, float) and not value.is_integer()):
        raise TypeError(f"expected a whole number, got {format_scalar(value)}")
    return int(value)


def _decode_command(value: Any, path: KeyPath) -> tuple[str, ...] | None:
    """Return a list's items as strings, or split a string into words; null stays None."""
    if isinstance(value, list):
        return tuple(format_scalar(arg) for arg in value)
    return None if value is None else split(value)


def _decode_health_test(value: Any, path: KeyPath) -> tuple[str, ...]:
    """Return a list as a tuple, and a string as ("CMD-SHELL", string)."""
    return tuple(value) if isinstance(value, list) else ("CMD-SHELL", value)


def _decode_hosts(value: Any, path: KeyPath) -> dict[str, tuple[str, ...]]:
    """Decode `extra_hosts`, a list or a mapping, to addresses by host name, without brackets.

    A list entry is `NAME=IP[,IP]` or `NAME:IP[,IP]`; repeated names accumulate. Raises BadKey for a
    missing IP or an invalid name.
    """
    hosts: dict[str, tuple[str, ...]] = {}
    if isinstance(value, dict):
        for name, item in value.items():
            items = item if isinstance(item, list) else ["" if item is None else item]
            hosts[name] = tuple(format_scalar(address) for address in items)
    else:
        for entry in value or ():
            name, separator, rest = entry.partition("=" if "=" in entry else ":")
            if not separator:
                problem = f"invalid additional host, missing IP: {entry}"
                raise BadKey(path, problem, omit_path=True)
            hosts[name] = (*hosts.get(name, ()), *rest.split(","))
    for name in hosts:
        if not name or ":" in name or "=" in name:
            raise BadKey(path, f"bad host name '{name}'", omit_path=True)
    return {name: tuple(map(_strip_brackets, items)) for name, items in hosts.items()}


def _strip_brackets(address: str) -> str:
    is_bracketed = len(address) > 2 and address.startswith("[") and address.endswith("]")
    return address[1:-1] if is_bracketed else address


def _decode_ssh(value: Any, path: KeyPath) -> tuple[SshKey, ...]:
    """Decode a build's `ssh` mapping to keys with id and path."""
    return tuple(
        SshKey(id=name, path="" if key_file is None else format_scalar(key_file))
        for name, key_file in value.items()
    )


def _decode_device_count(value: Any, path: KeyPath) -> int:
    """Decode a device count; "all", in any case, gives -1. Raises BadKey for other text."""
    if isinstance(value, str):
        if value.lower() == "all":
            return -1
        if not value.lstrip("-").isdecimal():
            problem = f"invalid value \"{value}\", the only value allowed is 'all' or a number"
            raise BadKey(path, problem)
    return _decode_int(value)


def _decode_umask(value: Any, path: KeyPath) -> int | None:
    """Decode a umask; text is octal if it begins with `0` or `0o`, like a number in YAML.

    Raises BadKey if it is outside 0 to 0777.
    """
    if value is None:
        return None
    mask = int(value, 8 if value.startswith("0") else 10) if isinstance(value, str) else int(value)
    if not 0 <= mask <= 0o777:
        raise BadKey(path, f"invalid umask {value}: the maximum is 0777")
    return mask


def _decode_repeatable(value: Any, path: KeyPath) -> dict[str, tuple[str, ...]]:
    """Decode a mapping whose values are scalars or lists to tuples of strings."""
    return {
        name: tuple(map(format_scalar, item)) if isinstance(item, list) else (format_scalar(item),)
        for name, item in value.items()
    }


_CUSTOM_DECODERS: dict[tuple[type[ModelRecord], str], _Decoder] = {
    (ComposeService, "command"): _decode_command,
    (ComposeService, "entrypoint"): _decode_command,
    (ComposeService, "umask"): _decode_umask,
    (LifecycleHook, "command"): _decode_command,
    (StartHook, "command"): _decode_command,
    (Healthcheck, "test"): _decode_health_test,
    (ComposeService, "extra_hosts"): _decode_hosts,
    (BuildSection, "extra_hosts"): _decode_hosts,
    (BuildSection, "ssh"): _decode_ssh,
    (RequestedDevices, "count"): _decode_device_count,
    (ServiceProvider, "options"): _decode_repeatable,
}
