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

NAMES_QUERY = (
    "SELECT reference FROM image_refs WHERE image = ?1"
    " UNION ALL SELECT name || '@' || digest FROM image_digests WHERE image = ?1"
)
RELEASE_QUERY = (
    "UPDATE images SET tagged_ns = -1"
    " WHERE id = ?1 AND EXISTS (SELECT 1 FROM images WHERE parent = ?1)"
)


class RemovalResult(Struct, frozen=True):
    """The names that one image lost, in order, and whether it was removed."""

    names: Sequence[Reference]
    is_removed: bool


def remove_images(
    cursor: sqlite3.Cursor, image_ids: Iterable[Digest], *, only_untagged: bool
) -> list[RemovalResult]:
    """Remove images with their names, stopping before the first that has other platforms.

    With `only_untagged`, tagged images are skipped. Returns one result for each processed image.
    """
    results = []
    for image_id in image_ids:
        if cursor.execute(_HAS_OTHER_PLATFORMS, (image_id,)).fetchone():
            break
        results.append(_remove_image(cursor, image_id, only_untagged=only_untagged))
    return results


def _remove_image(
    cursor: sqlite3.Cursor, image_id: Digest, *, only_untagged: bool
) -> RemovalResult:
    """Delete the image's names and, if it has no children, the image; else mark it released.

    With `only_untagged`, a tagged image is skipped.
    """
    names = parse_names(cursor.execute(NAMES_QUERY, (image_id,)))
    if only_untagged and any(name.tag is not None for name in names):
        return RemovalResult((), is_removed=False)
    cursor.execute("DELETE FROM image_refs WHERE image = ?", (image_id,))
    cursor.execute("DELETE FROM image_digests WHERE image = ?", (image_id,))
    removed = cursor.execute(
        "DELETE FROM images WHERE id = ?1 AND NOT EXISTS (SELECT 1 FROM images WHERE parent = ?1)",
        (image_id,),
    ).rowcount
    cursor.execute(RELEASE_QUERY, (image_id,))
    return RemovalResult(names, is_removed=removed > 0)


def parse_names(rows: Iterable[tuple[str]]) -> list[Reference]:
    """Return the references in the rows of `NAMES_QUERY`, sorted."""
    return sorted((parse_reference(text) for (text,) in rows), key=str)
