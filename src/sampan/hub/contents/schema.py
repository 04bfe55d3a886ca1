"""The tables of images' packages.

    scans --< packages        by the digest of a platform's manifest, whichever repositories have it

A scan's row exists once the image has been read; `problem` says why nothing was found in it.
"""

from sqlalchemy import BigInteger, Column, ForeignKey, Index, Integer, String, Table, Text

from sampan.hub.db.migrations import SchemaPart
from sampan.hub.db.schema import DIGEST_LENGTH, metadata

MAX_NAME_LENGTH = 255  # maximum length of a name or version; no real package exceeds it

scans = Table(
    "scans",
    metadata,
    Column("digest", String(DIGEST_LENGTH), primary_key=True),
    Column("scanned_ns", BigInteger, nullable=False),
    Column("distribution", String(MAX_NAME_LENGTH), nullable=False),  # ID in os-release
    Column("release", String(MAX_NAME_LENGTH), nullable=False),  # VERSION_ID in os-release
    Column("title", String(MAX_NAME_LENGTH), nullable=False),
    Column("problem", Text, nullable=False),
)

packages = Table(
    "packages",
    metadata,
    Column(
        "digest",
        String(DIGEST_LENGTH),
        ForeignKey("scans.digest", ondelete="CASCADE"),
        primary_key=True,
    ),
    Column("number", Integer, primary_key=True),
    Column("kind", String(16), nullable=False),
    Column("name", String(MAX_NAME_LENGTH), nullable=False),
    Column("version", String(MAX_NAME_LENGTH), nullable=False),
    # The source package, or the name again.
    Column("origin", String(MAX_NAME_LENGTH), nullable=False),
    Column("origin_version", String(MAX_NAME_LENGTH), nullable=False),
    Index("packages_by_name", "name", "version"),
    Index("packages_by_origin", "origin", "version"),
)

SCHEMA_PART = SchemaPart("contents", (scans, packages))
