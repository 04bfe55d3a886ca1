"""`userns-remap`: map container users to subordinate IDs on the host.

    default                      the user dockremap, created with its own ranges if it is missing
    USER | UID [:GROUP | :GID]   the ranges of this user in /etc/subuid and /etc/subgid
    100000-165535                these users and groups; no files needed

A user may have several ranges, under its name or its number: they are concatenated in file order.
Groups are looked up for the user, too, and for the GROUP if the user has none. `root` disables the
mapping, as with dockerd.
"""

import grp
import os
import pwd
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from sampan.errors import InvalidArgument, NotFound, Unsupported
from sampan.linux.idmap import IdMap, IdRange

ETC_DIR = Path("/etc")
DEFAULT_REMAP = "default"
DEFAULT_USER = "dockremap"
DEFAULT_RANGE_SIZE = 65536  # images need this many: the user nobody is 65534
FIRST_SUBORDINATE_ID = 100000
_RANGE_PATTERN = re.compile(r"([0-9]{1,10})-([0-9]{1,10})")
_MAX_ID = 2**32 - 2

MakeUser = Callable[[str], None]  # creates a system user of that name


class NoSubordinateIds(NotFound):
    def __init__(self, file: Path, user: str) -> None:
        super().__init__(
            f"userns-remap: {file} has no range for the user {user}",
            hint=f"add a line like {user}:{FIRST_SUBORDINATE_ID}:{DEFAULT_RANGE_SIZE}, "
            "or specify a range directly: "
            f"userns-remap={FIRST_SUBORDINATE_ID}-{FIRST_SUBORDINATE_ID + DEFAULT_RANGE_SIZE - 1}",
        )


class NoSuchAccount(NotFound):
    def __init__(self, kind: str, name: str) -> None:
        super().__init__(f"userns-remap: there is no {kind} {name} on this machine")


def resolve_remap(text: str, make_user: MakeUser, etc: Path = ETC_DIR) -> IdMap | None:
    """Return the ID mapping for a `userns-remap` setting; None for "" and root. Blocks.

    May create the user dockremap and its ranges. Raises InvalidArgument and NotFound.
    """
    if match := _RANGE_PATTERN.fullmatch(text):
        return _map_range(text, int(match[1]), int(match[2]))
    user, colon, group = text.partition(":")
    if ":" in group or bool(colon) != bool(group) or (colon and not user):
        raise InvalidArgument(f'Invalid user/group specification in --userns-remap: "{text}"')
    if not user:
        return None
    names = (
        _ensure_default_user(make_user, etc) if user == DEFAULT_REMAP else _list_user_names(user)
    )
    if names[0] == "root":
        return None
    groups = _list_group_names(group) if group else []
    uids = _read_ranges(etc / "subuid", [names])
    gids = _read_ranges(etc / "subgid", [names, groups])
    return IdMap(uids, gids)


def resolve_ids_for_root(uid: int, gid: int, etc: Path = ETC_DIR) -> IdMap:
    """Return the mapping whose root is `uid` and `gid`.

    It has all subordinate ranges of their owner, or else 65536 IDs starting there.
    """
    mappings = []
    for name, first in (("subuid", uid), ("subgid", gid)):
        owners = [owner for owner, start, _ in _read_rows(etc / name) if start == first]
        ranges: tuple[IdRange, ...] = (IdRange(0, first, DEFAULT_RANGE_SIZE),)
        if owners:
            with suppress(NotFound):
                ranges = _read_ranges(etc / name, [_list_user_names(owners[0])])
        mappings.append(ranges)
    return IdMap(*mappings)


def resolve_rootless_ids(etc: Path = ETC_DIR) -> IdMap:
    """Return a rootless engine's mapping: this account as root, then its subordinate ranges.

    Raises Unsupported if the account has no ranges.
    """
    names = _list_user_names(str(os.geteuid()))
    mappings = []
    for file, account_id in ((etc / "subuid", os.geteuid()), (etc / "subgid", os.getegid())):
        try:
            ranges = _read_ranges(file, [names])
        except NoSubordinateIds:
            first = _find_first_free(_read_rows(file))
            raise Unsupported(
                f"{file} has no subordinate ids for the account {names[0]}",
                hint=f"as root: echo {names[0]}:{first}:{DEFAULT_RANGE_SIZE} >> {file}",
            ) from None
        shifted = (IdRange(span.inside + 1, span.outside, span.count) for span in ranges)
        mappings.append((IdRange(0, account_id, 1), *shifted))
    return IdMap(*mappings)


