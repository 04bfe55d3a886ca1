from sampan.lib.tar.reader import TarEntry
from sampan.linux.idmap import IdMap, IdRange
from sampan.store.trees.entry_owners import (
    CAPABILITY_XATTR,
    make_archive_transform,
    make_extract_transform,
)

RANGES = (IdRange(0, 100000, 65536),)
IDS = IdMap(RANGES, RANGES)
# cap_net_raw=ep, and the same for the namespace of user 100000
PLAIN = bytes.fromhex("0100000200200000000000000000000000000000")
OWNED = bytes.fromhex("0100000300200000000000000000000000000000a0860100")


def test_an_archive_has_owners_and_capabilities_as_seen_by_the_container():
    here = TarEntry(
        name="ping", uid=100033, gid=100000, xattrs={CAPABILITY_XATTR: OWNED, "user.a": b"1"}
    )
    there = TarEntry(name="ping", uid=33, gid=0, xattrs={CAPABILITY_XATTR: PLAIN, "user.a": b"1"})
    assert make_archive_transform(IDS)(here) == there
    assert make_extract_transform(IDS)(there) == here


def test_unmapped_owners_become_nobody():
    assert make_archive_transform(IDS)(TarEntry(name="x", uid=0, gid=0)).uid == 65534
