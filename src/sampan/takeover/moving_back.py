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
from sampan.takeover.bodies import name_container, sort_to_start
from sampan.takeover.containers import keep_stopped, recall_state, start_again, stop_containers
from sampan.takeover.docker_socket import (
    await_answer,
    find_own_service,
    give_place,
    is_answering,
    is_other,
)
from sampan.takeover.images import ensure_tags, keep_image, load_image, name_image, read_archive
from sampan.takeover.inventory import (
    Inventory,
    explain_unmovable_container,
    has_own_folder,
    read_inventory,
)
from sampan.takeover.journal import JournalFile, TakeOverStage
from sampan.takeover.recreation import Maker, MoveReporter
from sampan.takeover.settings import withdraw_settings


class NothingMoved(Conflict):
    def __init__(self) -> None:
        super().__init__(
            "nothing was migrated from Docker, so there is nothing to migrate back",
            hint="if this engine is stopped and uses a custom data root, specify it with "
            "--data-root",
        )


class DockerRuns(Conflict):
    def __init__(self) -> None:
        super().__init__(
            "dockerd is running: its containers would write to the data that is being copied",
            hint="stop dockerd, then run this again",
        )


class DockerIsOff(Unavailable):
    def __init__(self) -> None:
        super().__init__(
            "all data was copied back to dockerd, but dockerd isn't installed as a service",
            hint="start dockerd as you did before, then run this again to finish",
        )


