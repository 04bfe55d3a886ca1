"""Block container starts on the data that unfinished restores have yet to write.

The daemon does this before restart policies act, when the rest of this package isn't loaded yet.
"""

from collections.abc import Sequence

from sampan.engine.backups.restore_record import RestoreRecord
from sampan.engine.containers.claims.claims import DataClaims, UnrestoredData


async def block_unrestored(claims: DataClaims, records: Sequence[RestoreRecord]) -> None:
    """Refuse starts on the pending data of these restores, and allow them on all other data.

    Data whose location cannot be resolved is not blocked.
    """
    located = {data.location.name: data.location for data in claims.unrestored}
    unrestored = []
    for record in reversed(records):  # a refusal names the latest restore
        for item in record.blocked:
            location = located.get(item.volume or item.name)
            location = location or await claims.users.resolve_source(
                volume=item.volume, path=item.name
            )
            if location:
                unrestored.append(
                    UnrestoredData(location, record.backup, record.state == "running")
                )
    claims.unrestored = unrestored
