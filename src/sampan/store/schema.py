"""The metadata schema and its migrations.

`PRAGMA user_version` counts the applied migrations. Each runs in its own transaction, which also
updates the count. A file from a newer version is rejected.

    documents       one row per container, network, volume, ...: an opaque body by kind and id
    snapshots       layers (committed, named by chain id) and writable layers (active)
    images          image id -> manifest, layers, chain; the config's bytes are in the content store
    image_refs      canonical name:tag -> image
    image_digests   name@digest under which a registry knows the image
    image_members   the images of each root manifest (`top`); its names mean the `chosen` one
"""

import sqlite3

from sampan.errors import Unsupported

MIGRATIONS: tuple[str, ...] = (
    """
    CREATE TABLE documents (
        kind TEXT NOT NULL,
        id TEXT NOT NULL,
        body BLOB NOT NULL,
        PRIMARY KEY (kind, id)
    ) STRICT;
    CREATE TABLE snapshots (
        key TEXT PRIMARY KEY,
        parent TEXT REFERENCES snapshots (key),
        committed INTEGER NOT NULL,
        directory TEXT NOT NULL UNIQUE,
        size_bytes INTEGER NOT NULL,
        inodes INTEGER NOT NULL,
        created_ns INTEGER NOT NULL
    ) STRICT;
    CREATE INDEX snapshots_by_parent ON snapshots (parent);
    CREATE TABLE images (
        id TEXT PRIMARY KEY,
        manifest BLOB,
        layers BLOB NOT NULL,
        chain_id TEXT,
        size_bytes INTEGER NOT NULL,
        parent TEXT,
        created_ns INTEGER NOT NULL,
        tagged_ns INTEGER NOT NULL,
        built_here INTEGER NOT NULL
    ) STRICT;
    CREATE INDEX images_by_parent ON images (parent);
    CREATE TABLE image_refs (
        reference TEXT PRIMARY KEY,
        image TEXT NOT NULL REFERENCES images (id) ON DELETE CASCADE
    ) STRICT;
    CREATE INDEX image_refs_by_image ON image_refs (image);
    CREATE TABLE image_digests (
        name TEXT NOT NULL,
        digest TEXT NOT NULL,
        image TEXT NOT NULL REFERENCES images (id) ON DELETE CASCADE,
        PRIMARY KEY (name, digest)
    ) STRICT;
    CREATE INDEX image_digests_by_image ON image_digests (image);
    """,
    """
    ALTER TABLE image_refs ADD COLUMN top TEXT;
    CREATE INDEX image_refs_by_top ON image_refs (top);
    CREATE INDEX image_digests_by_digest ON image_digests (digest);
    CREATE TABLE image_members (
        top TEXT NOT NULL,
        manifest TEXT NOT NULL,
        image TEXT NOT NULL REFERENCES images (id) ON DELETE CASCADE,
        chosen INTEGER NOT NULL,
        PRIMARY KEY (top, manifest)
    ) STRICT;
    CREATE INDEX image_members_by_image ON image_members (image);
    """,
)


def read_version(connection: sqlite3.Connection) -> int:
    """Return the file's version, changing nothing. Raises Unsupported for a newer one."""
    version: int = connection.execute("PRAGMA user_version").fetchone()[0]
    if version > len(MIGRATIONS):
        raise Unsupported(
            f"the data root was written by a newer version (schema {version})",
            hint="upgrade, or use another --data-root",
        )
    return version


def migrate(connection: sqlite3.Connection) -> None:
    """Apply all pending migrations. Raises Unsupported for a newer schema."""
    version = read_version(connection)
    for number, script in enumerate(MIGRATIONS[version:], start=version + 1):
        connection.executescript(f"BEGIN IMMEDIATE;{script}PRAGMA user_version = {number};COMMIT;")