def check_remap(text: str, etc: Path = ETC_DIR) -> None:
    """Check a `userns-remap` setting, creating nothing; `default` is always accepted.

    Raises InvalidArgument, NotFound.
    """
    if text != DEFAULT_REMAP:
        resolve_remap(text, lambda _: None, etc)


def list_warnings(ids: IdMap) -> list[str]:
    """Return warnings if the mapping has fewer users or groups than images expect."""
    warnings = []
    for kind, ranges in (("users", ids.uids), ("groups", ids.gids)):
        count = sum(span.count for span in ranges)
        if count < DEFAULT_RANGE_SIZE:
            warnings.append(
                f"WARNING: userns-remap gives containers {count} {kind} and not the usual "
                f"{DEFAULT_RANGE_SIZE}: files and processes with higher IDs will fail"
            )
    return warnings


def _map_range(text: str, first: int, last: int) -> IdMap:
    """Map container ids from 0 onto the host's ids `first` to `last`; `text` is for errors.

    Raises InvalidArgument if the range is empty, includes 0 or exceeds the highest ID.
    """
    if not 0 < first <= last <= _MAX_ID:
        raise InvalidArgument(f"userns-remap: {text} is not a range of user IDs above 0")
    ranges = (IdRange(0, first, last - first + 1),)
    return IdMap(ranges, ranges)


def _ensure_default_user(make_user: MakeUser, etc: Path) -> list[str]:
    """Create the user dockremap and its ranges if they are missing, and return its names."""
    try:
        names = _list_user_names(DEFAULT_USER)
    except NoSuchAccount:
        make_user(DEFAULT_USER)
        names = [DEFAULT_USER]
    for file in ("subuid", "subgid"):
        _ensure_range(etc / file, names)
    return names


def _list_user_names(text: str) -> list[str]:
    """Return the user's name and number, either of which may appear in /etc/subuid.

    For a UID without an account, returns only the number. Raises NoSuchAccount for an unknown name.
    """
    try:
        user = pwd.getpwuid(int(text)) if text.isdecimal() else pwd.getpwnam(text)
    except (KeyError, OverflowError):
        if text.isdecimal():  # a UID can have a range without an account
            return [text]
        raise NoSuchAccount("user", text) from None
    return [user.pw_name, str(user.pw_uid)]


def _list_group_names(text: str) -> list[str]:
    """Return the name and number of a host group, given either. Raises NoSuchAccount."""
    try:
        group = grp.getgrgid(int(text)) if text.isdecimal() else grp.getgrnam(text)
    except (KeyError, OverflowError):
        raise NoSuchAccount("group", text) from None
    return [group.gr_name, str(group.gr_gid)]


def _read_ranges(file: Path, owners: Sequence[Sequence[str]]) -> tuple[IdRange, ...]:
    """Return the ranges of the first owner that has any; each owner has several names.

    The ranges map consecutive container IDs from 0. Raises NoSubordinateIds if no owner has any.
    """
    rows = _read_rows(file)
    for names in owners:
        ranges: list[IdRange] = []
        for name, first, count in rows:
            if name in names:
                inside = sum(id_range.count for id_range in ranges)
                ranges.append(IdRange(inside, first, count))
        if ranges:
            return tuple(ranges)
    raise NoSubordinateIds(file, owners[0][0])


def _read_rows(file: Path) -> list[tuple[str, int, int]]:
    """Return (name, first, count) for each line; skip malformed lines, as other programs do.

    Empty ranges are skipped too, and a missing file has no rows.
    """
    try:
        text = file.read_text("utf-8-sig", errors="replace")
    except FileNotFoundError:
        return []
    parts = [[part.strip() for part in line.split(":")] for line in text.splitlines()]
    return [
        (row[0], int(row[1]), int(row[2]))
        for row in parts
        if len(row) == 3 and row[1].isdecimal() and row[2].isdecimal() and int(row[2])
    ]


def _find_first_free(rows: Sequence[tuple[str, int, int]]) -> int:
    """Return the first id above all ranges, at least `FIRST_SUBORDINATE_ID`."""
    return max([FIRST_SUBORDINATE_ID, *(start + count for _, start, count in rows)])


def _ensure_range(file: Path, names: Sequence[str]) -> None:
    """Append a range above all others to the file, unless the user has one."""
    rows = _read_rows(file)
    if any(name in names for name, _, _ in rows):
        return
    first = _find_first_free(rows)
    text = file.read_text(errors="replace") if file.exists() else ""
    separator = "\n" if text and not text.endswith("\n") else ""
    with file.open("a") as out:
        out.write(f"{separator}{names[0]}:{first}:{DEFAULT_RANGE_SIZE}\n")
