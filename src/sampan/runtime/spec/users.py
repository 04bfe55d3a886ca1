"""Resolve a process's `user[:group]` in the container's own passwd and group files.

The files are read beneath the root filesystem (a symlink in the image can't lead out of it), and
at most 1 MiB of each. Numbers need no entry; names do. A number is never looked up as a name:
otherwise the line `1000:x:0:0:...` in an image would turn `--user 1000` into root.
"""

import os
from pathlib import Path

from msgspec import Struct

from sampan.errors import InvalidArgument
from sampan.linux.beneath import open_regular_beneath

_MAX_FILE_BYTES = 1 << 20
_MAX_ID = 2**31 - 1
_MAX_DIGITS = 20


class ProcessUser(Struct, frozen=True, kw_only=True):
    uid: int = 0
    gid: int = 0
    additional_gids: tuple[int, ...] = ()
    home: str = "/"
    name: str = ""


class UnknownUser(InvalidArgument):
    def __init__(self, name: str) -> None:
        super().__init__(f"unable to find user {name}: no matching entries in passwd file")


class UnknownGroup(InvalidArgument):
    def __init__(self, name: str) -> None:
        super().__init__(f"unable to find group {name}: no matching entries in group file")


class IdOutOfRange(InvalidArgument):
    def __init__(self) -> None:
        super().__init__(f"uids and gids must be in range 0-{_MAX_ID}")


def resolve_user(
    rootfs: Path, text: str, group_add: list[str] | tuple[str, ...] = ()
) -> ProcessUser:
    """Resolve `name|uid[:name|gid]`, empty for root, in the container's files. Blocks.

    A uid without an entry gets gid 0 and the home "/". An explicit group replaces the user's
    memberships in /etc/group. The primary group is among the additional ones: a set-group-id
    program would drop it otherwise, and get past files that deny that group (CVE-2022-36109).

    Raises UnknownUser, UnknownGroup and IdOutOfRange.
    """
    passwd = read_rows(rootfs, "etc/passwd", columns=7)
    groups = read_rows(rootfs, "etc/group", columns=4)
    user_part, _, group_part = text.partition(":")
    numeric_uid = _parse_id(user_part or "0")
    if numeric_uid is None:
        entry = _find_by_name(passwd, user_part)
    else:
        entry = next((row for row in passwd if int(row[2]) == numeric_uid), None)
    if entry is not None:
        uid = int(entry[2])
        gid = int(entry[3])
        name = entry[0]
        home = entry[5] or "/"
    elif numeric_uid is not None:
        uid = numeric_uid
        gid = 0
        name = ""
        home = "/"
    else:
        raise UnknownUser(user_part)
    if group_part:
        gid = _resolve_group(groups, group_part)
        additional = []
    else:
        additional = [int(row[2]) for row in groups if name and name in row[3].split(",")]
    additional = [gid, *additional, *(_resolve_group(groups, group) for group in group_add)]
    if max(uid, *additional) > _MAX_ID:
        raise IdOutOfRange
    gids = tuple(dict.fromkeys(additional))
    return ProcessUser(uid=uid, gid=gid, additional_gids=gids, home=home, name=name)


def _parse_id(text: str) -> int | None:
    """Return a numeric uid or gid, or None for a name. Raises IdOutOfRange."""
    digits = text[1:] if text.startswith(("+", "-")) else text  # Docker accepts a sign
    if not digits.isdecimal():
        return None
    if not _is_id(digits) or not 0 <= int(text) <= _MAX_ID:
        raise IdOutOfRange
    return int(text)


def _find_by_name(rows: list[list[str]], name: str) -> list[str] | None:
    return next((row for row in rows if row[0] == name), None)


def _resolve_group(groups: list[list[str]], group: str) -> int:
    """Return the gid for a group's name or number, given the rows of /etc/group.

    A number needs no entry. Raises UnknownGroup and IdOutOfRange.
    """
    gid = _parse_id(group)
    if gid is not None:
        return gid
    row = _find_by_name(groups, group)
    if row is None:
        raise UnknownGroup(group)
    return int(row[2])


def read_rows(
    rootfs: Path, path: str, *, columns: int, max_bytes: int = _MAX_FILE_BYTES
) -> list[list[str]]:
    """Return the well-formed rows in the first `max_bytes` of `etc/passwd` or `etc/group`.

    Missing trailing fields are empty, as in Docker. A row without valid IDs is ignored, whereas
    Docker reads those IDs as 0. A file that is missing, unreadable or not a regular file has no
    rows.
    """
    try:
        fd = open_regular_beneath(rootfs, path)
    except OSError:
        return []
    with os.fdopen(fd, "rb") as source:
        text = source.read(max_bytes).decode(errors="replace")
    id_columns = slice(2, 4 if path == "etc/passwd" else 3)
    rows = []
    # Not `splitlines`, which also splits at characters that a user's full name can contain.
    for line in text.split("\n"):
        row = line.strip().split(":")
        row += [""] * (columns - len(row))
        ids = row[id_columns]
        if not row[0].startswith("#") and all(_is_id(field.removeprefix("+")) for field in ids):
            rows.append(row)
    return rows


def _is_id(text: str) -> bool:
    """Return whether the text is a decimal number of a sane length."""
    return text.isdecimal() and len(text) <= _MAX_DIGITS
