"""Migrate everything back to dockerd, with the changes made since the migration.

While both engines are off, files are copied back into Docker's volumes and containers, which still
exist. dockerd is started only afterwards, because it starts containers immediately. New objects are
then created in Docker. This engine remains off, and its copies are retained.
"""

from pathlib import Path

import msgspec

from sampan.client.api import Client
from sampan.errors import Conflict, Unavailable
from sampan.store.trees.tree_copy import TreeCopy, make_owner_translation
from sampan.takeover import layers, processes
from sampan.takeover.bodies import get_container_name, sort_to_start
from sampan.takeover.containers import (
    carry_over_state,
    disable_restart,
    start_containers,
    stop_containers,
)
from sampan.takeover.docker_socket import (
    find_init_system,
    is_other_engine,
    is_reachable,
    release_socket,
    wait_until_reachable,
)
from sampan.takeover.images import (
    ensure_tags,
    format_image_name,
    load_image,
    read_archive,
    save_image_to_file,
)
from sampan.takeover.inventory import (
    Inventory,
    explain_unmovable_container,
    has_local_data,
    read_inventory,
)
from sampan.takeover.journal import JournalFile, TakeOverStage
from sampan.takeover.recreation import MigrationReporter, ObjectRecreator
from sampan.takeover.settings import remove_written_settings


class NothingMigrated(Conflict):
    def __init__(self) -> None:
        super().__init__(
            "nothing was migrated from Docker, so there is nothing to migrate back",
            hint="if this engine is stopped and uses a custom data root, specify it with "
            "--data-root",
        )


class DockerStillRunning(Conflict):
    def __init__(self) -> None:
        super().__init__(
            "dockerd is running: its containers would write to the data that is being copied",
            hint="stop dockerd, then run this again",
        )


class DockerNotStarted(Unavailable):
    def __init__(self) -> None:
        super().__init__(
            "all data was copied back to dockerd, but dockerd isn't installed as a service",
            hint="start dockerd as you did before, then run this again to finish",
        )


