"""Translate file owners between host IDs and the container IDs that archives use. Pure.

File capabilities apply only in the user namespace whose root UID they name. In archives, as on
disk, they name none, and apply to the namespace that unpacks them.
"""

import struct
from collections.abc import Callable
from functools import partial

import msgspec
from msgspec import Struct

from sampan.lib.tar.reader import TarEntry
from sampan.linux.idmap import IdMap

CAPABILITY_XATTR = "security.capability"
# <linux/capability.h>: 3 adds a root UID
_REVISION_2 = 0x02000000
_REVISION_3 = 0x03000000
_MAGIC = struct.Struct("<I")
_ROOT_UID = struct.Struct("<I")
_REVISION_2_BYTES = 20

EntryTransform = Callable[[TarEntry], TarEntry]


class OwnerTranslation(Struct, frozen=True):
    """Translates a file's owner and its extended attributes into or out of a user namespace."""

    owner: Callable[[int, int], tuple[int, int]]
    xattr: Callable[[str, bytes], bytes]

    def translate_entry(self, entry: TarEntry) -> TarEntry:
        """Return the tar entry with its owner and extended attributes translated."""
        uid, gid = self.owner(entry.uid, entry.gid)
        xattrs = {name: self.xattr(name, value) for name, value in entry.xattrs.items()}
        return msgspec.structs.replace(entry, uid=uid, gid=gid, xattrs=xattrs)


def make_host_to_namespace(ids: IdMap) -> OwnerTranslation:
    """Return the translation from the host's ids to the namespace's."""
    return OwnerTranslation(ids.to_namespace, _drop_root_uid)


def make_namespace_to_host(ids: IdMap) -> OwnerTranslation:
    """Return the translation of file owners from the user namespace's ids to the host's."""
    return OwnerTranslation(ids.to_host, partial(_add_root_uid, ids.root[0]))


def make_archive_transform(ids: IdMap) -> EntryTransform:
    """Return a transform that maps an entry's owner from host IDs to namespace IDs."""
    return make_host_to_namespace(ids).translate_entry


def make_extract_transform(ids: IdMap) -> EntryTransform:
    """Return a transform that maps an entry's owner from namespace IDs to host IDs."""
    return make_namespace_to_host(ids).translate_entry


def make_unmapped_to_root_transform(ids: IdMap) -> EntryTransform:
    """Return a transform that replaces IDs unmapped in the engine's namespace with 0."""
    return OwnerTranslation(
        lambda uid, gid: (uid if ids.is_mapped(uid, 0) else 0, gid if ids.is_mapped(0, gid) else 0),
        lambda _, value: value,
    ).translate_entry


def _drop_root_uid(name: str, value: bytes) -> bytes:
    """Drop the root uid from a file capability's xattr (version 3 to 2); keep other xattrs."""
    if name != CAPABILITY_XATTR or len(value) != _REVISION_2_BYTES + _ROOT_UID.size:
        return value
    flags = _MAGIC.unpack_from(value)[0] & 0xFF
    return _MAGIC.pack(_REVISION_2 | flags) + value[_MAGIC.size : _REVISION_2_BYTES]


def _add_root_uid(root_uid: int, name: str, value: bytes) -> bytes:
    """Add `root_uid` to a file capability's xattr (version 2 to 3); keep other xattrs."""
    if name != CAPABILITY_XATTR or len(value) != _REVISION_2_BYTES:
        return value
    flags = _MAGIC.unpack_from(value)[0] & 0xFF
    return _MAGIC.pack(_REVISION_3 | flags) + value[_MAGIC.size :] + _ROOT_UID.pack(root_uid)
