"""Export and import the definitions of a whole engine, without images and data."""

from collections.abc import Awaitable, Callable, Collection
from pathlib import Path
from typing import Protocol

import msgspec

from sampan.engine.definitions.containers import ContainerDefinitions
from sampan.engine.definitions.inspected import define_network, define_volume
from sampan.engine.definitions.model import (
    EngineDefinitions,
    JobDefinition,
    RegistryAuths,
    UpdateDocuments,
)
from sampan.engine.definitions.order import sort_for_create
from sampan.engine.jobs.store import JobStore
from sampan.engine.networks import LocalNetworks, describe_network
from sampan.engine.volumes import Volumes
from sampan.errors import InvalidArgument, SampanError
from sampan.lib.atomicfile import write_atomic
from sampan.lib.structs import BaseComponent
from sampan.lib.text.textfile import decode_text
from sampan.wire.filters import Filters


class UpdateState(Protocol):
    """The documents of automatic updates."""

    async def export(self) -> UpdateDocuments: ...
    async def restore(self, documents: UpdateDocuments) -> None: ...


class DefinitionService(BaseComponent, kw_only=True):
    """Exports and imports definitions. `docker_config_path` is the engine's config.json."""

    containers: ContainerDefinitions
    volumes: Volumes
    networks: LocalNetworks
    jobs: JobStore
    create_job: Callable[[JobDefinition], Awaitable[object]]
    docker_config_path: Path
    updates: UpdateState

    async def export(self, names: Collection[str] = ()) -> EngineDefinitions:
        """Return all definitions, or only those of the named containers that exist.

        With `names`, the result has containers only. It never has containers that backups omit,
        predefined or swarm networks, or jobs that are being removed.
        """
        selected = [
            container
            for container in self.containers.list_persistent()
            if not names or container.name in names
        ]
        containers = [await self.containers.export(container) for container in selected]
        if names:
            return EngineDefinitions(Containers=containers)
        run = self.containers.workers.run
        networks = await self.networks.service.list()
        return EngineDefinitions(
            Volumes=list(map(define_volume, (await self.volumes.list(Filters({}))).Volumes)),
            Networks=[
                define_network(describe_network(network, {}))
                for network in sorted(networks, key=lambda network: not network.config_only)
                if network.scope == "local"
                and not network.predefined
                and network.name != "docker_gwbridge"
            ],
            Containers=containers,
            Jobs=[
                JobDefinition(
                    Name=stored_job.job.name, Spec=stored_job.job.spec, Paused=stored_job.job.paused
                )
                for stored_job in await run(self.jobs.load)
                if stored_job.job.spec and not stored_job.removal
            ],
            Logins=(await run(self._read_logins))[1],
            Updates=await self.updates.export(),
        )

    async def create(self, definitions: EngineDefinitions) -> list[str]:
        """Create the objects whose names are free, each atomically; start no container.

        Also restores the state of automatic updates and adds registry logins. Stops at the first
        failure, and is safe to repeat. A job first runs at its next scheduled time. Returns a
        warning for each network that got another subnet.
        """
        warnings = []
        if definitions.Updates:
            await self.updates.restore(definitions.Updates)
        if definitions.Logins:
            await self.containers.workers.run(self._add_logins, definitions.Logins)
        for volume in definitions.Volumes:
            await self.volumes.create(volume)
        for network in definitions.Networks:
            if all(
                existing.name != network.Name for existing in await self.networks.service.list()
            ):
                try:
                    await self.networks.create(network)
                except SampanError as error:
                    await self.networks.create(msgspec.structs.replace(network, IPAM=None))
                    warnings.append(f"network {network.Name} has a new subnet: {error.message}")
        for container in sort_for_create(definitions.Containers):
            if not self.containers.registry.is_taken(container.Name):
                await self.containers.create(container)
        for job in definitions.Jobs:
            await self.create_job(job)
        return warnings

    def _read_logins(self) -> tuple[dict[str, object], RegistryAuths]:
        """Return the content of config.json and its logins; both empty if it is missing or blank.

        Blocks. Raises InvalidArgument if the file is unreadable or malformed.
        """
        try:
            text = decode_text(self.docker_config_path.read_bytes()).strip() or "{}"
            config = msgspec.json.decode(text, type=dict[str, object])
            return config, msgspec.convert(config.get("auths") or {}, RegistryAuths)
        except FileNotFoundError:
            return {}, {}
        except (OSError, ValueError, msgspec.DecodeError) as error:
            raise InvalidArgument(
                f"cannot read the logins in {self.docker_config_path}: {error}"
            ) from error

    def _add_logins(self, logins: RegistryAuths) -> None:
        """Add registry logins to config.json; existing logins take precedence. Blocks."""
        config, existing = self._read_logins()
        self.docker_config_path.parent.mkdir(parents=True, exist_ok=True)
        write_atomic(
            self.docker_config_path, msgspec.json.encode({**config, "auths": logins | existing})
        )
