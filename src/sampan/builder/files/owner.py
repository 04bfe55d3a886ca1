"""`--chown=user:group`: resolves names with the passwd and group files of a root file system."""

from pathlib import Path

from sampan.errors import InvalidArgument
from sampan.runtime.spec.users import read_rows

_MAX_FILE_BYTES = 8 << 20
_MAX_ID = (1 << 31) - 1
_MAX_DIGITS = 20


class UnknownOwner(InvalidArgument):
    def __init__(self, *, field: str, kind: str, name: str) -> None:
        super().__init__(
            "unable to convert uid/gid chown string to host mapping: "
            f"can't find {field} for {kind} {name}: no such {kind}: {name}"
        )


def resolve_owner(root: Path, text: str) -> tuple[int, int]:
    """Return uid and gid for `user[:group]`. Raises UnknownOwner, InvalidArgument.

    Without a group, a user name gets its primary group and a numeric uid gets the same gid.
    `:group` uses uid 0.
    """
    user, colon, group = text.partition(":")
    if (colon and not group) or ":" in group:
        raise InvalidArgument(f"invalid chown string parse: {text}")
    uid = gid = _parse_id(user or "0")
    if uid is None:
        uid = _look_up_id(root, "etc/passwd", user, 2)
        gid = _look_up_id(root, "etc/passwd", user, 3)
        if uid is None or gid is None:
            raise UnknownOwner(field="uid", kind="user", name=user)
    if colon:
        gid = _parse_id(group)
        if gid is None:
            gid = _look_up_id(root, "etc/group", group, 2)
    if gid is None:
        raise UnknownOwner(field="gid", kind="group", name=group)
    return uid, gid


def _parse_id(text: str) -> int | None:
    """Parse a numeric uid or gid; return None for a name.

    Raises InvalidArgument above 2**31 - 1.
    """
    if not text.isdecimal():
        return None
    value = int(text[:_MAX_DIGITS])
    if len(text) > _MAX_DIGITS or value > _MAX_ID:
        raise InvalidArgument(f"invalid chown string parse: {text}")
    return value


def _look_up_id(root: Path, path: str, name: str, column: int) -> int | None:
    """Return the number in a column of the line that begins with `name`, or None."""
    rows = read_rows(root, path, columns=column + 1, max_bytes=_MAX_FILE_BYTES)
    return next((_parse_id(row[column]) for row in rows if row[0] == name), None)
