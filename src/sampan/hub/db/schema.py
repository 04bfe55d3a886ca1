"""The registry's tables. Times are nanoseconds since the epoch.

    namespaces --< repositories --< repository_blobs >-- blobs        what a repository may read
                              |---< manifests --< manifest_references  blobs and child manifests
                              |---< tags          (name -> manifest)
                              |---< former_names  (redirect until the name is reused)
                              |---< uploads       (bytes in the root's staging/ID)
                              `---< push_events   (outbox of pushed tags)

A manifest's bytes are kept here, so a push becomes visible in one transaction: manifest, its
references, the tag and the event. A blob's bytes are with the storage driver.

There is no stored count of references: it is `manifest_references` joined by an index, so it can't
drift from the truth. `touched_ns` is the lease of a push in progress (see v2/gc.py): whoever relies
on a blob, a link to one or a manifest renews it in the transaction that relies on it, and resets
`is_released` (see v2/releases.py). Deleting a repository's row deletes all of its rows here.
"""

from sqlalchemy import (
    BigInteger,
    Boolean,
    Column,
    Connection,
    ForeignKey,
    ForeignKeyConstraint,
    Index,
    Integer,
    LargeBinary,
    MetaData,
    PrimaryKeyConstraint,
    String,
    Table,
    Text,
    UniqueConstraint,
    false,
)
from sqlalchemy.types import TypeEngine

from sampan.hub.db.migrations import SchemaPart, make_step
from sampan.hub.retention.pattern_migration import migrate_tag_rules

metadata = MetaData()  # of all parts of the hub: accounts and webhooks add theirs

Identifier = BigInteger().with_variant(Integer, "sqlite")  # SQLite auto-numbers only INTEGER

DIGEST_LENGTH = 140  # sha512 and its prefix
# states of a blob: see v2/gc.py
# PENDING: the row exists, but the bytes may not be in storage yet.
PENDING = "arriving"
LIVE = "live"
DELETING = "deleting"
BLOB = "blob"
MANIFEST = "manifest"
USER = "user"
ORGANISATION = "organisation"


def _make_sorted_text(length: int) -> TypeEngine[str]:
    """Return a text type that sorts by bytes in both databases, as pagination requires."""
    return String(length).with_variant(String(length, collation="C"), "postgresql")


def make_foreign_key(
    name: str, target: str, *, primary_key: bool = False, nullable: bool = False
) -> Column[int]:
    """Make a foreign key column whose rows are deleted with the row that they refer to."""
    key = ForeignKey(target, ondelete="CASCADE")
    return Column(name, Identifier, key, primary_key=primary_key, nullable=nullable)


def _make_digest_column(name: str = "digest", *, primary_key: bool = False) -> Column[str]:
    return Column(name, String(DIGEST_LENGTH), primary_key=primary_key, nullable=False)


def _make_released_flag() -> Column[bool]:
    """Build the column that marks removed content which no longer counts against a quota."""
    return Column("is_released", Boolean, nullable=False, server_default=false())


namespaces = Table(
    "namespaces",
    metadata,
    Column("id", Identifier, primary_key=True),
    Column("name", _make_sorted_text(255), nullable=False, unique=True),
    Column("kind", String(16), nullable=False),  # USER or ORGANISATION
    Column("created_ns", BigInteger, nullable=False),
    Column("quota_bytes", BigInteger),  # NULL: the hub's default; 0: unlimited
    Column("retention", Text),  # see retention/rules.py
)

repositories = Table(
    "repositories",
    metadata,
    Column("id", Identifier, primary_key=True),
    Column("namespace_id", Identifier, ForeignKey("namespaces.id"), nullable=False),
    Column("name", _make_sorted_text(255), nullable=False),  # without the namespace
    Column("is_private", Boolean, nullable=False, server_default=false()),
    Column("description", String(255), nullable=False, server_default=""),
    Column("full_description", Text, nullable=False, server_default=""),
    Column("created_ns", BigInteger, nullable=False),
    Column("updated_ns", BigInteger, nullable=False),  # the last push or change of settings
    Column("pull_count", BigInteger, nullable=False, server_default="0"),
    Column("star_count", BigInteger, nullable=False, server_default="0"),
    # Created by a push that has not stored a manifest yet; hidden from all users.
    Column("is_pending", Boolean, nullable=False, server_default=false()),
    Column("immutable_tags", Text),  # see retention/rules.py
    Column("retention", Text),
    UniqueConstraint("namespace_id", "name"),
)

