"""`RUN --mount=type=...,key=value`: parses and checks the fields of one mount.

A mount is read in two steps, because values may hold variables: `read_mount` splits the fields when
the Dockerfile is parsed (and rejects what is invalid for any values, such as a variable in `from`),
and `resolve_mount` expands the values and checks them when the stage is lowered. Messages are
BuildKit's. Pure.
"""

import csv
import posixpath
import re
from collections.abc import Callable, Sequence
from enum import StrEnum

from msgspec import Struct
from msgspec.structs import replace

from sampan.errors import InvalidArgument
from sampan.lib.go.gobool import BOOLEANS
from sampan.lib.units import parse_size_bytes

Expand = Callable[[str], str]


class MountKind(StrEnum):
    BIND = "bind"
    CACHE = "cache"
    TMPFS = "tmpfs"
    SECRET = "secret"  # noqa: S105 - a mount type, not a password
    SSH = "ssh"


class Sharing(StrEnum):
    """How concurrent steps use a cache: they share it, get separate copies, or wait."""

    SHARED = "shared"
    PRIVATE = "private"
    LOCKED = "locked"


class BadMount(InvalidArgument):
    pass


class RunMount(Struct, frozen=True, kw_only=True):
    """A validated mount.

    `source_name` is a stage, named context or image. `mode`, `uid` and `gid` are None if unset.
    """

    kind: MountKind = MountKind.BIND
    target: str = ""
    source: str = ""
    source_name: str = ""
    readonly: bool = True
    id: str = ""
    sharing: Sharing = Sharing.SHARED
    size_bytes: int = 0
    mode: int | None = None
    uid: int | None = None
    gid: int | None = None
    required: bool = False
    env: str = ""


class MountFields(Struct, frozen=True):
    """A mount as written; `source` and `kind` may hold variables, `source_name` may not."""

    fields: tuple[str, ...]
    source_name: str
    source: str
    kind: str


_TARGET = "target"
_SOURCE = "source"
_ALIASES = {
    "dst": _TARGET,
    "destination": _TARGET,
    "src": _SOURCE,
    "ro": "readonly",
    "rw": "readwrite",
}
_KEYS = frozenset(
    {
        *(_TARGET, _SOURCE, "readonly", "readwrite", "type", "from", "id", "sharing"),
        *("required", "size", "mode", "uid", "gid", "env"),
    }
)
_BOOLEAN_KEYS = frozenset({"readonly", "readwrite", "required"})
_CLIENT_PROVIDED_KINDS = (MountKind.SECRET, MountKind.SSH)


def read_mount(text: str) -> MountFields:
    """Split a mount into its CSV fields, without expanding variables; the default type is bind.

    Raises BadMount for invalid CSV, an unknown key, a missing value, or a variable in `from`.
    """
    try:
        rows = list(csv.reader([text], strict=True))
    except csv.Error as error:
        raise BadMount(f"failed to parse csv mounts: {error}") from error
    fields = tuple(rows[0]) if rows else ()
    source_name = ""
    source = ""
    kind = MountKind.BIND.value
    for field in fields:
        name, equals, value = _split_field(field)
        if name not in _KEYS:
            raise BadMount(f"unexpected key '{name}' in '{field}'")
        if not equals and name not in _BOOLEAN_KEYS:
            raise BadMount(f"invalid field '{field}' must be a key=value pair")
        if name == "from":
            if re.search(r"\$.", value):
                raise BadMount(
                    "'from' doesn't support variable expansion, define alias stage instead"
                )
            source_name = value
        elif name == _SOURCE:
            source = value
        elif name == "type":
            kind = value
    return MountFields(fields, source_name, source, kind)


def resolve_mount(raw: MountFields, expand: Expand) -> RunMount:
    """Expand and check a mount's fields. Raises BadMount, and the failures of `expand`."""
    values: dict[str, tuple[str, str, str]] = {}
    readonly: bool | None = None
    for field in raw.fields:
        name, equals, value = _split_field(field)
        value = value if name == "from" else expand(value)
        key = field.partition("=")[0].lower()
        if name in {"readonly", "readwrite"}:
            is_set = _parse_bool(key, value) if equals else True
            readonly = is_set if name == "readonly" else not is_set
        else:
            values[name] = (key, value, equals)
    return _finalize_mount(_make_mount(values), set(values), readonly)


