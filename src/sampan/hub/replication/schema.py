"""The table of replication rules. Times are nanoseconds since the epoch.

`due_ns` is the time of the next run, or NULL if only a push or a user triggers one. `claimed_ns` is
set and renewed during a run, so that hubs sharing a database do not run the same rule.
"""

from sqlalchemy import BigInteger, Boolean, Column, Integer, String, Table, Text, false

from sampan.hub.db.migrations import SchemaPart
from sampan.hub.db.schema import Identifier, metadata
from sampan.hub.retention.pattern_migration import migrate_replication_rules

copies = Table(
    "copies",
    metadata,
    Column("id", Identifier, primary_key=True),
    Column("name", String(100), nullable=False, unique=True),
    Column("source", String(255), nullable=False),
    Column("target", String(255), nullable=False),
    Column("tags", Text, nullable=False),  # patterns, one per line
    Column("every_s", BigInteger, nullable=False),  # 0: no schedule
    Column("at_push", Boolean, nullable=False),
    Column("username", String(255), nullable=False),
    Column("secret", Text, nullable=False),  # encrypted
    Column("creator", String(255), nullable=False),  # the rule runs with this account's permissions
    Column("is_active", Boolean, nullable=False, server_default=false()),
    Column("due_ns", BigInteger),
    Column("claimed_ns", BigInteger),
    Column("begun_ns", BigInteger, nullable=False, server_default="0"),
    Column("ended_ns", BigInteger, nullable=False, server_default="0"),
    Column("copied", Integer, nullable=False, server_default="0"),
    Column("problem", Text, nullable=False, server_default=""),
    Column("log", Text, nullable=False, server_default=""),
    sqlite_autoincrement=True,
)

SCHEMA_PART = SchemaPart("copies", (copies,), steps=(migrate_replication_rules,))