class ReverseMigration:
    def __init__(
        self, docker: Client, sampan: Client, journal: JournalFile, report: MigrationReporter
    ) -> None:
        self._docker = docker
        self._sampan = sampan
        self._journal = journal
        self._report = report

    def undo(self) -> int:
        """Cancel a failed migration, and return how many objects failed to migrate back.

        This engine keeps what it had before, and is started again if it is a service.
        """
        init_system = find_init_system(self._sampan)
        self.shut_down_engine(only_migrated=True)
        self.hand_over()
        failures = self.finish()
        processes.enable_and_start(init_system, processes.SAMPAN_UNITS)
        return failures

    def shut_down_engine(self, *, only_migrated: bool = False) -> None:
        """Save new images, stop this engine's containers, and stop and disable the engine.

        Also sets the containers' restart policy to "no", deletes the engine's bridges and marks the
        journal `returning`. With `only_migrated`, ignores objects that didn't come from Docker. If
        the engine is already off, only deletes the bridges. Raises DockerStillRunning.
        """
        data = self._journal.data
        if is_other_engine(self._docker, self._sampan):
            raise DockerStillRunning
        if is_reachable(self._sampan):
            inventory = read_inventory(self._sampan)
            if only_migrated:
                inventory = self._select_migrated(inventory)
            if data.stage is TakeOverStage.RETURNING:
                self._resume(inventory)
            else:
                self._begin(inventory)
            for image in data.source.images:
                if image.id not in data.images.values():
                    progress = self._report.begin(f"image {format_image_name(image)}", image.size)
                    save_image_to_file(
                        self._sampan, image, self._journal.locate_archive(image.id), progress
                    )
            self._report.print_line("stopping this engine's containers")
            for container in data.source.containers:  # or they'd run alongside Docker's
                disable_restart(self._sampan, container["Id"])
            stop_containers(self._sampan, data.source.running)
            self._report.print_line("disabling this engine")
            processes.stop_and_disable(self._sampan.endpoint.path, processes.SAMPAN_UNITS)
        processes.remove_bridges(data.source.networks)

    def _begin(self, inventory: Inventory) -> None:
        """Save `inventory` in the journal, and mark it `returning`.

        Only complete copies may overwrite Docker's data, so only those are marked for copying back.
        Also records the containers that ran in Docker but never here.
        """
        data = self._journal.data
        assert data.docker is not None
        data.old = inventory
        data.stage = TakeOverStage.RETURNING
        data.unmigrated = [
            container["Id"]
            for container in data.docker.running
            if not explain_unmovable_container(container)
            and data.containers.get(container["Id"]) not in data.started
        ]
        data.volumes = {name: False for name, is_complete in data.volumes.items() if is_complete}
        data.files_copied = [
            docker_id
            for docker_id, sampan_id in data.containers.items()
            if sampan_id not in data.files_copied
        ]
        data.started = []
        self._journal.save()

    def _select_migrated(self, inventory: Inventory) -> Inventory:
        """Return the objects of `inventory` that came from Docker."""
        data = self._journal.data
        return msgspec.structs.replace(
            inventory,
            images=[image for image in inventory.images if image.id in data.images.values()],
            networks=[
                network for network in inventory.networks if network["Name"] in data.networks
            ],
            volumes=[volume for volume in inventory.volumes if volume["Name"] in data.volumes],
            containers=[
                container
                for container in inventory.containers
                if container["Id"] in data.containers.values()
            ],
        )

    def _resume(self, inventory: Inventory) -> None:
        """Record `inventory` as the state to migrate back after an interrupted attempt.

        Restores in `inventory` the restart policies and running states from before that attempt.
        """
        data = self._journal.data
        recorded = {container["Id"]: container for container in data.source.containers}
        for container in inventory.containers:
            if before := recorded.get(container["Id"]):
                container["HostConfig"]["RestartPolicy"] = before["HostConfig"]["RestartPolicy"]
                carry_over_state(container, before)
        data.old = inventory
        self._journal.save()

    def cancel(self) -> bool:
        """Restart Docker's containers if the migration only stopped them; return whether it did.

        Also removes the written settings, and resets the journal to `preparing`.
        """
        data = self._journal.data
        if data.stage is not TakeOverStage.SWITCHING or data.started:
            return False
        if data.old is None or not is_other_engine(self._docker, self._sampan):
            return False
        start_containers(self._docker, sort_to_start(data.source.running), self._report.print_line)
        remove_written_settings(data.settings)
        self._journal.invalidate_copies()
        data.stage = TakeOverStage.PREPARING
        self._journal.save()
        return True

    def hand_over(self) -> None:
        """Copy files back while neither engine runs, then release the socket and start dockerd.

        Also removes the written settings. Skips the copy if it is done, and the start if dockerd
        runs. Raises DockerNotStarted.
        """
        data = self._journal.data
        remove_written_settings(data.settings)
        if not data.is_handed_back:
            self._copy_volumes_back()
            self._copy_changes_back()
            data.is_handed_back = True
            self._journal.save()
        if is_other_engine(self._docker, self._sampan):
            return
        release_socket(self._docker)
        if not (
            processes.enable_and_start(data.service, processes.DOCKER_UNITS)
            and wait_until_reachable(self._docker)
        ):
            raise DockerNotStarted

    def _copy_volumes_back(self) -> None:
        """Copy the completely migrated volumes back into Docker's, and journal each one."""
        data = self._journal.data
        assert data.docker is not None
        mountpoints = {volume["Name"]: Path(volume["Mountpoint"]) for volume in data.docker.volumes}
        owners = make_owner_translation(data.source.ids, data.docker.ids)
        for volume in data.source.volumes:
            name = volume["Name"]
            if data.volumes.get(name) is False and name in mountpoints and has_local_data(volume):
                progress = self._report.begin(f"volume {name}", data.source.sizes.get(name, 0))
                TreeCopy(Path(volume["Mountpoint"]), mountpoints[name], progress, owners).run()
                data.volumes[name] = True
                self._journal.save()

    def _copy_changes_back(self) -> None:
        """Copy the containers' changed files and logs back into Docker's containers.

        Records each in the journal, and skips recorded ones. If an upper directory is unknown,
        prints a notice and copies only the logs.
        """
        data = self._journal.data
        assert data.docker is not None
        by_id = {container["Id"]: container for container in data.source.containers}
        owners = make_owner_translation(data.source.ids, data.docker.ids)
        for container in data.docker.containers:
            docker_id = container["Id"]
            current = by_id.get(data.containers.get(docker_id, ""))
            if current is None or docker_id in data.files_copied:
                continue
            target = layers.read_upper_path(container)
            if layers.read_upper_path(current) is None or target is None:
                name = get_container_name(container)
                self._report.print_line(
                    f"{name}: its own files are as they were when it left Docker"
                )
            else:
                layers.copy_upper(current, target, lambda _: None, owners)
            if container.get("LogPath"):
                layers.copy_logs(current, Path(container["LogPath"]).parent)
            data.files_copied.append(docker_id)
            self._journal.save()

    def finish(self) -> int:
        """Create new objects in Docker and start the containers; return how many failed.

        Also loads the saved images, starts the containers that never ran here, and stops Docker's
        containers whose copies were removed. If nothing failed, marks the journal `returned` and
        deletes the archives.
        """
        data = self._journal.data
        images = {sampan_id: docker_id for docker_id, sampan_id in data.images.items()}
        for image in data.source.images:
            archive = self._journal.locate_archive(image.id)
            if image.id not in images and archive.exists():
                progress = self._report.begin(f"image {format_image_name(image)}", image.size)
                images[image.id] = load_image(self._docker, image, read_archive(archive, progress))
                data.images[images[image.id]] = image.id
                self._journal.save()
        for image in data.source.images:
            if image.id in images:
                ensure_tags(self._docker, image, images[image.id])
        self._retire_containers(data.source)
        created = {sampan_id: docker_id for docker_id, sampan_id in data.containers.items()}
        recreator = ObjectRecreator(
            self._docker,
            data.source,
            self._journal,
            self._report,
            container_ids=created,
            image_ids=images,
        )
        recreator.copy_volumes(is_final=True)
        recreator.create_networks()
        recreator.create_containers()
        data.containers = {docker_id: sampan_id for sampan_id, docker_id in created.items()}
        recreator.start(data.source.running)
        assert data.docker is not None
        unmoved = [
            container for container in data.docker.containers if container["Id"] in data.unmigrated
        ]
        failures = recreator.failures + start_containers(
            self._docker, unmoved, self._report.print_line
        )
        if not failures:
            data.stage = TakeOverStage.RETURNED
            self._journal.clear_archives()
        self._journal.save()
        return failures

    def _retire_containers(self, inventory: Inventory) -> None:
        """Stop Docker's containers whose copies were removed here, and drop them from the journal.

        Renames those whose names are needed.
        """
        sampan_ids = {container["Id"] for container in inventory.containers}
        names = {container["Name"] for container in inventory.containers}
        for docker_id, sampan_id in list(self._journal.data.containers.items()):
            if sampan_id not in sampan_ids:
                self._retire_container(docker_id, names)
                del self._journal.data.containers[docker_id]
                self._journal.save()

    def _retire_container(self, docker_id: str, names: set[str]) -> None:
        """Stop Docker's old container permanently, if it exists, and print a notice.

        Renames it to NAME-SHORTID if `names` has its name.
        """
        container = self._docker.find(f"/containers/{docker_id}/json")
        if container is None:
            return
        name = get_container_name(container)
        disable_restart(self._docker, docker_id)
        stop_containers(self._docker, [container])
        if container["Name"] in names:
            new_name = f"{name}-{docker_id[:12]}"
            self._docker.post(f"/containers/{docker_id}/rename", [("name", new_name)])
            self._report.print_line(
                f"{name}: replaced since the migration; "
                f"Docker's old container is now named {new_name}"
            )
        else:
            self._report.print_line(
                f"{name}: removed since the migration; remains stopped in Docker"
            )