def _make_mount(values: dict[str, tuple[str, str, str]]) -> RunMount:
    """Build a `RUN --mount` from its fields, each given as (key, value, "=" or "").

    The default type is bind. Raises BadMount for an invalid value, or for `required`, `size` or
    `sharing` on a type that does not take it.
    """

    def text(name: str) -> str:
        return values[name][1] if name in values else ""

    def number(name: str, base: int) -> int | None:
        return _parse_number(name, text(name), base) if name in values else None

    kind = _parse_kind(text("type")) if "type" in values else MountKind.BIND
    required = False
    if "required" in values:
        key, value, equals = values["required"]
        _require_kind(key, kind, _CLIENT_PROVIDED_KINDS)
        required = _parse_bool(key, value) if equals else True
    if "size" in values:
        _require_kind("size", kind, (MountKind.TMPFS,))
    return RunMount(
        kind=kind,
        target=text(_TARGET),
        source=text(_SOURCE),
        source_name=text("from"),
        id=text("id"),
        sharing=_parse_sharing(text("sharing"), kind) if "sharing" in values else Sharing.SHARED,
        size_bytes=_parse_size(text("size")) if "size" in values else 0,
        mode=number("mode", 8),
        uid=number("uid", 10),
        gid=number("gid", 10),
        required=required,
        env=text("env"),
    )


def _finalize_mount(mount: RunMount, present_keys: set[str], readonly: bool | None) -> RunMount:
    """Check the fields against each other, and apply the defaults. Raises BadMount.

    Only cache and tmpfs mounts default to writable. The ID defaults to "default" for ssh and to the
    target for a cache. Bind, cache and tmpfs mounts require a target.
    """
    if mount.kind in {MountKind.BIND, MountKind.TMPFS}:
        for name in ("mode", "uid", "gid"):
            if name in present_keys:
                raise BadMount(f'{name} not allowed for "{mount.kind}" type mounts')
    if readonly is None:
        readonly = mount.kind not in {MountKind.CACHE, MountKind.TMPFS}
    mount = replace(mount, readonly=readonly)
    if mount.kind is MountKind.SECRET:
        return _finalize_secret(mount)
    if mount.kind is MountKind.SSH:
        return replace(mount, id=mount.id or "default")
    if not mount.target:
        raise BadMount(f"{mount.kind} mount requires a target")
    if mount.kind is MountKind.CACHE and not mount.id:
        return replace(mount, id=posixpath.normpath(mount.target))
    return mount


def _finalize_secret(mount: RunMount) -> RunMount:
    """Fill in a secret's id, from `source` or the target's name, and its default target.

    The default is /run/secrets/NAME, unless `env` is set. Raises BadMount for `from`, for both
    source and id, or if source, target and id are all missing.
    """
    if mount.source_name:
        raise BadMount("secret mount should not have a from")
    if not (mount.source or mount.target or mount.id):
        raise BadMount("invalid secret mount. one of source, target required")
    if mount.source and mount.id:
        raise BadMount("both source and id can't be set")
    name = mount.source or mount.id or posixpath.basename(mount.target)
    target = mount.target
    if not target and not mount.env:
        target = f"/run/secrets/{posixpath.basename(name)}"
    return replace(mount, id=name, source="", target=target)


def _split_field(field: str) -> tuple[str, str, str]:
    """Split `key=value` into the canonical key, the equals sign if any, and the value."""
    name, equals, value = field.partition("=")
    name = name.lower()
    return _ALIASES.get(name, name), equals, value


def _parse_kind(text: str) -> MountKind:
    """Parse `type=`. Raises BadMount for an unknown mount type."""
    try:
        return MountKind(text)
    except ValueError:
        raise BadMount(f'unsupported mount type "{text}"') from None


def _parse_sharing(text: str, kind: MountKind) -> Sharing:
    """Parse `sharing=`. Raises BadMount for an unknown mode or a mount that is not a cache."""
    if kind is not MountKind.CACHE:
        raise BadMount(f"invalid cache sharing set for {kind} mount")
    try:
        return Sharing(text)
    except ValueError:
        raise BadMount(f'unsupported sharing value "{text}"') from None


def _require_kind(key: str, kind: MountKind, allowed: Sequence[MountKind]) -> None:
    """Raise BadMount unless the mount's type is one that allows the option `key`."""
    if kind not in allowed:
        raise BadMount(f"unexpected key '{key}' for mount type '{kind}'")


def _parse_bool(key: str, text: str) -> bool:
    """Parse a Go-style boolean. Raises BadMount for any other text."""
    if text not in BOOLEANS:
        raise BadMount(f"invalid value for {key}: {text}")
    return BOOLEANS[text]


def _parse_size(text: str) -> int:
    """Parse a size such as `64m` into bytes. Raises BadMount."""
    try:
        return parse_size_bytes(text)
    except ValueError:
        raise BadMount(f"invalid value for size: {text}") from None


def _parse_number(name: str, text: str, base: int) -> int:
    """Parse an unsigned 32-bit number in base 8 or 10. Raises BadMount for anything else."""
    digits = "01234567" if base == 8 else "0123456789"
    if not text or text.strip(digits) or len(text) > 12 or int(text, base) >= 1 << 32:
        raise BadMount(f"invalid value {text} for {name}")
    return int(text, base)
