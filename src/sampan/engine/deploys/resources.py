"""The steps of a change that rename containers, and that replace networks and volumes.

The services on a replaced network stop, and join the new network by its name at their next start.
Other running containers, such as one-offs, are reconnected. The containers on a replaced volume are
removed. No container starts before these steps are done, so they can be repeated after a crash.
"""

from contextlib import suppress

from msgspec.structs import replace

from sampan.deploys.model import CancelMode
from sampan.engine.containers.create.network_plan import find_network
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.connect import NetworkConnector
from sampan.engine.containers.run.dependencies import find_network_owner, group_in_stop_order
from sampan.engine.containers.run.rename import Renamer
from sampan.engine.deploys.change_run import ChangeRun
from sampan.engine.deploys.containers import ChangeContainers
from sampan.engine.networks import LocalNetworks
from sampan.engine.trash.rules import removing_for
from sampan.engine.updates.project import get_service
from sampan.engine.volumes import VolumeInUse, Volumes
from sampan.errors import SampanError
from sampan.lib.ids import shorten_id
from sampan.network.service import NodeNetworking
from sampan.wire.networks import NetworkCreate
from sampan.wire.projects.deploys import ChangeEvent, TargetAction
from sampan.wire.volumes import VolumeCreate


class ChangeResources(ContainerOperation, kw_only=True):
    containers: ChangeContainers
    connections: NetworkConnector
    networking: NodeNetworking
    networks: LocalNetworks
    renamer: Renamer
    volumes: Volumes

    async def rename_containers(self, run: ChangeRun) -> None:
        """Give containers their new names. Raises Conflict if another container has one."""
        renames = run.intent.renames
        for identifier, name in renames.items():
            holder = self.registry.find(name)
            if holder and holder.id == identifier:
                continue
            if holder and holder.id in renames:  # it gets its own new name later
                await self.renamer.rename(
                    holder.id, f"{shorten_id(holder.id)}_{renames[holder.id]}"
                )
            await self.renamer.rename(identifier, name)

    async def replace_all(self, run: ChangeRun) -> None:
        """Replace the target's networks and volumes. A failure restarts the stopped services."""
        stopped: list[Container] = []
        try:
            for volume in run.target.Volumes:
                self._list_volume_users(run, volume.Name)  # refuse before anything stops
            services = {service.Name: service for service in run.target.Services}
            for group in group_in_stop_order(self._list_affected(run), self.registry.find):
                for container in group:
                    await self.containers.await_predecessors(run, container)
                    with run.reporting(container.name, "Stopping", "Stopped"):
                        await self.containers.stop(run, container, services[get_service(container)])
                    if container.state.running:
                        stopped.append(container)
            with removing_for(run.intent.trash_client):
                for network in run.target.Networks:
                    await self._replace_network(run, network)
                for volume in run.target.Volumes:
                    await self._replace_volume(run, volume)
        except SampanError:
            if run.progress.cancel is not CancelMode.ABORT:
                for container in reversed(stopped):
                    with (
                        suppress(SampanError),
                        run.reporting(container.name, "Starting", "Started"),
                    ):
                        await self.containers.start(container)
            raise

    def _list_affected(self, run: ChangeRun) -> list[Container]:
        """Return the containers to suspend, and the outdated users of a replaced resource."""
        networks = {network.Name for network in run.target.Networks}
        volumes = {volume.Name for volume in run.target.Volumes}
        affected = []
        for member in run.target.containers:
            if old := self.containers.find_old(member):
                owner = find_network_owner(old, self.registry.find) or old
                is_user = networks & owner.networks.keys() or any(
                    mount.name in volumes for mount in old.mounts
                )
                if member.Action is TargetAction.SUSPEND or (
                    is_user and member.Action is TargetAction.RECREATE
                ):
                    affected.append(old)
        return affected

    async def _replace_network(self, run: ChangeRun, request: NetworkCreate) -> None:
        """Replace a network, or keep the old one if the new one can't be created."""
        name = request.Name
        attached = [
            container
            for container in self.registry.list()
            if container.state.pid and name in container.networks
        ]
        detached = run.progress.detached.setdefault(name, {})
        for container in attached:
            detached[container.id] = replace(container.networks[name].requested, NetworkID="")
        await run.save()
        old = await find_network(self.networking, name)
        try:
            for container in attached:
                await self.connections.disconnect(name, container.id)
            if old:
                await self.networks.remove(old.id)
                run.publish(ChangeEvent(Subject=f"Network {name}", Text="Removed", Phase="done"))
            await self.networks.create(request)
            run.publish(ChangeEvent(Subject=f"Network {name}", Text="Created", Phase="done"))
        except SampanError:
            if old and not await find_network(self.networking, name):
                await self.networks.recreate(old, name)
                run.publish(ChangeEvent(Subject=f"Network {name}", Text="Restored", Phase="done"))
            await self._reconnect(run, name)
            raise
        await self._reconnect(run, name)

    async def _reconnect(self, run: ChangeRun, network: str) -> None:
        for identifier, settings in run.progress.detached[network].items():
            container = self.registry.find(identifier)
            if container and network not in container.networks:
                await self.connections.connect(network, identifier, settings)

    def _list_volume_users(self, run: ChangeRun, volume: str) -> list[Container]:
        """Return the containers that mount a volume. Raises VolumeInUse if one must remain."""
        users = [
            container
            for container in self.registry.list()
            if any(mount.name == volume for mount in container.mounts)
        ]
        kept_ids = {member.Id for member in run.target.containers if not member.is_new}
        remaining = [
            user.id for user in users if user.project != run.intent.key or user.id in kept_ids
        ]
        if remaining:
            raise VolumeInUse(volume, remaining)
        return users

    async def _replace_volume(self, run: ChangeRun, request: VolumeCreate) -> None:
        for user in self._list_volume_users(run, request.Name):
            with run.reporting(user.name, "Removing", "Removed"):
                await self.containers.stop(run, user)
                await self.containers.remove(user)
        await self.volumes.remove(request.Name, force=True)
        await self.volumes.create(request)
        run.publish(ChangeEvent(Subject=f"Volume {request.Name}", Text="Created", Phase="done"))
