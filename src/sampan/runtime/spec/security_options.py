"""Parse and validate `--security-opt` options. Pure.

    seccomp=unconfined|builtin|<profile's text>     no-new-privileges[=BOOL]
    apparmor=<profile>                              writable-cgroups[=BOOL]
    label=<anything>: no effect, as if SELinux were off
    systempaths=unconfined: the docker CLI sends empty lists of paths instead

`check` validates requests. The other functions read stored, validated options, and never fail.
"""

from collections.abc import Callable, Iterable, Mapping

from sampan.errors import InvalidArgument
from sampan.lib.go.gobool import BOOLEANS

_SYSTEM_PATHS = "systempaths=unconfined"
_SWITCHES = ("no-new-privileges", "writable-cgroups")
_VALUES: Mapping[str, Callable[[str], bool]] = {
    "seccomp": lambda _: True,
    "apparmor": lambda _: True,
    "label": lambda _: True,
    **dict.fromkeys(_SWITCHES, lambda value: value in BOOLEANS),
}


class InvalidSecurityOption(InvalidArgument):
    """An invalid option, with dockerd's message.

    `number` is 1 if the form is not NAME=VALUE, and 2 for an invalid name or value.
    """

    def __init__(self, text: str, number: int) -> None:
        super().__init__(f'invalid --security-opt {number}: "{text}"')


def check(options: Iterable[str] | None) -> None:
    """Raise InvalidSecurityOption for an option that would have no effect."""
    for text in options or ():
        if text == _SYSTEM_PATHS:
            continue
        name, separator, value = _split(text)
        if not separator and name not in {*_SWITCHES, "disable"}:
            raise InvalidSecurityOption(text, 1)
        if separator and not _VALUES.get(name, lambda _: False)(value):
            raise InvalidSecurityOption(text, 2)


def find(options: Iterable[str] | None, wanted: str) -> str | None:
    """Return the last value of an option; None when it isn't given."""
    last_value = None
    for name, separator, value in map(_split, options or ()):
        if name == wanted:
            last_value = value if separator else "true"
    return last_value


def is_on(options: Iterable[str] | None, wanted: str, *, default: bool = False) -> bool:
    """Return the boolean value of a security option, or `default` if it isn't set."""
    return BOOLEANS.get(find(options, wanted) or "", default)


def _split(text: str) -> tuple[str, str, str]:
    """Partition a security option at its first `=`, or else at its first `:`."""
    return text.partition("=" if "=" in text else ":")
