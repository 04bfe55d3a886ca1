"""Migrate everything from Docker to this engine, in two phases.

`prepare` copies images and volumes while Docker keeps running. The second phase is short:
`shut_down_docker` stops Docker's containers and dockerd, and `finish` copies what has changed
meanwhile and starts the containers here. Docker's own files are only read.
"""

from sampan.client.api import Client
from sampan.takeover import layers, processes
from sampan.takeover.bodies import Json, get_container_name
from sampan.takeover.containers import carry_over_state, remove_container, stop_containers
from sampan.takeover.docker_socket import take_over_socket
from sampan.takeover.images import (
    ensure_tags,
    find_image,
    find_image_id,
    format_image_name,
    load_image,
    save_image,
)
from sampan.takeover.inventory import (
    Inventory,
    explain_unmovable_container,
    explain_unmovable_network,
    read_inventory,
)
from sampan.takeover.journal import JournalFile, TakeOverStage
from sampan.takeover.recreation import MigrationReporter, ObjectRecreator, is_leftover_copy


class DockerMigration:
    def __init__(
        self, docker: Client, sampan: Client, journal: JournalFile, report: MigrationReporter
    ) -> None:
        self.docker = docker
        self._sampan = sampan
        self.journal = journal
        self._report = report

    def _create_recreator(self, inventory: Inventory) -> ObjectRecreator:
        data = self.journal.data
        return ObjectRecreator(
            self._sampan,
            inventory,
            self.journal,
            self._report,
            container_ids=data.containers,
            image_ids=data.images,
        )

    def reset(self) -> None:
        """Remove an earlier migration's outdated containers, and reset the journal."""
        for container_id in self.journal.data.containers.values():
            remove_container(self._sampan, container_id)
        self.journal.reset()

    def prepare(self, inventory: Inventory) -> int:
        """Copy images and volumes while Docker runs; return how many volumes failed."""
        self._copy_images(inventory)
        recreator = self._create_recreator(inventory)
        recreator.copy_volumes(is_final=False)
        return recreator.failures

    def _copy_images(self, inventory: Inventory) -> None:
        """Copy the images that aren't here yet, or were pruned since an earlier copy.

        Reports progress, and saves each image's new ID in the journal. An identical image that this
        engine already has is only recorded.
        """
        images = self.journal.data.images
        for image in inventory.images:
            if image.id in images and find_image_id(self._sampan, images[image.id]):
                continue
            image_id = find_image(self._sampan, image)
            if image_id != image.id:  # missing, or a tag points to a different image
                progress = self._report.begin(f"image {format_image_name(image)}", image.size)
                image_id = load_image(self._sampan, image, save_image(self.docker, image, progress))
            images[image.id] = image_id
            self.journal.save()

    def shut_down_docker(self) -> None:
        """Stop Docker's containers, then stop and disable dockerd.

        Records the inventory and dockerd's init system in the journal.
        """
        self.stop_docker_containers()
        self._report.print_line("disabling dockerd")
        path = self.docker.endpoint.path
        data = self.journal.data
        # Record the service first: after an interruption, it couldn't be detected any more.
        data.service = processes.detect_init_system(
            processes.find_listener_pid(path), processes.DOCKER_UNITS
        )
        self.journal.save()
        processes.stop_and_disable(path, processes.DOCKER_UNITS)

    def stop_docker_containers(self) -> None:
        """Stop Docker's movable containers, and save what can't be queried once dockerd is off.

        That is the inventory, new images, and each container's upper directory or changed files.
        Marks earlier copies as outdated, and sets the journal's stage to `switching`.
        """
        data = self.journal.data
        inventory = read_inventory(self.docker)
        self._copy_images(inventory)  # the last chance for images added since `prepare`
        self.journal.invalidate_copies()
        stopped = data.old.running if data.stage is TakeOverStage.SWITCHING and data.old else []
        before = {container["Id"]: container for container in stopped}
        for container in inventory.containers:
            carry_over_state(container, before.get(container["Id"], container))
        data.old = data.docker = inventory
        data.stage = TakeOverStage.SWITCHING
        self.journal.save()
        self._report.print_line("stopping Docker's containers")
        movable = [
            container
            for container in inventory.running
            if not explain_unmovable_container(container)
        ]
        stop_containers(self.docker, movable)
        for container in data.old.containers:
            if layers.read_upper_path(container) or explain_unmovable_container(container):
                continue
            if upper := layers.find_upper(self.docker, container):
                container["GraphDriver"] = {"Data": {"UpperDir": str(upper)}}
            else:
                archive = self.journal.locate_archive(container["Id"])
                layers.save_changes(self.docker, container, archive)
        self.journal.save()

    def take_over_socket(self) -> bool:
        """Remove the stopped dockerd's bridges, and take over its socket.

        Returns whether this engine was restarted, and so has its new settings.
        """
        processes.remove_bridges(self.journal.data.source.networks)
        return take_over_socket(self.docker, self._sampan)

    def finish(self) -> int:
        """Create Docker's objects here and start those that were running; return how many failed.

        Makes the final copy of the volumes first, and stops early if a volume fails. If nothing
        failed, marks the journal `moved` and deletes the archives.
        """
        data = self.journal.data
        recreator = self._create_recreator(data.source)
        recreator.copy_volumes(is_final=True)
        if recreator.failures:  # no container may start on incomplete data
            return recreator.failures
        for image in data.source.images:
            ensure_tags(self._sampan, image, data.images[image.id])
        recreator.create_networks()
        recreator.create_containers()
        recreator.start(data.source.running)
        if not recreator.failures:
            data.stage = TakeOverStage.MOVED
            data.is_migrated = True
            self.journal.save()
            self.journal.clear_archives()
        return recreator.failures


def find_conflicts(incoming: Inventory, local: Inventory, journal: JournalFile) -> list[str]:
    """Return the `incoming` objects, as "KIND NAME", whose names are taken in `local`.

    With such a conflict, a container could start on the wrong data. Volumes and containers that an
    earlier run created are no conflict, and neither are networks with the same subnets.
    """
    migrated_volumes = journal.data.volumes
    volumes = {volume["Name"] for volume in local.volumes} - set(migrated_volumes)
    conflicts = [
        f"volume {volume['Name']}" for volume in incoming.volumes if volume["Name"] in volumes
    ]
    containers = {container["Name"]: container for container in local.containers}
    for container in incoming.containers:
        existing = containers.get(container["Name"])
        if existing and not is_leftover_copy(container, existing):
            conflicts.append(f"container {get_container_name(container)}")
    networks = {network["Name"]: _list_subnets(network) for network in local.networks}
    movable = [network for network in incoming.networks if not explain_unmovable_network(network)]
    return conflicts + [
        f"network {container['Name']}"
        for container in movable
        if networks.get(container["Name"], _list_subnets(container)) != _list_subnets(container)
    ]


def _list_subnets(network: Json) -> list[str]:
    return sorted(pool["Subnet"] for pool in (network.get("IPAM") or {}).get("Config") or [])


def select_unmigrated(inventory: Inventory, journal: JournalFile) -> Inventory:
    """Return the inventory's objects that no earlier run has migrated yet."""
    data = journal.data
    return Inventory(
        images=[image for image in inventory.images if image.id not in data.images],
        networks=[
            network for network in inventory.networks if network["Name"] not in data.networks
        ],
        volumes=[volume for volume in inventory.volumes if not data.volumes.get(volume["Name"])],
        containers=[
            container
            for container in inventory.containers
            if container["Id"] not in data.containers
        ],
        sizes=inventory.sizes,
        default_runtime=inventory.default_runtime,
    )