# Previous names of renamed or transferred repositories.
former_names = Table(
    "former_names",
    metadata,
    make_foreign_key("namespace_id", "namespaces.id"),
    Column("name", _make_sorted_text(255), nullable=False),
    make_foreign_key("repository_id", "repositories.id"),
    PrimaryKeyConstraint("namespace_id", "name"),
    Index("former_names_by_repository", "repository_id"),
)

blobs = Table(
    "blobs",
    metadata,
    _make_digest_column(primary_key=True),
    Column("size", BigInteger, nullable=False),
    Column("state", String(16), nullable=False, server_default=LIVE),
    Column("created_ns", BigInteger, nullable=False),
    Column("touched_ns", BigInteger, nullable=False),
)

repository_blobs = Table(
    "repository_blobs",
    metadata,
    make_foreign_key("repository_id", "repositories.id", primary_key=True),
    Column("digest", String(DIGEST_LENGTH), ForeignKey("blobs.digest"), primary_key=True),
    Column("touched_ns", BigInteger, nullable=False),
    _make_released_flag(),
    Index("repository_blobs_by_digest", "digest"),
)

manifests = Table(
    "manifests",
    metadata,
    make_foreign_key("repository_id", "repositories.id", primary_key=True),
    _make_digest_column(primary_key=True),
    Column("media_type", String(255), nullable=False),
    Column("size", BigInteger, nullable=False),  # of the manifest itself
    Column("payload", LargeBinary, nullable=False),
    Column("subject_digest", String(DIGEST_LENGTH)),
    Column("artifact_type", String(255), nullable=False, server_default=""),
    Column("config_digest", String(DIGEST_LENGTH)),
    Column("image_size", BigInteger, nullable=False, server_default="0"),  # config and layers
    Column("os", String(64), nullable=False, server_default=""),  # empty for an index
    Column("architecture", String(64), nullable=False, server_default=""),
    Column("variant", String(64), nullable=False, server_default=""),
    Column("pusher", String(255)),
    Column("pushed_ns", BigInteger, nullable=False),
    Column("touched_ns", BigInteger, nullable=False),
    _make_released_flag(),
    Index("manifests_by_subject", "repository_id", "subject_digest"),
)

manifest_references = Table(
    "manifest_references",
    metadata,
    make_foreign_key("repository_id", "repositories.id", primary_key=True),
    _make_digest_column("manifest_digest", primary_key=True),
    Column("kind", String(16), primary_key=True),  # BLOB or MANIFEST
    _make_digest_column("target_digest", primary_key=True),
    ForeignKeyConstraint(
        ["repository_id", "manifest_digest"],
        ["manifests.repository_id", "manifests.digest"],
        ondelete="CASCADE",
    ),
    Index("manifest_references_by_target", "repository_id", "target_digest", "kind"),
)

tags = Table(
    "tags",
    metadata,
    make_foreign_key("repository_id", "repositories.id", primary_key=True),
    Column("name", _make_sorted_text(128), primary_key=True),
    _make_digest_column(),
    Column("pusher", String(255)),
    Column("pushed_ns", BigInteger, nullable=False),
    Column("pulled_ns", BigInteger),
    ForeignKeyConstraint(
        ["repository_id", "digest"], ["manifests.repository_id", "manifests.digest"]
    ),
    Index("tags_by_digest", "repository_id", "digest"),
)

uploads = Table(
    "uploads",
    metadata,
    Column("id", String(64), primary_key=True),
    make_foreign_key("repository_id", "repositories.id"),
    Column("started_ns", BigInteger, nullable=False),
    Index("uploads_by_repository", "repository_id"),
)

