"""The daemon's command line, in pflag's grammar.

`--flag value`, `--flag=value`, `-H value`, `-Hvalue`; a boolean flag takes `=true` or `=false`
only with the equals sign; no operands. Lists and maps gather their values.
"""

import difflib
from typing import Any

from sampan.daemon.configuration.config import SETTINGS
from sampan.daemon.configuration.dockerd_settings import FIXED, FIXED_BY_FLAG, RENAMED
from sampan.daemon.configuration.settings import Setting, SettingKind
from sampan.daemon.configuration.values import read_text
from sampan.errors import InvalidArgument
from sampan.lib.text.optionlines import format_option, lay_out_options

_KNOWN = (*SETTINGS, *(each.setting for each in FIXED))
BY_FLAG = {setting.flag: setting for setting in _KNOWN if setting.flag}
BY_SHORT = {setting.short: setting for setting in _KNOWN if setting.short} | {
    "g": BY_FLAG["data-root"]  # dockerd's old name for it
}
USAGE = "See 'sampan daemon --help'."
_WORDS = {  # for values, in help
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
    """Return the flags' values by field of Config. Raises InvalidArgument and HelpWanted."""
    found: dict[Setting, list[str]] = {}
    rest = list(arguments)
    while rest:
        word = rest.pop(0)
        if word in {"--help", "-h"}:
            raise HelpWanted
        if not word.startswith("-") or word == "-":
            raise BadDaemonUsage(f'"sampan daemon" accepts no arguments.\n{USAGE}')
        setting, attached = _find_setting(word)
        found.setdefault(setting, []).append(_take_value(setting, word, attached, rest))
    values = {setting: _read(setting, words) for setting, words in found.items()}
    for setting, value in values.items():
        fixed = FIXED_BY_FLAG.get(setting.flag)
        if fixed and (why := fixed.explain_refusal(f"--{setting.flag}", value)):
            raise InvalidArgument(why)
    return {setting.field: value for setting, value in values.items() if setting.field}


def _find_setting(word: str) -> tuple[Setting, str | None]:
    """Return the setting that a flag names, and the value attached to it, if any."""
    if word.startswith("--"):
        name, equals, attached = word[2:].partition("=")
        name = RENAMED.get(name, name)
        if name not in BY_FLAG:
            near = difflib.get_close_matches(name, BY_FLAG, 1)
            meant = f" (do you mean --{near[0]}?)" if near else ""
            raise BadDaemonUsage(f"unknown flag: --{name}{meant}\n{USAGE}")
        return BY_FLAG[name], attached if equals else None
    if word[1] not in BY_SHORT:
        raise BadDaemonUsage(f"unknown shorthand flag: {word[1]!r} in {word}\n{USAGE}")
    return BY_SHORT[word[1]], word[2:].removeprefix("=") or None


def _take_value(setting: Setting, word: str, attached: str | None, rest: list[str]) -> str:
    """Return a flag's value; if none is attached, remove it from the front of `rest`."""
    if attached is not None:
        return attached
    if setting.kind is SettingKind.BOOLEAN:
        return "true"
    if not rest:
        raise BadDaemonUsage(f"flag needs an argument: {word}\n{USAGE}")
    return rest.pop(0)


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
