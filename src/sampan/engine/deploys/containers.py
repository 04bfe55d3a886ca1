"""Create, start, stop and remove the containers of a change, with their files and hooks."""

import asyncio
import hashlib
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import suppress

from msgspec.structs import replace

from sampan.deploys.references import drop_future_references, list_shared, rewrite_shared
from sampan.engine.containers.create.create import Creator
from sampan.engine.containers.io.archive import Archives
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import ROLE_RETIRED, Container
from sampan.engine.containers.run.remove import RemovalInProgress, Remover
from sampan.engine.containers.run.start import ContainerStarter
from sampan.engine.containers.run.stop import Stopper
from sampan.engine.definitions.containers import plan_from_definition
from sampan.engine.definitions.model import ContainerDefinition, ResolvedMount
from sampan.engine.deploys.change_run import ChangeRun
from sampan.engine.deploys.hooks import ChangeHooks
from sampan.engine.updates.replacer import ReplaceOptions
from sampan.errors import Conflict, NotFound, NotModified
from sampan.wire.containers import CreateRequest
from sampan.wire.extensions.labels import COMPOSE_PREFIX
from sampan.wire.projects.deploys import (
    ContainerTemplate,
    DeployTarget,
    TargetContainer,
    TargetService,
)

POLL_INTERVAL_S = 0.05
CONFIG_HASH_LABEL = f"{COMPOSE_PREFIX}config-hash"


async def wait_until(condition: Callable[[], object]) -> None:
    """Poll until `condition` is true, without a timeout."""
    while not condition():  # noqa: ASYNC110 - hidden containers publish no events
        await asyncio.sleep(POLL_INTERVAL_S)


def get_template(member: TargetContainer) -> ContainerTemplate:
    assert member.Template is not None  # admission.py refuses a new container without one
    return member.Template


async def plan_member(creator: Creator, target: DeployTarget, member: TargetContainer) -> Container:
    """Return the record that a new container would have, without creating anything."""
    template = get_template(member)
    config = drop_future_references(template.Config, target)
    definition = ContainerDefinition(Name="", ImageId=template.ImageId, Request=config)
    return (await plan_from_definition(creator, definition, template.Platform or None)).container


