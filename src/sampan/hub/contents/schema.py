"""The tables of images' packages.

    scans --< packages        by the digest of a platform's manifest, whichever repositories have it

A scan's row exists once the image has been read; `problem` says why nothing was found in it.
"""

from sqlalchemy import BigInteger, Column, ForeignKey, Index, Integer, String, Table, Text

from sampan.hub.db.migrations import SchemaPart
from sampan.hub.db.schema import DIGEST_LENGTH, metadata

NAME_MOST = 255  # maximum length of a name or version; no real package exceeds it

scans = Table(
    "scans",
    metadata,
    Column("digest", String(DIGEST_LENGTH), primary_key=True),
    Column("scanned_ns", BigInteger, nullable=False),
    Column("distribution", String(NAME_MOST), nullable=False),  # ID in os-release
    Column("release", String(NAME_MOST), nullable=False),  # VERSION_ID in os-release
    Column("title", String(NAME_MOST), nullable=False),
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
    Column("name", String(NAME_MOST), nullable=False),
    Column("version", String(NAME_MOST), nullable=False),
    Column("origin", String(NAME_MOST), nullable=False),  # the source package, or the name again
    Column("origin_version", String(NAME_MOST), nullable=False),
    Index("packages_by_name", "name", "version"),
    Index("packages_by_origin", "origin", "version"),
)

PART = SchemaPart("contents", (scans, packages))
