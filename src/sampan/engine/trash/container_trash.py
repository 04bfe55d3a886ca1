"""The trash's part in container removal: the `ContainerTrash` of containers/run/deletion.py."""

import logging
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, suppress
from pathlib import Path

from sampan.engine.containers import record
from sampan.engine.containers.kinds import (
    COMPOSE_TEMP_NAME,
    HIDDEN_BY_UPDATE,
    ORDINARY,
    TASK,
    choose_kind,
)
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.trash.rules import CONTAINER, find_client, removing_for
from sampan.engine.trash.store import Trash, plan_entry
from sampan.engine.volumes import VolumeInUse, Volumes
from sampan.errors import InvalidArgument
from sampan.lib.go.gotime import now_ns
from sampan.lib.log import fields
from sampan.logs.archive import MAX_TOTAL_BYTES, ArchivedLog
from sampan.logs.drivers import parse_rotation
from sampan.wire.extensions.labels import COMPOSE_PREFIX, TRASH

log = logging.getLogger(__name__)


class ContainerTrashAdapter(ContainerOperation, kw_only=True):
    trash: Trash
    volumes: Volumes

    async def retain_container(
        self, container: Container, commit: Callable[[], Awaitable[None]]
    ) -> bool:
        """Run `commit` to remove a container; return whether the trash has kept the container.

        The trash doesn't keep a container whose removal is final, whose kind is not trashed, or
        that Compose abandoned. It keeps nothing while it is disabled or the disk is full.
        A service's log is retained separately, also if its container is not.
        """
        if _has_service_log(container) and await self.workers.run(self._retain_log, container):
            self.trash.entries_added.set()
        images = {container.image_id, *(point.image_id for point in container.mounts)} - {""}
        labels = container.control_labels
        entry = plan_entry(CONTAINER, container.id, container, labels, images=tuple(images))
        if entry is None or not container.kind.is_trashed or _is_abandoned(container):
            await commit()
            return False
        async with self.trash.receiving({entry: record.encode(container)}) as trashed:
            await commit()
        return bool(trashed)

    def _retain_log(self, container: Container) -> bool:
        """Archive a container's log, and return whether that was done. Errors are only logged."""
        config = container.host.LogConfig
        try:
            if not self.trash.limits.keep_ns or self.trash.measure_spare_bytes() <= 0:
                return False
            rotation = parse_rotation(config.Type, config.Config or {})
            archived = ArchivedLog(
                id=container.id,
                name=COMPOSE_TEMP_NAME.sub("", container.display_name),
                service=container.service,
                created_ns=container.created_ns,
                removed_ns=now_ns(),
                max_bytes=(rotation.max_size_bytes or MAX_TOTAL_BYTES) * rotation.max_files,
            )
            return self.trash.logs.add(archived, Path(container.log_path))
        except (OSError, InvalidArgument) as error:
            log.warning(fields("trash.log_not_retained", id=container.id, why=error))
            return False

    def retain_volumes(self, container: Container) -> AbstractContextManager[None]:
        """Return a context in which removals go to the trash if the container's removal does."""
        # An update's hidden container has the volumes of the container that was removed with it.
        is_trashed = container.kind.is_trashed or container.kind is HIDDEN_BY_UPDATE
        return removing_for(find_client(container.control_labels) if is_trashed else "")

    async def recover(self) -> set[str]:
        """Recover the trash at startup, and return the IDs of its entries.

        Also finishes removing the anonymous volumes of containers in the trash.
        """
        store = self.volumes.store
        await self.workers.run(self.trash.recover, self.registry, store)
        owners = await self.workers.run(store.list_owners) if self.trash.list_ids() else {}
        for name, owner in owners.items():
            if entry := self.trash.find(owner):
                with removing_for(entry.client), suppress(VolumeInUse):
                    await self.volumes.remove(name)
        return self.trash.list_ids()


def _has_service_log(container: Container) -> bool:
    """Return whether a container has a log file, and is part of a service or of an update."""
    if not container.log_path or container.control_labels.get(TRASH) == "false":
        return False
    kind = choose_kind(container.explicit_labels, auto_remove=container.auto_remove)
    return kind is TASK or (kind is ORDINARY and bool(container.project or container.replacement))


def _is_abandoned(container: Container) -> bool:
    """Return whether Compose created the container as a replacement, and never used it."""
    is_replacement = f"{COMPOSE_PREFIX}replace" in container.control_labels
    has_temp_name = bool(COMPOSE_TEMP_NAME.match(container.name))
    return is_replacement and has_temp_name and not container.state.started_ns
