"""Images that a prune removed while the trash needs them (engine/trash/sweeper.py decides).

Before deletion, an image's rows, including names and other platforms, are copied to a document of
kind "pruned-image". No command shows the image, but garbage collection retains its parts while the
document exists. Methods block; the caller serializes changes to each document.
"""

import json
from collections.abc import Collection, Sequence

import msgspec

from sampan.store.image_rows import RECLAIM_QUERY
from sampan.store.image_uses import ImageUses
from sampan.store.metadata import Database, Documents


class PrunedImage(msgspec.Struct, frozen=True):
    """The rows of one image and of its other platforms, by table (schema.py).

    `parts` are the blobs and layers that they use (image_uses.py).
    """

    images: frozenset[tuple[str, bytes | None, bytes, str | None, int, str | None, int, int, int]]
    image_refs: frozenset[tuple[str, str, str | None]]
    image_digests: frozenset[tuple[str, str, str]]
    image_members: frozenset[tuple[str, str, str, int]]
    parts: frozenset[str]

    @property
    def image_ids(self) -> set[str]:
        return {row[0] for row in self.images}


_IMAGE_COLUMN_BY_TABLE = {"images": "id"} | dict.fromkeys(
    PrunedImage.__struct_fields__[1:4], "image"
)
_CLEAR_MISSING_PARENT_SQL = (
    "UPDATE images SET parent = NULL WHERE id = ? AND parent NOT IN (SELECT id FROM images)"
)


class PrunedImages:
    def __init__(self, database: Database, uses: ImageUses) -> None:
        self._database = database
        self._uses = uses
        self._documents = Documents(database, "pruned-image")

    def read_all(self) -> dict[str, PrunedImage]:
        """Return the documents, by the id of the image that was listed."""
        rows = self._documents.list_all()
        return {key: msgspec.json.decode(body, type=PrunedImage) for key, body in rows}

    def retain(self, image: str, others: Collection[str]) -> None:
        """Copy the rows of an image and its other platforms into the image's document.

        Merges them with the rows of an existing document. Durable on return.
        """
        image_ids = [image, *others]
        query = "SELECT * FROM {} WHERE {} IN (SELECT value FROM json_each(?))"
        rows = [
            frozenset(self._database.query(query.format(*table), (json.dumps(image_ids),)))
            for table in _IMAGE_COLUMN_BY_TABLE.items()
        ]
        roots = {row[2] for row in rows[1]} | {row[1] for row in rows[2]}
        rows.append(
            frozenset(self._uses.list_parts([*image_ids, *roots, *(r[0] for r in rows[3])]))
        )
        for body in self._documents.get_many([image]).values():
            previous = msgspec.structs.astuple(msgspec.json.decode(body, type=PrunedImage))
            rows = [new | old for new, old in zip(rows, previous, strict=True)]
        self._documents.put(image, msgspec.json.encode(PrunedImage(*rows)))

    def restore(self, pruned: PrunedImage) -> None:
        """Reinsert the rows, except reassigned names.

        The caller must lease the parts. Missing parents are cleared, and released images become
        owned again. The document remains until `release`.
        """
        with self._database.transaction() as cursor:
            for table in _IMAGE_COLUMN_BY_TABLE:
                for row in getattr(pruned, table):
                    placeholders = ", ".join("?" * len(row))
                    cursor.execute(f"INSERT OR IGNORE INTO {table} VALUES ({placeholders})", row)  # noqa: S608 - ours
            for row in pruned.images:
                cursor.execute(_CLEAR_MISSING_PARENT_SQL, row[:1])
                cursor.execute(RECLAIM_QUERY, (row[7], row[0]))

    def release(self, keys: Sequence[str]) -> None:
        """Delete documents; the next collection frees the parts that nothing else uses."""
        for key, body in self._documents.get_many(keys).items():
            self._documents.remove(key)
            self._uses.release(msgspec.json.decode(body, type=PrunedImage).parts)
