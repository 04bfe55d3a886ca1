"""Parse and validate `--security-opt` options. Pure.

    seccomp=unconfined|builtin|<profile's text>     no-new-privileges[=BOOL]
    apparmor=<profile>                              writable-cgroups[=BOOL]
    label=<anything>: no effect, as if SELinux were off
    systempaths=unconfined: the docker CLI sends empty lists of paths instead

`check_options` validates requests. The other functions read stored, validated options, and never
fail.
"""

from collections.abc import Callable, Iterable, Mapping

from sampan.errors import InvalidArgument
from sampan.lib.go.gobool import BOOLEANS

_SYSTEM_PATHS_OPTION = "systempaths=unconfined"
_BOOL_OPTIONS = ("no-new-privileges", "writable-cgroups")
_VALUE_CHECKS: Mapping[str, Callable[[str], bool]] = {
    "seccomp": lambda _: True,
    "apparmor": lambda _: True,
    "label": lambda _: True,
    **dict.fromkeys(_BOOL_OPTIONS, lambda value: value in BOOLEANS),
}


class InvalidSecurityOption(InvalidArgument):
    """An invalid option, with dockerd's message.

    `number` is 1 if the form is not NAME=VALUE, and 2 for an invalid name or value.
    """

    def __init__(self, text: str, number: int) -> None:
        super().__init__(f'invalid --security-opt {number}: "{text}"')


def check_options(options: Iterable[str] | None) -> None:
    """Raise InvalidSecurityOption for an unknown option, a missing value or an invalid boolean.

    The boolean options and `disable` need no value.
    """
    for text in options or ():
        if text == _SYSTEM_PATHS_OPTION:
            continue
        name, separator, value = _split_option(text)
        if not separator and name not in {*_BOOL_OPTIONS, "disable"}:
            raise InvalidSecurityOption(text, 1)
        if separator and not _VALUE_CHECKS.get(name, lambda _: False)(value):
            raise InvalidSecurityOption(text, 2)


def find_value(options: Iterable[str] | None, option_name: str) -> str | None:
    """Return an option's last value: "true" if it has no value, None if it isn't given."""
    last_value = None
    for name, separator, value in map(_split_option, options or ()):
        if name == option_name:
            last_value = value if separator else "true"
    return last_value


def is_enabled(options: Iterable[str] | None, option_name: str, *, default: bool = False) -> bool:
    """Return the boolean value of a security option, or `default` if it isn't set."""
    return BOOLEANS.get(find_value(options, option_name) or "", default)


def _split_option(text: str) -> tuple[str, str, str]:
    """Partition a security option at its first `=`, or else at its first `:`."""
    return text.partition("=" if "=" in text else ":")
