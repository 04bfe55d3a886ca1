"""List all tables of the hub, and open its database."""

from sampan.hub import keys
from sampan.hub.accounts import schema as accounts
from sampan.hub.automation import schema as automation
from sampan.hub.config import HubConfig
from sampan.hub.contents import schema as contents
from sampan.hub.db import schema
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.migrations import SchemaPart, migrate
from sampan.hub.replication import schema as copying
from sampan.hub.v2 import pulls
from sampan.lib.concurrency.workers import Workers
from sampan.lib.files.private_roots import RootLayout, make_root_private

# in the order of their references; other parts of the hub add theirs at the end
SCHEMA_PARTS: tuple[SchemaPart, ...] = (
    schema.SCHEMA_PART,
    accounts.SCHEMA_PART,
    automation.SCHEMA_PART,
    contents.SCHEMA_PART,
    copying.SCHEMA_PART,
    keys.SCHEMA_PART,
    pulls.SCHEMA_PART,
)

ROOT_LAYOUT = RootLayout(
    mode=0o700,
    patterns=(
        *("hub.db*", "hub.lock", "sweep.lock", "token-key.pem", "sealing.key", "logins.toml"),
        *("known-faults.*", "staging", "gc.json", ".gc.json.*"),
    ),
    directory_markers={
        "blobs": ("sha256", "sha512"),
        "builds": ("scratch", "*.log"),
        "mirror": ("names",),
    },
)


def open_database(config: HubConfig, workers: Workers) -> HubDatabase:
    """Restrict the root's permissions, then connect to the database and migrate it.

    Blocks. Closes the database if the migration fails. Raises NewerSchema or DatabaseUnavailable.
    """
    make_root_private(config.root, ROOT_LAYOUT)
    database = HubDatabase(config.database, workers)
    try:
        migrate(database, SCHEMA_PARTS)
    except BaseException:
        database.close()
        raise
    return database
