"""The uid and gid mapping between a user namespace and the host. Pure except for `read`.

A range consists of its first id in the namespace, its first id on the host and a count, like a line
of /proc/<pid>/uid_map. A namespace may have several ranges.
"""

from collections.abc import Iterable, Sequence
from pathlib import Path

from msgspec import Struct

OVERFLOW_ID = 65534  # "nobody": what the kernel shows for an unmapped id


class IdRange(Struct, frozen=True):
    inside: int
    outside: int
    count: int


class IdMap(Struct, frozen=True):
    uids: tuple[IdRange, ...]
    gids: tuple[IdRange, ...]

    @property
    def root(self) -> tuple[int, int]:
        """The host uid and gid of the namespace's root."""
        return self.to_host(0, 0)

    def to_host(self, uid: int, gid: int) -> tuple[int, int]:
        """Translate a uid and gid of the namespace to host ids; unmapped ones become 65534."""
        return _translate(uid, _map_outward(self.uids)), _translate(gid, _map_outward(self.gids))

    def to_namespace(self, uid: int, gid: int) -> tuple[int, int]:
        """Translate a host uid and gid to the namespace's ids; unmapped ones become 65534."""
        return _translate(uid, _map_inward(self.uids)), _translate(gid, _map_inward(self.gids))

    def is_mapped(self, uid: int, gid: int) -> bool:
        """Return whether the namespace has this user and this group."""
        return self.to_namespace(*self.to_host(uid, gid)) == (uid, gid)

    @property
    def last_gid(self) -> int:
        """The highest gid up to which all groups from 0 are mapped."""
        next_gid = 0
        for gid in sorted(self.gids, key=lambda id_range: id_range.inside):
            if gid.inside != next_gid:
                break
            next_gid += gid.count
        return next_gid - 1


def read(pid: int, proc: Path = Path("/proc")) -> IdMap | None:
    """Read the mapping of a process's user namespace; None if it changes no id. Raises OSError."""
    uids, gids = (parse_ranges((proc / f"{pid}/{k}_map").read_text()) for k in ("uid", "gid"))
    if all(id_range.inside == id_range.outside for id_range in (*uids, *gids)):
        return None
    return IdMap(uids, gids)


def format_ranges(ranges: Iterable[IdRange]) -> str:
    """Format ranges as the lines of /proc/<pid>/uid_map."""
    return "".join(
        f"{id_range.inside} {id_range.outside} {id_range.count}\n" for id_range in ranges
    )


def parse_ranges(text: str) -> tuple[IdRange, ...]:
    """Parse the lines of /proc/<pid>/uid_map."""
    return tuple(IdRange(*map(int, line.split())) for line in text.splitlines())


def _map_outward(ranges: Sequence[IdRange]) -> Iterable[tuple[int, int, int]]:
    """Return the id ranges as (inside, outside, count), to translate to the host's ids."""
    return ((id_range.inside, id_range.outside, id_range.count) for id_range in ranges)


def _map_inward(ranges: Sequence[IdRange]) -> Iterable[tuple[int, int, int]]:
    """Return the id ranges as (outside, inside, count), to translate to the namespace's ids."""
    return ((id_range.outside, id_range.inside, id_range.count) for id_range in ranges)


def _translate(number: int, ranges: Iterable[tuple[int, int, int]]) -> int:
    """Map an id through (start, target, count) ranges; an unmapped one becomes OVERFLOW_ID."""
    for start, target, count in ranges:
        if start <= number < start + count:
            return target + number - start
    return OVERFLOW_ID