class MovingBack:
    def __init__(
        self, docker: Client, ours: Client, journal: JournalFile, report: MoveReporter
    ) -> None:
        self._docker = docker
        self._ours = ours
        self._journal = journal
        self._report = report

    def undo(self) -> int:
        """Cancel a failed migration, and return how many objects failed to migrate back.

        This engine keeps what it had before, and is started again if it is a service.
        """
        service = find_own_service(self._ours)
        self.leave(only_moved=True)
        self.hand_over()
        failures = self.arrive()
        processes.switch_on(service, processes.SAMPAN)
        return failures

    def leave(self, *, only_moved: bool = False) -> None:
        """Save new images, stop this engine's containers, and stop and disable the engine.

        Also sets the containers' restart policy to "no" and deletes the engine's bridges. Raises
        DockerStillRunning.
        """
        data = self._journal.data
        if is_other(self._docker, self._ours):
            raise DockerRuns
        if is_answering(self._ours):
            here = read_inventory(self._ours)
            if only_moved:
                here = self._select_moved(here)
            if data.stage is TakeOverStage.RETURNING:
                self._begin_again(here)
            else:
                self._begin(here)
            for image in data.source.images:
                if image.id not in data.images.values():
                    progress = self._report.begin(f"image {name_image(image)}", image.size)
                    keep_image(self._ours, image, self._journal.locate_archive(image.id), progress)
            self._report.print_line("stopping this engine's containers")
            for container in data.source.containers:  # or they'd run alongside Docker's
                keep_stopped(self._ours, container["Id"])
            stop_containers(self._ours, data.source.running)
            self._report.print_line("disabling this engine")
            processes.switch_off(self._ours.endpoint.path, processes.SAMPAN)
        processes.clear_bridges(data.source.networks)

    def _begin(self, here: Inventory) -> None:
        """Record the start of the move back. Only complete copies may overwrite Docker's data."""
        data = self._journal.data
        assert data.docker is not None
        data.old, data.stage = here, TakeOverStage.RETURNING
        data.unmoved = [
            container["Id"]
            for container in data.docker.running
            if not explain_unmovable_container(container)
            and data.containers.get(container["Id"]) not in data.started
        ]
        data.volumes = {name: False for name, whole in data.volumes.items() if whole}
        data.filled = [
            docker for docker, ours in data.containers.items() if ours not in data.filled
        ]
        data.started = []
        self._journal.save()

    def _select_moved(self, here: Inventory) -> Inventory:
        """Return the objects of `inventory` that came from Docker."""
        data = self._journal.data
        return msgspec.structs.replace(
            here,
            images=[image for image in here.images if image.id in data.images.values()],
            networks=[network for network in here.networks if network["Name"] in data.networks],
            volumes=[volume for volume in here.volumes if volume["Name"] in data.volumes],
            containers=[
                container
                for container in here.containers
                if container["Id"] in data.containers.values()
            ],
        )

    def _begin_again(self, here: Inventory) -> None:
        """Record `inventory` as the state to migrate back after an interrupted attempt.

        Restores in `inventory` the restart policies and running states from before that attempt.
        """
        data = self._journal.data
        known = {container["Id"]: container for container in data.source.containers}
        for container in here.containers:
            if before := known.get(container["Id"]):
                container["HostConfig"]["RestartPolicy"] = before["HostConfig"]["RestartPolicy"]
                recall_state(container, before)
        data.old = here
        self._journal.save()

    def cancel(self) -> bool:
        """Restart Docker's containers if the migration only stopped them; return whether it did.

        Also removes the written settings, and resets the journal to `preparing`.
        """
        data = self._journal.data
        if data.stage is not TakeOverStage.SWITCHING or data.started:
            return False
        if data.old is None or not is_other(self._docker, self._ours):
            return False
        start_again(self._docker, sort_to_start(data.source.running), self._report.print_line)
        withdraw_settings(data.settings)
        self._journal.forget_copies()
        data.stage = TakeOverStage.PREPARING
        self._journal.save()
        return True

    def hand_over(self) -> None:
        """Copy files back while neither engine runs, then start dockerd. Raises DockerIsOff."""
        data = self._journal.data
        withdraw_settings(data.settings)
        if not data.handed:
            self._return_volumes()
            self._return_changes()
            data.handed = True
            self._journal.save()
        if is_other(self._docker, self._ours):
            return
        give_place(self._docker)
        if not (processes.switch_on(data.service, processes.DOCKER) and await_answer(self._docker)):
            raise DockerIsOff

    def _return_volumes(self) -> None:
        """Copy the volumes' files back into Docker's volumes."""
        data = self._journal.data
        assert data.docker is not None
        places = {volume["Name"]: Path(volume["Mountpoint"]) for volume in data.docker.volumes}
        owners = make_owner_translation(data.source.ids, data.docker.ids)
        for volume in data.source.volumes:
            name = volume["Name"]
            if data.volumes.get(name) is False and name in places and has_own_folder(volume):
                progress = self._report.begin(f"volume {name}", data.source.sizes.get(name, 0))
                TreeCopy(Path(volume["Mountpoint"]), places[name], progress, owners).run()
                data.volumes[name] = True
                self._journal.save()

    def _return_changes(self) -> None:
        """Copy the containers' changed files and logs back into Docker's containers."""
        data = self._journal.data
        assert data.docker is not None
        ours = {container["Id"]: container for container in data.source.containers}
        owners = make_owner_translation(data.source.ids, data.docker.ids)
        for container in data.docker.containers:
            identifier = container["Id"]
            present = ours.get(data.containers.get(identifier, ""))
            if present is None or identifier in data.filled:
                continue
            target = layers.read_upper_path(container)
            if layers.read_upper_path(present) is None or target is None:
                name = name_container(container)
                self._report.print_line(
                    f"{name}: its own files are as they were when it left Docker"
                )
            else:
                layers.copy_upper(present, target, lambda _: None, owners)
            if container.get("LogPath"):
                layers.copy_logs(present, Path(container["LogPath"]).parent)
            data.filled.append(identifier)
            self._journal.save()

    def arrive(self) -> int:
        """Create new objects in Docker and start the containers; return how many failed.

        Stops Docker's containers whose copies were removed. If nothing failed, marks the journal
        `returned` and deletes the archives.
        """
        data = self._journal.data
        images = {ours: docker for docker, ours in data.images.items()}
        for image in data.source.images:
            kept = self._journal.locate_archive(image.id)
            if image.id not in images and kept.exists():
                progress = self._report.begin(f"image {name_image(image)}", image.size)
                images[image.id] = load_image(self._docker, image, read_archive(kept, progress))
                data.images[images[image.id]] = image.id
                self._journal.save()
        for image in data.source.images:
            if image.id in images:
                ensure_tags(self._docker, image, images[image.id])
        self._retire(data.source)
        made = {ours: docker for docker, ours in data.containers.items()}
        maker = Maker(
            self._docker, data.source, self._journal, self._report, made=made, images=images
        )
        maker.bring_volumes(last=True)
        maker.make_networks()
        maker.make_containers()
        data.containers = {docker: ours for ours, docker in made.items()}
        maker.start(data.source.running)
        assert data.docker is not None
        unmoved = [
            container for container in data.docker.containers if container["Id"] in data.unmoved
        ]
        failures = maker.failures + start_again(self._docker, unmoved, self._report.print_line)
        if not failures:
            data.stage = TakeOverStage.RETURNED
            self._journal.clear_archives()
        self._journal.save()
        return failures

    def _retire(self, old: Inventory) -> None:
        """Stop Docker's containers whose copies were removed here; free their names if needed."""
        ours = {container["Id"] for container in old.containers}
        names = {container["Name"] for container in old.containers}
        for docker, own in list(self._journal.data.containers.items()):
            if own not in ours:
                self._retire_one(docker, names)
                del self._journal.data.containers[docker]
                self._journal.save()

    def _retire_one(self, identifier: str, names: set[str]) -> None:
        """Stop Docker's old container permanently, and rename it if `names` has its name."""
        container = self._docker.find(f"/containers/{identifier}/json")
        if container is None:
            return
        name = name_container(container)
        keep_stopped(self._docker, identifier)
        stop_containers(self._docker, [container])
        if container["Name"] in names:
            old = f"{name}-{identifier[:12]}"
            self._docker.post(f"/containers/{identifier}/rename", [("name", old)])
            self._report.print_line(
                f"{name}: replaced since the migration; Docker's old container is now named {old}"
            )
        else:
            self._report.print_line(
                f"{name}: removed since the migration; remains stopped in Docker"
            )
