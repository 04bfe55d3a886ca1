"""Create and start on one engine the networks, volumes and containers that another one had.

Each step reads the journal first and records what it has done, so it can be repeated. A failure of
one object is reported and doesn't stop the others.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Protocol

from sampan.client.api import Client
from sampan.client.errors import EngineError
from sampan.client.exchange import quote
from sampan.engine.containers.io import injected
from sampan.engine.definitions.inspected import (
    InspectedContainer,
    define_container,
    define_network,
    define_volume,
)
from sampan.engine.definitions.model import ContainerDefinition
from sampan.engine.definitions.order import sort_for_create
from sampan.errors import Conflict
from sampan.lib.go.gotime import parse_ns
from sampan.oci.image_config import ImageRunConfig
from sampan.store.trees.tree_copy import Progress, TreeCopy, make_owner_translation
from sampan.takeover import layers
from sampan.takeover.bodies import (
    Json,
    define_for_ordering,
    get_container_name,
    render_container,
    sort_to_start,
)
from sampan.takeover.containers import remove_container
from sampan.takeover.images import find_image_id
from sampan.takeover.inventory import (
    Inventory,
    explain_unmovable_container,
    explain_unmovable_network,
    explain_unmovable_volume,
    find_userns_remap,
    has_local_data,
)
from sampan.takeover.journal import JournalFile, MigrationDiskFull, is_disk_full
from sampan.wire import codec
from sampan.wire.extensions.labels import COMPOSE_PREFIX
from sampan.wire.networks import NetworkView
from sampan.wire.volumes import VolumeView


class SuccessorNameTaken(Conflict):
    def __init__(self) -> None:
        super().__init__(
            "the target engine has another container with this name: rename one, then run this "
            "again"
        )


class MigrationReporter(Protocol):
    """The progress display of a migration."""

    def begin(self, label: str, total: int) -> Progress:
        """Start a progress bar of `total` bytes, and return the function that advances it."""

    def print_line(self, text: str) -> None:
        """Print a line."""


class ObjectRecreator:
    """Creates the objects of the `source` inventory on `client`'s engine.

    `container_ids` and `image_ids` map old IDs to new ones; new containers are added to
    `container_ids`. `failures` counts the objects that failed.
    """

    def __init__(
        self,
        client: Client,
        source: Inventory,
        journal: JournalFile,
        report: MigrationReporter,
        *,
        container_ids: dict[str, str],
        image_ids: Mapping[str, str],
    ) -> None:
        self._client = client
        self._source = source
        self._journal = journal
        self._report = report
        self._container_ids = container_ids
        self._image_ids = image_ids
        info = client.get("/info")
        self._ids = find_userns_remap(info)
        self._translation = make_owner_translation(source.ids, self._ids)
        self._containers_dir = Path(info["DockerRootDir"]) / "containers"
        self._names = {
            resource["Id"]: get_container_name(resource)
            for resource in (*source.networks, *source.containers)
        }
        self.failures = 0

    def _run_step(self, label: str, step: Callable[[], None]) -> None:
        """Run the step, report and count its failure, and save the journal.

        Catches only EngineError, SuccessorNameTaken and OSError.
        """
        try:
            step()
        except (EngineError, SuccessorNameTaken, OSError) as error:
            self.failures += 1
            reason = error.detail if isinstance(error, EngineError) else str(error)
            self._report.print_line(f"{label}: {reason}")
        self._journal.save()

    # --- volumes ----------------------------------------------------------------------------------

    def copy_volumes(self, *, is_final: bool) -> None:
        """Create the movable volumes and copy their files; `is_final` records them as complete.

        Failures are reported and counted, except that a full disk raises MigrationDiskFull.
        """
        for volume in self._source.volumes:
            if not explain_unmovable_volume(volume):
                self._run_step(
                    f"volume {volume['Name']}",
                    partial(self._copy_volume, volume, is_final=is_final),
                )

    def _copy_volume(self, volume: Json, *, is_final: bool) -> None:
        """Create the volume on the new engine and copy its files; `is_final` marks it as done.

        Skips a volume that is done, or exists but wasn't created by the migration. A size limit is
        dropped with a notice. If the disk is full, removes the partial volume and raises
        MigrationDiskFull.
        """
        name = volume["Name"]
        done = self._journal.data.volumes
        if done.get(name):
            return
        if name not in done and self._client.find(f"/volumes/{quote(name)}"):
            return  # the volume exists, but the migration didn't create it
        done[name] = False  # record it first, so that a resumed run recognizes the volume
        self._journal.save()
        if limit := (volume.get("Options") or {}).get("size"):
            self._report.print_line(f"volume {name}: without its limit of {limit}")
        request = define_volume(codec.convert(volume, VolumeView))
        created = self._client.post("/volumes/create", body=codec.to_plain(request))
        if has_local_data(volume):
            progress = self._report.begin(f"volume {name}", self._source.sizes.get(name, 0))
            mountpoints = Path(volume["Mountpoint"]), Path(created["Mountpoint"])
            try:
                TreeCopy(*mountpoints, progress, self._translation).run()
            except OSError as error:
                if not is_disk_full(error):
                    raise
                self._remove_partial_volume(name)
                raise MigrationDiskFull(mountpoints[1]) from error
        done[name] = is_final

    def _remove_partial_volume(self, name: str) -> None:
        """Remove a half-copied volume and its journal entry, to free disk space; ignore errors."""
        with suppress(EngineError):  # a container uses it
            self._client.delete(f"/volumes/{quote(name)}")
            del self._journal.data.volumes[name]

    # --- networks and containers ------------------------------------------------------------------

    def create_networks(self) -> None:
        """Create the movable networks that are missing, config-only networks first."""
        for network in sorted(
            self._source.networks, key=lambda network: not network.get("ConfigOnly")
        ):
            if not explain_unmovable_network(network):
                self._run_step(f"network {network['Name']}", partial(self._create_network, network))

    def _create_network(self, network: Json) -> None:
        """Create the network and add it to the journal, unless one with its name exists."""
        if self._client.find(f"/networks/{quote(network['Name'])}") is None:
            request = define_network(codec.convert(network, NetworkView))
            self._client.post("/networks/create", body=codec.to_plain(request))
            self._journal.data.networks.append(network["Name"])

    def create_containers(self) -> None:
        """Create the movable containers with their files and logs, dependencies first.

        Failures are reported and counted, and the journal is saved after each container.
        """
        by_id = {container["Id"]: container for container in self._source.containers}
        by_age = define_for_ordering(
            sorted(by_id.values(), key=lambda container: str(container["Created"]))
        )
        for container in (by_id[definition.Id] for definition in sort_for_create(by_age)):
            if not explain_unmovable_container(container):
                name = get_container_name(container)
                self._run_step(
                    f"container {name}", partial(self._create_container, container, name)
                )

    def _create_container(self, container: Json, name: str) -> None:
        """Create the container unless the journal has it, then copy its files and logs.

        Connects it to its networks and records its new ID. Replaces a copy left by an interrupted
        run. Raises SuccessorNameTaken.
        """
        if container["Id"] not in self._container_ids:
            if existing := self._client.find(f"/containers/{quote(name)}/json"):
                if not is_leftover_copy(container, existing):
                    raise SuccessorNameTaken
                remove_container(self._client, existing["Id"])
            request, to_connect = render_container(
                self._define(container), self._choose_image_reference(container)
            )
            created = self._client.post(
                "/containers/create", [("name", name)], codec.to_plain(request)
            )
            for network, endpoint in to_connect.items():
                body = {"Container": created["Id"], "EndpointConfig": codec.to_plain(endpoint)}
                self._client.post(f"/networks/{quote(network)}/connect", body=body)
            self._container_ids[container["Id"]] = created["Id"]
            self._journal.save()
        self._copy_container_files(container, self._container_ids[container["Id"]])

    def _define(self, container: Json) -> ContainerDefinition:
        """Return the container's definition, without the settings inherited from its image."""
        inspected = codec.convert(container, InspectedContainer)
        image = self._client.get(
            f"/images/{self._image_ids.get(inspected.Image, inspected.Image)}/json"
        )
        settings = codec.convert(image.get("Config") or {}, ImageRunConfig)
        return define_container(inspected, settings, self._names, self._source.default_runtime)

    def _choose_image_reference(self, container: Json) -> str:
        """Return the container's image name if it still refers to that image, else the new ID."""
        name: str = container["Config"]["Image"]
        image_id = self._image_ids.get(container["Image"], container["Image"])
        with suppress(EngineError):  # also for a name that this engine can't parse
            if find_image_id(self._client, name) == image_id:
                return name
        return str(image_id)

    def _copy_container_files(self, container: Json, new_id: str) -> None:
        """Copy the old container's changed files and logs into the container `new_id`, once.

        Also copies in Compose's configs and secrets again. If the new upper directory can't be
        found, prints a notice and copies only the logs.
        """
        filled = self._journal.data.files_copied
        if new_id in filled:
            return
        new_container = self._client.get(f"/containers/{new_id}/json")
        target = layers.find_upper(self._client, new_container)
        archive = self._journal.locate_archive(container["Id"])
        if target is None:
            self._report.print_line(
                f"{get_container_name(container)}: starts with only its image's files"
            )
        elif layers.read_upper_path(container) is not None:
            size = self._source.sizes.get(container["Id"], 0)
            progress = self._report.begin(f"container {get_container_name(container)}", size)
            layers.copy_upper(container, target, progress, self._translation)
        elif archive.exists():
            layers.apply_changes(archive, target, self._ids)
        if (
            target
            and not self._ids
            and f"{COMPOSE_PREFIX}service" in (container["Config"].get("Labels") or {})
        ):
            self._reinject_compose_files(container, target, new_id)
        layers.copy_logs(container, self._containers_dir / new_id)
        filled.append(new_id)

    def _reinject_compose_files(self, container: Json, upper: Path, new_id: str) -> None:
        """Copy in Compose's configs and secrets as Compose does, so that the engine knows them."""
        times = container["Created"], container["State"]["StartedAt"]
        created_ns, started_ns = map(parse_ns, times)
        for file in list(injected.detect_files(upper, created_ns, started_ns)):
            archive = injected.pack_file(file)
            headers = {"Content-Type": "application/x-tar"}
            path = f"/containers/{new_id}/archive"
            self._client.call(
                "PUT", path, query=[("path", "/")], headers=headers, body=archive
            ).read()

    # --- running ----------------------------------------------------------------------------------

    def start(self, containers: Sequence[Json]) -> None:
        """Start the successors of these containers, except incomplete or already started ones.

        Starts dependencies first, and pauses those that were paused. Failures are reported and
        counted.
        """
        started = self._journal.data.started
        for container in sort_to_start(containers):
            new_id = self._container_ids.get(container["Id"])
            is_complete = new_id in self._journal.data.files_copied
            if new_id and is_complete and new_id not in started:
                name = get_container_name(container)
                self._run_step(f"container {name}", partial(self._start, new_id, container))

    def _start(self, new_id: str, container: Json) -> None:
        """Start the new container, pause it if the old one was paused, and record the start."""
        self._client.post(f"/containers/{new_id}/start")
        if container["State"].get("Paused"):
            self._client.post(f"/containers/{new_id}/pause")
        self._journal.data.started.append(new_id)


def is_leftover_copy(container: Json, existing: Json) -> bool:
    """Return whether `existing` is a copy of `container` left by an interrupted migration.

    Such a copy has the same host name, command and labels, and has never started.
    """
    never_started = existing["State"]["Status"] == "created"
    compared_keys = ("Hostname", "Cmd", "Labels")
    return never_started and all(
        existing["Config"][key] == container["Config"][key] for key in compared_keys
    )
