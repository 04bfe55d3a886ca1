"""Migrate everything from Docker to this engine, in two phases.

`prepare` copies images and volumes while Docker keeps running. The second phase is short:
`shut_down_docker` stops Docker's containers and dockerd, and `finish` copies what has changed
meanwhile and starts the containers here. Docker's own files are only read.
"""

from sampan.client.api import Client
from sampan.takeover import layers, processes
from sampan.takeover.bodies import Json, name_container
from sampan.takeover.containers import recall_state, remove_container, stop_containers
from sampan.takeover.docker_socket import take_place
from sampan.takeover.images import (
    ensure_tags,
    find_image,
    find_image_id,
    load_image,
    name_image,
    save_image,
)
from sampan.takeover.inventory import (
    Inventory,
    explain_unmovable_container,
    explain_unmovable_network,
    read_inventory,
)
from sampan.takeover.journal import JournalFile, TakeOverStage
from sampan.takeover.recreation import Maker, MoveReporter, is_leftover_copy


class MovingIn:
    def __init__(
        self, docker: Client, ours: Client, journal: JournalFile, report: MoveReporter
    ) -> None:
        self.docker = docker
        self._ours = ours
        self.journal = journal
        self._report = report

    def _create_maker(self, old: Inventory) -> Maker:
        data = self.journal.data
        return Maker(
            self._ours, old, self.journal, self._report, made=data.containers, images=data.images
        )

    def renew(self) -> None:
        """Remove an earlier migration's outdated containers, and reset the journal."""
        for identifier in self.journal.data.containers.values():
            remove_container(self._ours, identifier)
        self.journal.renew()

    def prepare(self, old: Inventory) -> int:
        """Copy images and volumes while Docker runs; return how many volumes failed."""
        self._bring_images(old)
        maker = self._create_maker(old)
        maker.bring_volumes(last=False)
        return maker.failures

    def _bring_images(self, old: Inventory) -> None:
        """Copy the images that aren't here yet, or were pruned since an earlier copy."""
        images = self.journal.data.images
        for image in old.images:
            if image.id in images and find_image_id(self._ours, images[image.id]):
                continue
            image_id = find_image(self._ours, image)
            if image_id != image.id:  # missing, or a tag points to a different image
                progress = self._report.begin(f"image {name_image(image)}", image.size)
                image_id = load_image(self._ours, image, save_image(self.docker, image, progress))
            images[image.id] = image_id
            self.journal.save()

    def leave_docker(self) -> None:
        """Stop Docker's containers, then stop and disable dockerd."""
        self.stop_docker()
        self._report.print_line("disabling dockerd")
        path = self.docker.endpoint.path
        data = self.journal.data
        # Record the service first: after an interruption, it couldn't be detected any more.
        data.service = processes.find_service(processes.find_server(path), processes.DOCKER)
        self.journal.save()
        processes.switch_off(path, processes.DOCKER)

    def stop_docker(self) -> None:
        """Stop Docker's containers, and save what can't be queried once dockerd is off.

        That is the inventory, new images, and each container's upper directory or changed files.
        Sets the journal's stage to `switching`.
        """
        data = self.journal.data
        old = read_inventory(self.docker)
        self._bring_images(old)  # the last chance for images added since `prepare`
        self.journal.forget_copies()
        stopped = data.old.running if data.stage is TakeOverStage.SWITCHING and data.old else []
        before = {container["Id"]: container for container in stopped}
        for container in old.containers:
            recall_state(container, before.get(container["Id"], container))
        data.old = data.docker = old
        data.stage = TakeOverStage.SWITCHING
        self.journal.save()
        self._report.print_line("stopping Docker's containers")
        moving = [
            container for container in old.running if not explain_unmovable_container(container)
        ]
        stop_containers(self.docker, moving)
        for container in data.old.containers:
            if layers.read_upper_path(container) or explain_unmovable_container(container):
                continue
            if upper := layers.find_upper(self.docker, container):
                container["GraphDriver"] = {"Data": {"UpperDir": str(upper)}}
            else:
                archive = self.journal.locate_archive(container["Id"])
                layers.keep_changes(self.docker, container, archive)
        self.journal.save()

    def take_place(self) -> bool:
        """Remove the stopped dockerd's bridges, and take over its socket.

        Returns whether this engine was restarted, and so has its new settings.
        """
        processes.clear_bridges(self.journal.data.source.networks)
        return take_place(self.docker, self._ours)

    def arrive(self) -> int:
        """Create Docker's objects here and start the containers; return how many failed.

        Stops early if a volume fails. If nothing failed, marks the journal `moved` and deletes the
        archives.
        """
        data = self.journal.data
        maker = self._create_maker(data.source)
        maker.bring_volumes(last=True)
        if maker.failures:  # no container may start on incomplete data
            return maker.failures
        for image in data.source.images:
            ensure_tags(self._ours, image, data.images[image.id])
        maker.make_networks()
        maker.make_containers()
        maker.start(data.source.running)
        if not maker.failures:
            data.stage = TakeOverStage.MOVED
            data.arrived = True
            self.journal.save()
            self.journal.clear_archives()
        return maker.failures


def find_conflicts(new: Inventory, here: Inventory, journal: JournalFile) -> list[str]:
    """Return the `incoming` objects whose names are taken in the `local` inventory.

    With such a conflict, a container could start on the wrong data.
    """
    known = journal.data.volumes
    volumes = {volume["Name"] for volume in here.volumes} - set(known)
    conflicts = [f"volume {volume['Name']}" for volume in new.volumes if volume["Name"] in volumes]
    containers = {container["Name"]: container for container in here.containers}
    for container in new.containers:
        present = containers.get(container["Name"])
        if present and not is_leftover_copy(container, present):
            conflicts.append(f"container {name_container(container)}")
    networks = {network["Name"]: _list_subnets(network) for network in here.networks}
    moving = [network for network in new.networks if not explain_unmovable_network(network)]
    return conflicts + [
        f"network {container['Name']}"
        for container in moving
        if networks.get(container["Name"], _list_subnets(container)) != _list_subnets(container)
    ]


def _list_subnets(network: Json) -> list[str]:
    return sorted(pool["Subnet"] for pool in (network.get("IPAM") or {}).get("Config") or [])


def find_new(old: Inventory, journal: JournalFile) -> Inventory:
    """Return the inventory's objects that no earlier run has migrated yet."""
    data = journal.data
    return Inventory(
        images=[image for image in old.images if image.id not in data.images],
        networks=[network for network in old.networks if network["Name"] not in data.networks],
        volumes=[volume for volume in old.volumes if not data.volumes.get(volume["Name"])],
        containers=[
            container for container in old.containers if container["Id"] not in data.containers
        ],
        sizes=old.sizes,
        default_runtime=old.default_runtime,
    )
