"""Make a `DaemonConfig` from defaults, daemon.json and flags.

A setting given in both the file and a flag is refused, as dockerd does, because neither would be
the obvious winner. The file may be saved by any editor: UTF-8 or UTF-16, with a byte order mark or
without, with any line ends. Reading the file is the only I/O.
"""

import difflib
import os
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from sampan.daemon.configuration.config import DEFAULT_CONFIG_FILE, SETTINGS, DaemonConfig
from sampan.daemon.configuration.dockerd_settings import FIXED_BY_KEY, RENAMED_KEYS
from sampan.daemon.configuration.flags import parse_arguments
from sampan.daemon.configuration.validation import validate_config
from sampan.daemon.configuration.values import NonStringValue, parse_json_value, quote_scalars
from sampan.daemon.listeners import add_scheme
from sampan.errors import InvalidArgument
from sampan.lib import xdg
from sampan.lib.text.textfile import decode_object

_PATH_FIELDS = ("config_file", "data_root", "exec_root", "pidfile")
_SETTINGS_BY_KEY = {setting.key: setting for setting in SETTINGS if setting.key}


class InvalidConfig(InvalidArgument):
    """The file can't be used, or contradicts the flags."""

    def __init__(self, path: Path, reason: str, *, hint: str = "") -> None:
        super().__init__(
            f"unable to configure the Docker daemon with file {path}: {reason}", hint=hint
        )
        self.reason = reason


class _MissingQuotes(Exception):
    """A number or boolean in the setting `key` must be a string."""

    def __init__(self, key: str, error: NonStringValue) -> None:
        super().__init__(f"{key}: {error}")
        self.key = key
        self.quoted = error.quoted


def load_config(arguments: list[str]) -> DaemonConfig:
    """Return the validated configuration from the command line and daemon.json.

    `--rootless` selects the user's XDG paths as defaults. The file may be missing unless
    `--config-file` is given. Raises InvalidArgument for an invalid setting or file, and
    HelpRequested for `--help`.
    """
    from_flags = parse_arguments(arguments)
    defaults = _list_rootless_defaults() if from_flags.get("rootless") else {}
    path = Path({**defaults, **from_flags}.get("config_file", DEFAULT_CONFIG_FILE))
    from_file = _read_file(path, required="config_file" in from_flags)
    _reject_conflicts(path, from_flags, from_file)
    return _merge_config(path, defaults, from_file, from_flags)


def _merge_config(
    path: Path, defaults: dict[str, Any], from_file: dict[str, Any], from_flags: Mapping[str, Any]
) -> DaemonConfig:
    """Merge defaults, file and flags, in rising precedence, and validate the result.

    A flag's map is merged into the file's by key. The error for an unquoted value suggests quotes
    only if they would make the configuration valid.
    """
    try:
        values = defaults | _read_values(path, from_file)
    except _MissingQuotes as error:
        corrected = from_file | {error.key: quote_scalars(from_file[error.key])}
        try:
            _merge_config(path, defaults, corrected, from_flags)
        except InvalidArgument as remaining:
            reason = remaining.reason if isinstance(remaining, InvalidConfig) else remaining.message
            raise InvalidConfig(path, f"{error}; also, {reason}", hint=remaining.hint) from error
        raise InvalidConfig(path, f"{error}: write {error.quoted}") from error
    for name, value in from_flags.items():
        should_merge = isinstance(value, dict) and name in values
        values[name] = {**values[name], **value} if should_merge else value
    config = _build_config(values)
    validate_config(config)
    return config


def _list_rootless_defaults() -> dict[str, Any]:
    """Return the user's default paths and socket, by DaemonConfig field."""
    runtime_dir = xdg.find_runtime_directory(os.environ)
    config_home = xdg.find_base_directory("CONFIG", os.environ)
    return {
        "cdi_spec_dirs": (
            *DaemonConfig().cdi_spec_dirs,
            f"{config_home}/cdi",
            f"{runtime_dir}/cdi",
        ),
        "config_file": f"{config_home}/sampan/daemon.json",
        "data_root": f"{xdg.find_base_directory('DATA', os.environ)}/sampan",
        "exec_root": f"{runtime_dir}/sampan",
        "pidfile": f"{runtime_dir}/sampan.pid",
        "hosts": (f"unix://{xdg.find_user_socket(os.environ)}",),
    }


