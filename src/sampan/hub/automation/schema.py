"""The tables of webhooks and automated builds. Times are nanoseconds since the epoch.

    repositories --+--< webhooks --< webhook_deliveries --< webhook_attempts
                   |--- build_sources --+--< build_rules
                   |                    `--< build_source_refs   (what polling has seen)
                   `--< builds                                   (queue and history)

A delivery's payload is made once, with the row: retries send equal bytes. `next_try_ns` is when it
is due; NULL once it has finished. Secrets (of webhooks, deploy keys, build arguments) are encrypted
with a key that isn't in the database (encryption.py).
"""

from sqlalchemy import (
    BigInteger,
    Boolean,
    Column,
    Connection,
    ForeignKey,
    Index,
    Integer,
    String,
    Table,
    Text,
    UniqueConstraint,
    false,
    true,
)

from sampan.hub.db.migrations import SchemaPart
from sampan.hub.db.schema import DIGEST_LENGTH, Identifier, make_foreign_key, metadata

webhooks = Table(
    "webhooks",
    metadata,
    Column("id", Identifier, primary_key=True),
    make_foreign_key("repository_id", "repositories.id"),
    Column("name", String(100), nullable=False),
    Column("url", Text, nullable=False),
    Column("secret", Text, nullable=False),  # encrypted
    Column("is_active", Boolean, nullable=False, server_default=true()),
    # The account or organisation whose rights the webhook uses (rights.py).
    Column("creator", String(255), nullable=False, server_default=""),
    Column("created_ns", BigInteger, nullable=False),
    UniqueConstraint("repository_id", "name"),
    sqlite_autoincrement=True,
)

webhook_deliveries = Table(
    "webhook_deliveries",
    metadata,
    Column("id", String(36), primary_key=True),
    make_foreign_key("webhook_id", "webhooks.id"),
    Column("event", String(16), nullable=False),
    Column("tag", String(128), nullable=False),
    Column("payload", Text, nullable=False),
    Column("state", String(16), nullable=False),
    Column("attempts", Integer, nullable=False, server_default="0"),  # attempts started
    Column("created_ns", BigInteger, nullable=False),
    Column("next_try_ns", BigInteger),
    Column("finished_ns", BigInteger),
    Column("replay_of", String(36)),
    Index("webhook_deliveries_by_webhook", "webhook_id", "created_ns"),
    Index("webhook_deliveries_due", "state", "next_try_ns"),
)

webhook_attempts = Table(
    "webhook_attempts",
    metadata,
    Column(
        "delivery_id",
        String(36),
        ForeignKey("webhook_deliveries.id", ondelete="CASCADE"),
        primary_key=True,
    ),
    Column("number", Integer, primary_key=True),
    Column("started_ns", BigInteger, nullable=False),
    Column("latency_ns", BigInteger),  # NULL: in progress, or interrupted by a crash
    Column("status", Integer),
    Column("error", String(255), nullable=False, server_default=""),
    Column("response", Text, nullable=False, server_default=""),
)

build_sources = Table(
    "build_sources",
    metadata,
    make_foreign_key("repository_id", "repositories.id", primary_key=True),
    Column("url", Text, nullable=False),
    Column("trigger_id", String(36), nullable=False, unique=True),
    Column("trigger_secret", Text, nullable=False),  # encrypted
    Column("deploy_key", Text, nullable=False, server_default=""),  # encrypted; "" without one
    Column("deploy_key_public", Text, nullable=False, server_default=""),
    Column("arguments", Text, nullable=False),  # encrypted JSON object
    Column("poll_s", BigInteger, nullable=False, server_default="0"),  # 0: isn't polled
    Column("polled_ns", BigInteger, nullable=False, server_default="0"),
    Column("poll_error", String(255), nullable=False, server_default=""),
    # The account or organisation whose rights the builds use (rights.py).
    Column("linked_by", String(255), nullable=False),
    Column("created_ns", BigInteger, nullable=False),
)

build_rules = Table(
    "build_rules",
    metadata,
    Column("id", Identifier, primary_key=True),
    make_foreign_key("repository_id", "build_sources.repository_id"),
    Column("position", Integer, nullable=False),
    Column("source_type", String(8), nullable=False),
    Column("source", String(255), nullable=False),
    Column("docker_tag", String(255), nullable=False),
    Column("dockerfile", String(255), nullable=False),
    Column("build_context", String(255), nullable=False),
    Column("autobuild", Boolean, nullable=False, server_default=true()),
    Column("build_caching", Boolean, nullable=False, server_default=true()),
    Index("build_rules_by_repository", "repository_id", "position"),
)

build_source_refs = Table(
    "build_source_refs",
    metadata,
    make_foreign_key("repository_id", "build_sources.repository_id", primary_key=True),
    Column("ref", String(255), primary_key=True),
    Column("commit", String(64), nullable=False),
)

builds = Table(
    "builds",
    metadata,
    Column("id", Identifier, primary_key=True),
    make_foreign_key("repository_id", "repositories.id"),
    Column("trigger", String(16), nullable=False),
    Column("requested_by", String(255), nullable=False, server_default=""),
    Column("source_type", String(8), nullable=False),
    Column("source_ref", String(255), nullable=False),
    Column("commit", String(64), nullable=False, server_default=""),
    Column("tag", String(128), nullable=False),
    Column("dockerfile", String(255), nullable=False),
    Column("build_context", String(255), nullable=False),
    Column("build_caching", Boolean, nullable=False, server_default=true()),
    Column("state", String(16), nullable=False),
    Column("reason", String(1024), nullable=False, server_default=""),
    Column("attempts", Integer, nullable=False, server_default="0"),
    Column("cancel_requested", Boolean, nullable=False, server_default=false()),
    Column("digest", String(DIGEST_LENGTH), nullable=False, server_default=""),
    Column("created_ns", BigInteger, nullable=False),
    Column("started_ns", BigInteger),
    Column("finished_ns", BigInteger),
    Index("builds_by_repository", "repository_id", "id"),
    Index("builds_by_state", "state", "id"),
    sqlite_autoincrement=True,  # IDs name log files and must not be reused
)


def _transfer_webhooks_to_organisations(connection: Connection) -> None:
    """Migrate: give webhooks that owners and editors made to their organisation."""
    connection.exec_driver_sql(
        "UPDATE webhooks SET creator = ("
        "SELECT n.name FROM repositories r JOIN namespaces n ON n.id = r.namespace_id "
        "WHERE r.id = webhooks.repository_id) "
        "WHERE EXISTS (SELECT 1 FROM repositories r "
        "JOIN organisation_members m ON m.organisation_id = r.namespace_id "
        "JOIN namespaces a ON a.id = m.account_id "
        "WHERE r.id = webhooks.repository_id AND a.name = webhooks.creator "
        "AND m.role IN ('owner', 'editor'))"
    )


SCHEMA_PART = SchemaPart(
    "automation",
    (
        webhooks,
        webhook_deliveries,
        webhook_attempts,
        build_sources,
        build_rules,
        build_source_refs,
        builds,
    ),
    steps=(_transfer_webhooks_to_organisations,),
)
