"""Find a database's credentials that changed after its volume was initialized.

The official database images read these environment variables only while the data directory is
empty. Previous values come from the update history and from the trash, and never leave this module.
"""

from contextlib import suppress

from sampan.engine.containers import record
from sampan.engine.containers.record import Container
from sampan.engine.diagnosis.environment import parse_environment
from sampan.engine.diagnosis.evidence import ChangedCredential
from sampan.engine.diagnosis.peers import get_display_name
from sampan.engine.trash.rules import CONTAINER
from sampan.engine.trash.store import Trash
from sampan.engine.updates.history.histories import ProjectHistories
from sampan.errors import NotFound
from sampan.lib.concurrency.workers import Workers
from sampan.lib.go.gotime import now_ns
from sampan.lib.structs import BaseComponent
from sampan.lib.units import NANOS
from sampan.volumes.store import VolumeStore

_MAX_CHANGE_AGE_NS = 86400 * NANOS  # an older change has probably been made in the database too
_MYSQL_SETTINGS = ("PASSWORD", "USER", "DATABASE", "ROOT_PASSWORD")
_VARIABLES_BY_DIRECTORY = {
    "/var/lib/mysql": [
        f"{prefix}_{setting}" for setting in _MYSQL_SETTINGS for prefix in ("MYSQL", "MARIADB")
    ],
    "/var/lib/postgresql": ["POSTGRES_PASSWORD", "POSTGRES_USER", "POSTGRES_DB"],
    "/var/lib/postgresql/data": ["POSTGRES_PASSWORD", "POSTGRES_USER", "POSTGRES_DB"],
    "/data/db": ["MONGO_INITDB_ROOT_PASSWORD", "MONGO_INITDB_ROOT_USERNAME"],
}


class _PreviousVersion(BaseComponent):
    removed_ns: int
    environment: dict[str, str]


class CredentialChanges(BaseComponent, kw_only=True):
    histories: ProjectHistories
    trash: Trash
    volumes: VolumeStore
    workers: Workers

    async def find(self, database: Container) -> ChangedCredential | None:
        """Return a recently changed environment variable that the database ignored, or None.

        It is compared with the first previous container that used the same data volume within the
        last day. Both values must be set. Only volumes at a known database's data directory, and
        not newer than the container, are checked.
        """
        current = parse_environment(database.config.Env)
        for mount in database.mounts:
            variables = _VARIABLES_BY_DIRECTORY.get(mount.destination)
            if not variables or mount.type != "volume":
                continue
            volume = await self.workers.run(self.volumes.get, mount.name)
            if volume.created_ns > database.created_ns:
                continue
            since_ns = max(volume.created_ns, now_ns() - _MAX_CHANGE_AGE_NS)
            previous = await self._find_first_environment(database, volume.name, since_ns)
            for variable in variables:
                # Without a value, the previous container may have refused to initialize anything.
                if previous.get(variable) and current.get(variable) not in {
                    None,
                    previous[variable],
                }:
                    return ChangedCredential(get_display_name(database), variable, volume.name)
        return None

    async def _find_first_environment(
        self, database: Container, volume: str, since_ns: int
    ) -> dict[str, str]:
        """Return the environment of the first container to use the volume since `since_ns`.

        Only trashed or replaced containers with the database's name count; empty if there is none.
        """
        versions = await self.workers.run(self._list_trashed, database.display_name, volume)
        for change in await self.histories.describe_changes(database.history_key, failed=False):
            for replaced in change.Replaced:
                host = replaced.Config.HostConfig
                sources = [bind.partition(":")[0] for bind in host.Binds or ()]
                sources += [mount.Source for mount in host.Mounts or ()]
                if replaced.Name == database.display_name and volume in sources:
                    environment = parse_environment(replaced.Config.Env)
                    removed_ns = (change.Time + 1) * NANOS  # `Time` is rounded down
                    versions.append(_PreviousVersion(removed_ns, environment))
        versions = [version for version in versions if version.removed_ns > since_ns]
        first = min(versions, key=lambda version: version.removed_ns, default=None)
        return first.environment if first else {}

    def _list_trashed(self, name: str, volume: str) -> list[_PreviousVersion]:
        """Return the trashed containers of this name that have run with the volume. Blocks."""
        versions = []
        for entry in self.trash.list_entries():
            if entry.kind != CONTAINER or entry.name != name:
                continue
            with suppress(NotFound):  # the trash was emptied meanwhile
                removed = record.decode(self.trash.read_record(entry))
                if removed.state.started_ns and volume in {mount.name for mount in removed.mounts}:
                    environment = parse_environment(removed.config.Env)
                    versions.append(_PreviousVersion(entry.removed_ns, environment))
        return versions
