"""Check that hubs on one database have the same keys, so that each accepts the others' tokens.

The database holds only the fingerprints of the first hub's keys.
"""

from hashlib import sha256
from pathlib import Path

from sqlalchemy import Column, Connection, String, Table, select

from sampan.errors import Conflict
from sampan.hub.accounts.signing import KEY_FILE
from sampan.hub.automation import encryption
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.migrations import SchemaPart
from sampan.hub.db.schema import metadata
from sampan.hub.v2.repositories import get_dialect_insert

hub_keys = Table(
    "hub_keys",
    metadata,
    Column("name", String(64), primary_key=True),  # the key's file name in the root
    Column("fingerprint", String(64), nullable=False),
)

SCHEMA_PART = SchemaPart("keys", (hub_keys,))


def check_keys(database: HubDatabase, root: Path) -> None:
    """Record the fingerprints of the token and sealing keys, unless they are recorded already.

    Raises Conflict if a key differs from the recorded one.
    """

    def record_or_compare(connection: Connection) -> None:
        for name in (KEY_FILE, encryption.KEY_FILE):
            fingerprint = sha256((root / name).read_bytes().strip()).hexdigest()
            statement = get_dialect_insert(connection)(hub_keys).values(
                name=name, fingerprint=fingerprint
            )
            connection.execute(statement.on_conflict_do_nothing())
            recorded = select(hub_keys.c.fingerprint).filter_by(name=name)
            if connection.execute(recorded).scalar_one() != fingerprint:
                others = "the other hubs on this database"
                raise Conflict(
                    f"{root / name} differs from that of {others}: replace it with their copy"
                )

    database.write_now(record_or_compare)
