"""The daemon's command line: its settings as flags, without operands."""

import difflib
from typing import Any

from sampan.daemon.configuration.config import SETTINGS
from sampan.daemon.configuration.dockerd_settings import FIXED_BY_FLAG, FIXED_SETTINGS, RENAMED_KEYS
from sampan.daemon.configuration.settings import Setting, SettingKind
from sampan.daemon.configuration.values import parse_flag_values
from sampan.errors import InvalidArgument
from sampan.lib.text.flags import Flag, FlagError, parse
from sampan.lib.text.optionlines import format_option, lay_out_options

_ALL_SETTINGS = (*SETTINGS, *(fixed.setting for fixed in FIXED_SETTINGS))
SETTINGS_BY_FLAG = {setting.flag: setting for setting in _ALL_SETTINGS if setting.flag}
USAGE_HINT = "See 'sampan daemon --help'."
_VALUE_PLACEHOLDERS = {  # shown in --help
    SettingKind.TEXT: "string",
    SettingKind.INTEGER: "int",
    SettingKind.SIZE: "bytes",
    SettingKind.SWITCHES: "map",
    SettingKind.ULIMITS: "ulimit",
    SettingKind.OPTIONS: "mapmap",
    SettingKind.LIST: "list",
    SettingKind.MAP: "map",
    SettingKind.RUNTIMES: "runtime",
    SettingKind.POOLS: "pool-options",
}


class BadDaemonUsage(InvalidArgument):
    """The command line is wrong (exit status 125, as dockerd)."""


class HelpRequested(Exception):
    """`--help` was given."""


def parse_arguments(arguments: list[str]) -> dict[str, Any]:
    """Return the given flags' values by DaemonConfig field.

    Accepts dockerd's old flag names. Flags of fixed settings are checked, but not returned. Raises
    HelpRequested, BadDaemonUsage for a malformed command line, and InvalidArgument for a refused
    value.
    """
    declared = [
        _make_flag(setting.flag, setting.short, setting) for setting in SETTINGS_BY_FLAG.values()
    ]
    declared += [
        _make_flag(old, "", SETTINGS_BY_FLAG[new])
        for old, new in RENAMED_KEYS.items()
        if new in SETTINGS_BY_FLAG
    ]
    # dockerd's old short flag.
    declared.append(_make_flag("data-root", "g", SETTINGS_BY_FLAG["data-root"]))
    try:
        flags, operands = parse(declared, arguments)
    except FlagError as error:
        _, is_unknown, name = error.message.partition("unknown flag: --")
        matches = difflib.get_close_matches(name, SETTINGS_BY_FLAG, 1) if is_unknown else []
        suggestion = f" (do you mean --{matches[0]}?)" if matches else ""
        raise BadDaemonUsage(f"{error.message}{suggestion}\n{USAGE_HINT}") from None
    if flags.get_bool("help"):
        raise HelpRequested
    if operands:
        raise BadDaemonUsage(f'"sampan daemon" accepts no arguments.\n{USAGE_HINT}')
    values = {
        setting: _parse_flag_values(setting, flags.get_list(name) or [flags.get_text(name)])
        for name, setting in SETTINGS_BY_FLAG.items()
        if flags.is_set(name)
    }
    for setting, value in values.items():
        fixed = FIXED_BY_FLAG.get(setting.flag)
        if fixed and (reason := fixed.explain_refusal(f"--{setting.flag}", value)):
            raise InvalidArgument(reason)
    return {setting.field: value for setting, value in values.items() if setting.field}


def _make_flag(name: str, short: str, setting: Setting) -> Flag:
    """Return a boolean or repeatable flag with text values, as an alias of the setting's flag."""
    kind = "bool" if setting.kind is SettingKind.BOOLEAN else "list"
    return Flag(f"{short and f'-{short}, '}--{name} {kind}", check=str, alias_of=setting.flag)


def _parse_flag_values(setting: Setting, values: list[str]) -> Any:
    """Convert the values given for a flag to the setting's type, or raise a usage error."""
    try:
        return parse_flag_values(setting.kind, values)
    except ValueError:
        flag = f"--{setting.flag}"
        raise BadDaemonUsage(
            f'invalid argument "{values[-1]}" for "{flag}" flag\n{USAGE_HINT}'
        ) from None


def format_usage(defaults: object) -> str:
    """Return the text of --help, without fixed settings; `defaults` has the default values."""
    settings = sorted(
        filter(lambda setting: setting.flag, SETTINGS), key=lambda setting: setting.flag
    )
    entries = [
        (
            format_option(setting.flag, setting.short, _VALUE_PLACEHOLDERS.get(setting.kind, "")),
            setting.description + _format_default(getattr(defaults, setting.field)),
        )
        for setting in settings
    ]
    header = ["Usage:  sampan daemon [OPTIONS]", "", "Run the container engine", "", "Options:"]
    return "\n".join([*header, *lay_out_options(entries)]) + "\n"


def _format_default(value: object) -> str:
    """Return the ` (default ...)` of a help line; nothing for an empty or false value."""
    if not value:
        return ""
    if isinstance(value, bool | int):
        return f" (default {str(value).lower()})"
    if isinstance(value, tuple):
        return f" (default [{','.join(map(str, value))}])"
    return f' (default "{value}")'
