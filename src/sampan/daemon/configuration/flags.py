"""The daemon's command line: its settings as flags, without operands."""

import difflib
from typing import Any

from sampan.daemon.configuration.config import SETTINGS
from sampan.daemon.configuration.dockerd_settings import FIXED, FIXED_BY_FLAG, RENAMED
from sampan.daemon.configuration.settings import Setting, SettingKind
from sampan.daemon.configuration.values import read_text
from sampan.errors import InvalidArgument
from sampan.lib.text.flags import Flag, FlagError, parse
from sampan.lib.text.optionlines import format_option, lay_out_options

_KNOWN = (*SETTINGS, *(fixed.setting for fixed in FIXED))
BY_FLAG = {setting.flag: setting for setting in _KNOWN if setting.flag}
USAGE = "See 'sampan daemon --help'."
_WORDS = {  # shown in --help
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


class HelpWanted(Exception):
    """`--help` was given."""


def parse_arguments(arguments: list[str]) -> dict[str, Any]:
    """Return the flags' values by DaemonConfig field. Raises InvalidArgument or HelpWanted."""
    declared = [_declare(setting.flag, setting.short, setting) for setting in BY_FLAG.values()]
    declared += [_declare(old, "", BY_FLAG[new]) for old, new in RENAMED.items() if new in BY_FLAG]
    declared.append(_declare("data-root", "g", BY_FLAG["data-root"]))  # dockerd's old short flag
    try:
        flags, operands = parse(declared, arguments)
    except FlagError as error:
        _, is_unknown, name = error.message.partition("unknown flag: --")
        near = difflib.get_close_matches(name, BY_FLAG, 1) if is_unknown else []
        meant = f" (do you mean --{near[0]}?)" if near else ""
        raise BadDaemonUsage(f"{error.message}{meant}\n{USAGE}") from None
    if flags.on("help"):
        raise HelpWanted
    if operands:
        raise BadDaemonUsage(f'"sampan daemon" accepts no arguments.\n{USAGE}')
    values = {
        setting: _read(setting, flags.items(name) or [flags.text(name)])
        for name, setting in BY_FLAG.items()
        if flags.given(name)
    }
    for setting, value in values.items():
        fixed = FIXED_BY_FLAG.get(setting.flag)
        if fixed and (why := fixed.explain_refusal(f"--{setting.flag}", value)):
            raise InvalidArgument(why)
    return {setting.field: value for setting, value in values.items() if setting.field}


def _declare(name: str, short: str, setting: Setting) -> Flag:
    """Return a flag that keeps its values as text."""
    kind = "bool" if setting.kind is SettingKind.BOOLEAN else "list"
    return Flag(f"{short and f'-{short}, '}--{name} {kind}", check=str, stands_for=setting.flag)


def _read(setting: Setting, words: list[str]) -> Any:
    """Convert the values given for a flag to the setting's type, or raise a usage error."""
    try:
        return read_text(setting.kind, words)
    except ValueError:
        flag = f"--{setting.flag}"
        raise BadDaemonUsage(f'invalid argument "{words[-1]}" for "{flag}" flag\n{USAGE}') from None


def format_usage(defaults: object) -> str:
    """Return the text of --help; `defaults` has a field for each setting."""
    shown = sorted(filter(lambda setting: setting.flag, SETTINGS), key=lambda setting: setting.flag)
    entries = [
        (
            format_option(setting.flag, setting.short, _WORDS.get(setting.kind, "")),
            setting.about + _format_default(getattr(defaults, setting.field)),
        )
        for setting in shown
    ]
    head = ["Usage:  sampan daemon [OPTIONS]", "", "Run the container engine", "", "Options:"]
    return "\n".join([*head, *lay_out_options(entries)]) + "\n"


def _format_default(value: object) -> str:
    """Return the ` (default ...)` of a help line; nothing for an empty or false value."""
    if not value:
        return ""
    if isinstance(value, bool | int):
        return f" (default {str(value).lower()})"
    if isinstance(value, tuple):
        return f" (default [{','.join(map(str, value))}])"
    return f' (default "{value}")'
