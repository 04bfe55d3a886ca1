"""Declares settings: a `DaemonConfig` field defines the flag, daemon.json key, help and manual.

    mtu: int = setting(0, "MTU of the default bridge")

Flag and key are the field's name with dashes, unless others are given; "" means that there is none.
`live` settings are reloaded when the daemon gets SIGHUP.
"""

from enum import Enum, auto
from typing import Any

from msgspec import Struct, field

from sampan.lib.structs import AnnotatedDefault, FieldMetadataMeta


class SettingKind(Enum):
    ANY = auto()  # for dockerd settings that have no meaning here
    TEXT = auto()
    BOOLEAN = auto()
    INTEGER = auto()
    SIZE = auto()  # bytes: 64m, or a number
    LIST = auto()  # a flag that may be given several times; an array in the file
    MAP = auto()  # key=value on the command line, an object of strings in the file
    SWITCHES = auto()  # key=true, an object of booleans in the file
    RUNTIMES = auto()  # name=path, {"name": {"path":, "runtimeArgs":}} in the file
    POOLS = auto()  # base=10.0.0.0/8,size=24, [{"base":, "size":}] in the file
    ULIMITS = auto()  # nofile=1024:2048, {"nofile": {"Soft":, "Hard":}} in the file
    OPTIONS = auto()  # bridge=option=value, {"bridge": {"option": "value"}} in the file
    BUILDER = auto()  # only in the file: see builder_config.py
    REGISTRIES = auto()  # only in the file: {"reg.example": {"mirrors": ["https://m.example"]}}


class Setting(Struct, frozen=True):
    """One setting. `field` is its DaemonConfig field, or "" for a fixed dockerd setting."""

    flag: str
    key: str
    kind: SettingKind
    field: str
    # The help text; for a fixed dockerd setting, why other values are refused.
    description: str
    short: str = ""
    live: bool = False


def setting(
    default: Any,
    help_text: str,
    kind: SettingKind | None = None,
    *,
    flag: str | None = None,
    key: str | None = None,
    short: str = "",
    live: bool = False,
) -> Any:
    """Declare a DaemonConfig field as a setting.

    A class as `default` is used as a factory. `kind` is inferred from `default` unless given.
    `flag` and `key` default to the field's name with dashes.
    """

    def describe(name: str) -> Setting:
        dashed = name.replace("_", "-")
        names = (dashed if flag is None else flag, dashed if key is None else key)
        return Setting(*names, kind or _infer_kind(default), name, help_text, short, live)

    is_factory = isinstance(default, type)
    return AnnotatedDefault(field(default_factory=default) if is_factory else default, describe)


def _infer_kind(default: Any) -> SettingKind:
    """Return BOOLEAN, INTEGER or LIST for a bool, int or tuple; otherwise TEXT."""
    match default:
        case bool():
            return SettingKind.BOOLEAN
        case int():
            return SettingKind.INTEGER
        case tuple():
            return SettingKind.LIST
    return SettingKind.TEXT


def list_settings(record: FieldMetadataMeta) -> tuple[Setting, ...]:
    """Return the settings that a record declares, in the order of its fields."""
    return tuple(describe(name) for name, describe in record.field_notes.items())