push_events = Table(
    "push_events",
    metadata,
    # increasing; consumers track the ID or delete the row
    Column("id", Identifier, primary_key=True),
    make_foreign_key("repository_id", "repositories.id"),
    Column("tag", String(128), nullable=False),
    _make_digest_column(),
    Column("media_type", String(255), nullable=False),
    Column("pusher", String(255)),
    Column("time_ns", BigInteger, nullable=False),
    Index("push_events_by_repository", "repository_id"),
    sqlite_autoincrement=True,  # IDs are never reused, even after the newest rows are consumed
)


audit_log = Table(
    "audit_log",
    metadata,
    Column("id", Identifier, primary_key=True),  # increasing
    Column("time_ns", BigInteger, nullable=False),
    Column("action", String(64), nullable=False),  # see audit/entries.py
    # names, because entries outlive their subjects
    Column("namespace", String(255), nullable=False),
    Column("name", String(255), nullable=False),
    Column("actor", String(255), nullable=False),
    Column("address", String(64), nullable=False),
    Column("token", String(100), nullable=False),  # label of the access token
    Column("data", Text, nullable=False),  # JSON
    Index("audit_log_by_namespace", "namespace", "id"),
    Index("audit_log_by_time", "time_ns"),
    sqlite_autoincrement=True,
)


_ADD_QUOTA = make_step("ALTER TABLE namespaces ADD COLUMN quota_bytes BIGINT")
_ADD_PENDING = make_step(
    "ALTER TABLE repositories ADD COLUMN is_pending BOOLEAN DEFAULT false NOT NULL",
    "ALTER TABLE manifests ADD COLUMN is_released BOOLEAN DEFAULT false NOT NULL",
    "ALTER TABLE repository_blobs ADD COLUMN is_released BOOLEAN DEFAULT false NOT NULL",
)
_ADD_RULES = make_step(
    "ALTER TABLE namespaces ADD COLUMN retention TEXT",
    "ALTER TABLE repositories ADD COLUMN immutable_tags TEXT",
    "ALTER TABLE repositories ADD COLUMN retention TEXT",
)


def _add_former_names(connection: Connection) -> None:
    """Migrate the schema: add the table of repositories' former names."""
    name = "VARCHAR(255)"
    if connection.dialect.name == "postgresql":
        name += ' COLLATE "C"'
    connection.exec_driver_sql(
        "CREATE TABLE former_names ("
        "namespace_id BIGINT NOT NULL REFERENCES namespaces (id) ON DELETE CASCADE, "
        f"name {name} NOT NULL, "
        "repository_id BIGINT NOT NULL REFERENCES repositories (id) ON DELETE CASCADE, "
        "PRIMARY KEY (namespace_id, name))"
    )
    connection.exec_driver_sql(
        "CREATE INDEX former_names_by_repository ON former_names (repository_id)"
    )


def _add_audit_log(connection: Connection) -> None:
    """Migrate the schema: add the audit log's table and indexes."""
    key = "INTEGER PRIMARY KEY AUTOINCREMENT"
    if connection.dialect.name == "postgresql":
        key = "BIGSERIAL PRIMARY KEY"
    connection.exec_driver_sql(
        f"CREATE TABLE audit_log (id {key}, time_ns BIGINT NOT NULL, action VARCHAR(64) NOT NULL, "
        "namespace VARCHAR(255) NOT NULL, name VARCHAR(255) NOT NULL, actor VARCHAR(255) NOT NULL, "
        "address VARCHAR(64) NOT NULL, token VARCHAR(100) NOT NULL, data TEXT NOT NULL)"
    )
    connection.exec_driver_sql("CREATE INDEX audit_log_by_namespace ON audit_log (namespace, id)")
    connection.exec_driver_sql("CREATE INDEX audit_log_by_time ON audit_log (time_ns)")


SCHEMA_PART = SchemaPart(
    "registry",
    (
        namespaces,
        repositories,
        former_names,
        blobs,
        repository_blobs,
        manifests,
        manifest_references,
        tags,
        uploads,
        push_events,
        audit_log,
    ),
    steps=(
        _ADD_QUOTA,
        _ADD_PENDING,
        _add_former_names,
        _ADD_RULES,
        _add_audit_log,
        migrate_tag_rules,
    ),
)
