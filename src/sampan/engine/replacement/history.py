"""The last changes of each Compose project, with what it takes to make their containers again.

A client notes a change before it begins, so that no crash loses it. A noted container counts as
replaced once it is gone; the next note drops those that still exist. A history ends with its
project's last container: a rollback after `down` and `up` would go to some much older version.
"""

import asyncio
import time
from collections.abc import Sequence

import msgspec
from msgspec import field

from sampan.engine.containers.record import RETIRED, Container
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.events import EngineEvent
from sampan.lib.go import gotime
from sampan.lib.ids import short
from sampan.store.metadata import Documents
from sampan.wire.containers import CreateRequest, NetworkingRequest
from sampan.wire.replacement import ProjectChange, ReplacedContainer

KIND = "project-history"  # of the documents
KEPT = 10
IMAGES_KEPT_S = 30 * 86400  # but for those of the last change
_PROJECT = "com.docker.compose.project"


class ProjectHistories(ContainerVerb, kw_only=True):
    """The histories of all projects. Call `load` before anything else."""

    documents: Documents
    _changes: dict[str, Sequence[ProjectChange]] = field(default_factory=dict)
    _writing: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def load(self) -> None:
        for project, body in await self.workers.run(self.documents.all):
            self._changes[project] = msgspec.json.decode(body, type=list[ProjectChange])
            self._forget_if_gone(project)
        self.events.observers.append(self._observe)

    def _observe(self, event: EngineEvent) -> None:
        if (event.type, event.action) == ("container", "destroy"):
            self._forget_if_gone(event.attributes.get(_PROJECT, ""))

    def _forget_if_gone(self, project: str) -> None:
        if project in self._changes and not any(
            one.own_labels.get(_PROJECT) == project for one in self.registry.list()
        ):
            del self._changes[project]
            self.background.spawn(self._erase(project), what=f"forget the history of {project}")

    async def _erase(self, project: str) -> None:
        async with self._writing:
            await self.workers.run(self.documents.remove, project)

    def list_changes(self, project: str) -> list[ProjectChange]:
        """Return the last changes that replaced a container, oldest first."""
        found = [
            msgspec.structs.replace(change, Replaced=gone)
            for change in self._changes.get(project, ())
            if (gone := [one for one in change.Replaced if self._is_replaced(one.Id)])
        ]
        return found[-KEPT:]

    async def note_change(self, project: str, command: str, containers: Sequence[str]) -> None:
        """Note containers that are about to be replaced, if any. Raises NoSuchContainer."""
        async with self._writing:
            changes = self.list_changes(project)
            if containers:
                change = ProjectChange(
                    Number=changes[-1].Number + 1 if changes else 1,
                    Time=int(time.time()),
                    Command=command,
                    Replaced=[_describe(self.registry.get(one)) for one in containers],
                )
                changes.append(change)
            if changes != self._changes.get(project, []):
                await self.workers.run(self.documents.put, project, msgspec.json.encode(changes))
                self._changes[project] = changes

    def map_images(self) -> dict[str, int]:
        """Map the images that a rollback may need to how many changes ago they were replaced."""
        since_s = gotime.now_ns() // gotime.NANOS - IMAGES_KEPT_S
        found = [
            (ago, image)
            for noted in self._changes.values()
            for done in [[c for c in noted if any(self._is_replaced(one.Id) for one in c.Replaced)]]
            for ago, change in [*enumerate(reversed(done)), *enumerate(noted[-1:])]
            if not ago or change.Time > since_s
            for replaced in change.Replaced
            for image in replaced.Images
        ]
        return {image: ago for ago, image in sorted(found, reverse=True)}

    def _is_replaced(self, identifier: str) -> bool:
        found = self.registry.find(identifier)
        return found is None or bool(found.succession and found.succession.role == RETIRED)


def _describe(container: Container) -> ReplacedContainer:
    """Return the request that makes the container again from the same image."""
    config = msgspec.structs.asdict(container.config)
    config["Labels"] = dict(container.own_labels)
    if config["Hostname"] == short(container.id):
        config["Hostname"] = ""
    asked = {name: one.asked for name, one in container.networks.items()}
    return ReplacedContainer(
        Id=container.id,
        Name=container.name,
        Images=[container.image_id, *(one.image_id for one in container.mounts if one.image_id)],
        Config=CreateRequest(
            **config,
            HostConfig=container.host,
            NetworkingConfig=NetworkingRequest(EndpointsConfig=asked),
        ),
    )