def _read_file(path: Path, *, required: bool) -> dict[str, Any]:
    """Return the file's settings under their current names.

    A missing file yields {} unless it is `required`. Raises InvalidConfig for an unreadable file,
    invalid JSON or unknown keys.
    """
    try:
        content = path.read_bytes()
    except FileNotFoundError:
        if required:
            raise InvalidConfig(path, f"open {path}: no such file or directory") from None
        return {}
    except OSError as error:
        raise InvalidConfig(path, f"open {path}: {error.strerror}") from error
    try:
        data = _flatten(decode_object(content))
    except ValueError as error:
        raise InvalidConfig(path, str(error)) from error
    _reject_unknown_keys(path, set(data) - set(_SETTINGS_BY_KEY) - set(FIXED_BY_KEY))
    return data


def _flatten(data: Mapping[str, Any]) -> dict[str, Any]:
    """Rename old keys, lift those of `proxies` to the top, and drop null values.

    A single `host-gateway-ip` becomes the list `host-gateway-ips`.
    """
    data = {key: value for key, value in data.items() if value is not None}
    if isinstance(proxies := data.get("proxies"), dict):
        data = {**data, **_flatten(proxies)}
        del data["proxies"]
    if "host-gateway-ip" in data:
        data["host-gateway-ips"] = [data.pop("host-gateway-ip")]
    return {RENAMED_KEYS.get(key, key): value for key, value in data.items()}


def _reject_unknown_keys(path: Path, unknown: Iterable[str]) -> None:
    """Raise InvalidConfig if the file has unknown keys, suggesting similar ones."""
    if not (names := sorted(unknown)):
        return
    text = f"the following directives don't match any configuration option: {', '.join(names)}"
    known_keys = [*_SETTINGS_BY_KEY, *FIXED_BY_KEY]
    matches = {name: difflib.get_close_matches(name, known_keys, 1) for name in names}
    hints = [f"{suggestions[0]} for {name}" for name, suggestions in matches.items() if suggestions]
    raise InvalidConfig(path, f"{text} (do you mean {', '.join(hints)}?)" if hints else text)


def _reject_conflicts(
    path: Path, from_flags: Mapping[str, Any], from_file: Mapping[str, Any]
) -> None:
    """Raise InvalidConfig if an unmergeable setting is both a flag and in the file."""
    conflicts = [
        f"{key}: (from flag: {_format_go_value(from_flags[setting.field])}, "
        f"from file: {_format_go_value(value)})"
        for key, value in sorted(from_file.items())
        if (setting := _SETTINGS_BY_KEY.get(key)) and setting.field in from_flags
        if not isinstance(from_flags[setting.field], dict)  # maps are merged
    ]
    if conflicts:
        raise InvalidConfig(
            path,
            "the following directives are specified both as a flag and in the configuration "
            f"file: {', '.join(conflicts)}",
        )


def _format_go_value(value: Any) -> str:
    """Format a value as Go prints it: `true`, `[a b]`."""
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, list | tuple):
        return f"[{' '.join(str(item) for item in value)}]"
    return str(value)


def _read_values(path: Path, data: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values by DaemonConfig field.

    Raises InvalidConfig or _MissingQuotes. Fixed dockerd settings are checked, but not returned.
    """
    values = {}
    for key, value in data.items():
        fixed = FIXED_BY_KEY.get(key)
        setting = fixed.setting if fixed else _SETTINGS_BY_KEY[key]
        try:
            parsed = parse_json_value(setting.kind, value)
        except NonStringValue as error:
            if error.quoted:
                raise _MissingQuotes(key, error) from error
            raise InvalidConfig(path, f"{key}: {error}") from error
        except (TypeError, KeyError, ValueError):
            kind = setting.kind.name.lower()
            raise InvalidConfig(path, f"{key} must be of type {kind}, not {value!r}") from None
        if not fixed:
            values[setting.field] = parsed
        elif reason := fixed.explain_refusal(key, parsed):
            raise InvalidConfig(path, reason)
    return values


def _build_config(values: Mapping[str, Any]) -> DaemonConfig:
    """Build the config, converting paths to Path and adding a missing scheme to hosts."""
    converted = dict(values)
    for name in _PATH_FIELDS:
        if name in converted:
            converted[name] = Path(converted[name])
    if "hosts" in converted:
        converted["hosts"] = tuple(map(add_scheme, converted["hosts"]))
    return DaemonConfig(**converted)