class ChangeContainers(ContainerOperation, kw_only=True):
    creator: Creator
    starter: ContainerStarter
    stopper: Stopper
    remover: Remover
    archives: Archives
    hooks: ChangeHooks

    def find_old(self, member: TargetContainer) -> Container | None:
        """Return the member's original container, or None if it is gone or has been replaced."""
        container = self.registry.find(member.Id) if member.Id else None
        return None if container is None or container.replacement else container

    def get_current(self, member: TargetContainer) -> Container:
        """Return the member's old container, or else its new one. Raises NoSuchContainer."""
        return self.find_old(member) or self.registry.get(member.Name)

    def get_installed(self, member: TargetContainer) -> Container:
        """Return the member's new container, by name.

        Raises NoSuchContainer, and Conflict if its image or config hash is not the template's:
        another client has replaced it.
        """
        container = self.registry.get(member.Name)
        template = get_template(member)
        expected_hash = (template.Config.Labels or {}).get(CONFIG_HASH_LABEL)
        has_config = (
            template.HashText or container.explicit_labels.get(CONFIG_HASH_LABEL) == expected_hash
        )
        if container.image_id != template.ImageId or not has_config:
            raise Conflict(f"another command has replaced {member.Name} meanwhile")
        return container

    async def await_earlier_update(self, member: TargetContainer) -> None:
        """Wait until an update of the member that an earlier daemon began is finished or undone."""

        def is_decided() -> bool:
            old = self.find_old(member)
            hidden = self.registry.list_counterparts(old.id) if old else ()
            return all(container.replacement_state.role == ROLE_RETIRED for container in hidden)

        await wait_until(is_decided)

    async def await_predecessors(self, run: ChangeRun, container: Container) -> None:
        """Wait until the containers that this one has replaced are gone: its removal kills them."""

        def is_alone() -> bool:
            hidden = self.registry.list_counterparts(container.id)
            return all(other.replacement_state.role != ROLE_RETIRED for other in hidden)

        if not is_alone():
            with run.reporting(container.name, "Waiting: its previous version drains", "Drained"):
                async with run.interruptible():
                    await wait_until(is_alone)

    def resolve_request(
        self, run: ChangeRun, template: ContainerTemplate, new_ids: Mapping[str, str] | None = None
    ) -> CreateRequest:
        """Return the create request, with shared project containers referenced by ID.

        `new_ids` are new containers that don't have their final names yet. If the template has a
        `HashText`, also computes the config-hash label.
        """
        request = template.Config
        ids = {}
        for name in list_shared(request.HostConfig):
            shared = self.registry.find(name)
            if shared and shared.project == run.intent.key:
                ids[name] = str(shared.id)
        ids |= new_ids or {}
        host = rewrite_shared(request.HostConfig, lambda name: ids.get(name, name))
        if not (text := template.HashText):
            return replace(request, HostConfig=host)
        for name, identifier in ids.items():
            text = text.replace(f"{{id of {name}}}", identifier)
        labels = {
            **(request.Labels or {}),
            CONFIG_HASH_LABEL: hashlib.sha256(text.encode()).hexdigest(),
        }
        return replace(request, HostConfig=host, Labels=labels)

    def make_options(self, run: ChangeRun, template: ContainerTemplate) -> ReplaceOptions:
        return ReplaceOptions(
            platform=template.Platform or None,
            image_id=template.ImageId,
            renew_volumes=run.target.RenewVolumes,
            stop_timeout_s=run.target.StopTimeout,
            files=template.Files,
        )

    async def create(
        self, name: str, template: ContainerTemplate, request: CreateRequest
    ) -> Container:
        """Create a container with the template's image ID, injected files and anonymous volumes.

        The caller must call `copy_files` before it starts the container.
        """
        definition = ContainerDefinition(
            Name=name,
            ImageId=template.ImageId,
            Request=request,
            Files=template.Files,
            Mounts=[
                ResolvedMount(Type="volume", Name=volume, Destination=path)
                for path, volume in template.Volumes.items()
            ],
        )
        planned = await plan_from_definition(self.creator, definition, template.Platform or None)
        [created] = await self.creator.create_all([planned])
        return self.registry.get(created.id)

    async def copy_files(self, container: Container, template: ContainerTemplate) -> None:
        """Extract the template's archives into the container at `/`, as `docker cp` does."""
        for archive in template.Archives:
            content = _stream(archive.Content)
            await self.archives.put(
                container.id, "/", content, keep_directories=True, as_user=archive.AsUser
            )

    async def start(self, container: Container) -> None:
        """Start a container, unless it is already running."""
        with suppress(NotModified):
            await self.starter.start(container.id)

    async def stop(
        self, run: ChangeRun, container: Container, service: TargetService | None = None
    ) -> None:
        """Stop a container, after the `pre_stop` hooks of `service`.

        Ignores a container that is already stopped or removed.
        """
        if service and container.state.status == "running":
            await self.hooks.run(run, container, service.Hooks.PreStop)
        with suppress(NotModified, NotFound):
            await self.stopper.stop(container.id, run.target.StopTimeout)

    async def withdraw(self, run: ChangeRun, new: Container) -> None:
        """Stop and remove a new container that has not taken over, without hooks."""
        with suppress(NotModified, NotFound):
            await self.stopper.stop(new.id, 0 if run.is_discarded else run.target.StopTimeout)
        await self.remove(new)

    async def remove(self, container: Container, *, volumes: bool = False) -> None:
        """Force-remove a container, unless it is already gone or being removed."""
        with suppress(NotFound, RemovalInProgress):
            await self.remover.remove(container.id, force=True, volumes=volumes)


async def _stream(content: bytes) -> AsyncIterator[bytes]:
    """Yield the content as a single chunk."""
    yield content
