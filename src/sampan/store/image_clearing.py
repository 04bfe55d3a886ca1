"""Remove many images in one commit, for a prune.

Images are processed in order, as if removed one by one, each with all its names. An image with
children loses its names and is marked as released. It is removed with its last child, even if the
children are build cache steps. Multi-platform images have their own rules, and must be removed
individually.
"""

import sqlite3
from collections.abc import Iterable, Sequence

from msgspec import Struct

from sampan.oci.digest import Digest
from sampan.oci.reference import Reference, parse_reference

_HAS_OTHER_PLATFORMS = (
    "SELECT 1 FROM image_members WHERE image != ?1 AND top IN"
    " (SELECT top FROM image_refs WHERE image = ?1 AND top IS NOT NULL"
    " UNION SELECT digest FROM image_digests WHERE image = ?1"
    " UNION SELECT top FROM image_members WHERE image = ?1)"
)

NAMES = (
    "SELECT reference FROM image_refs WHERE image = ?1"
    " UNION ALL SELECT name || '@' || digest FROM image_digests WHERE image = ?1"
)
RELEASE = (
    "UPDATE images SET tagged_ns = -1"
    " WHERE id = ?1 AND EXISTS (SELECT 1 FROM images WHERE parent = ?1)"
)


class Cleared(Struct, frozen=True):
    """The names that one image lost, in order, and whether it was removed."""

    names: Sequence[Reference]
    is_removed: bool


def clear_images(
    cursor: sqlite3.Cursor, identifiers: Iterable[Digest], *, untagged: bool
) -> list[Cleared]:
    """Remove images with their names, stopping before the first that has other platforms.

    With `only_untagged`, tagged images are skipped. Returns one result for each processed image.
    """
    done = []
    for identifier in identifiers:
        if cursor.execute(_HAS_OTHER_PLATFORMS, (identifier,)).fetchone():
            break
        done.append(_clear(cursor, identifier, untagged=untagged))
    return done


def _clear(cursor: sqlite3.Cursor, identifier: Digest, *, untagged: bool) -> Cleared:
    """Delete the image's names and, if it has no children, the image; else mark it released.

    With `only_untagged`, a tagged image is skipped.
    """
    names = parse_names(cursor.execute(NAMES, (identifier,)))
    if untagged and any(name.tag is not None for name in names):
        return Cleared((), is_removed=False)
    cursor.execute("DELETE FROM image_refs WHERE image = ?", (identifier,))
    cursor.execute("DELETE FROM image_digests WHERE image = ?", (identifier,))
    removed = cursor.execute(
        "DELETE FROM images WHERE id = ?1 AND NOT EXISTS (SELECT 1 FROM images WHERE parent = ?1)",
        (identifier,),
    ).rowcount
    cursor.execute(RELEASE, (identifier,))
    return Cleared(names, is_removed=removed > 0)


def parse_names(rows: Iterable[tuple[str]]) -> list[Reference]:
    """Return the references in the rows of `NAMES`, sorted."""
    return sorted((parse_reference(text) for (text,) in rows), key=str)
