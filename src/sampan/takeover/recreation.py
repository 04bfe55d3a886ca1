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
from sampan.lib.labels import COMPOSE_PREFIX
from sampan.oci.image_config import ImageRunConfig
from sampan.store.trees.tree_copy import Progress, TreeCopy, make_owner_translation
from sampan.takeover import layers
from sampan.takeover.bodies import Json, name_container, outline, render_container, sort_to_start
from sampan.takeover.containers import remove_container
from sampan.takeover.images import find_image_id
from sampan.takeover.inventory import (
    Inventory,
    explain_unmovable_container,
    explain_unmovable_network,
    explain_unmovable_volume,
    find_shift,
    has_own_folder,
)
from sampan.takeover.journal import JournalFile, NoRoom, is_full
from sampan.wire import codec
from sampan.wire.networks import NetworkView
from sampan.wire.volumes import VolumeView


class SuccessorNameTaken(Conflict):
    def __init__(self) -> None:
        super().__init__(
            "the target engine has another container with this name: rename one, then run this "
            "again"
        )


class MoveReporter(Protocol):
    """The progress display of a migration."""

    def begin(self, what: str, total: int) -> Progress:
        """Start a progress bar of `total` bytes, and return the function that advances it."""

    def print_line(self, text: str) -> None:
        """Print a line."""


class Maker:
    """Creates the objects of the `source` inventory on `client`'s engine.

    `container_ids` and `image_ids` map old IDs to new ones; new containers are added to
    `container_ids`. `failures` counts the objects that failed.
    """

    def __init__(
        self,
        client: Client,
        old: Inventory,
        journal: JournalFile,
        report: MoveReporter,
        *,
        made: dict[str, str],
        images: Mapping[str, str],
    ) -> None:
        self._client = client
        self._old = old
        self._journal = journal
        self._report = report
        self._made = made
        self._images = images
        info = client.get("/info")
        self._ids = find_shift(info)
        self._translation = make_owner_translation(old.ids, self._ids)
        self._homes = Path(info["DockerRootDir"]) / "containers"
        self._names = {
            resource["Id"]: name_container(resource)
            for resource in (*old.networks, *old.containers)
        }
        self.failures = 0

    def _try(self, what: str, step: Callable[[], None]) -> None:
        """Run the step, report and count its failure, and save the journal."""
        try:
            step()
        except (EngineError, SuccessorNameTaken, OSError) as error:
            self.failures += 1
            reason = error.detail if isinstance(error, EngineError) else str(error)
            self._report.print_line(f"{what}: {reason}")
        self._journal.save()

    # --- volumes ----------------------------------------------------------------------------------

    def bring_volumes(self, *, last: bool) -> None:
        """Create the volumes and copy their files. With `is_final`, record them as complete."""
        for volume in self._old.volumes:
            if not explain_unmovable_volume(volume):
                self._try(
                    f"volume {volume['Name']}", partial(self._bring_volume, volume, last=last)
                )

    def _bring_volume(self, volume: Json, *, last: bool) -> None:
        """Create the volume on the new engine and copy its files; `is_final` marks it as done.

        If the disk is full, removes the partial volume and raises NoRoom.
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
        made = self._client.post("/volumes/create", body=codec.to_plain(request))
        if has_own_folder(volume):
            progress = self._report.begin(f"volume {name}", self._old.sizes.get(name, 0))
            places = Path(volume["Mountpoint"]), Path(made["Mountpoint"])
            try:
                TreeCopy(*places, progress, self._translation).run()
            except OSError as error:
                if not is_full(error):
                    raise
                self._drop_volume(name)
                raise NoRoom(places[1]) from error
        done[name] = last

    def _drop_volume(self, name: str) -> None:
        """Remove a half-copied volume, which would leave the engine no disk space."""
        with suppress(EngineError):  # a container uses it
            self._client.delete(f"/volumes/{quote(name)}")
            del self._journal.data.volumes[name]

    # --- networks and containers ------------------------------------------------------------------

    def make_networks(self) -> None:
        for network in sorted(
            self._old.networks, key=lambda network: not network.get("ConfigOnly")
        ):
            if not explain_unmovable_network(network):
                self._try(f"network {network['Name']}", partial(self._make_network, network))

    def _make_network(self, network: Json) -> None:
        if self._client.find(f"/networks/{quote(network['Name'])}") is None:
            request = define_network(codec.convert(network, NetworkView))
            self._client.post("/networks/create", body=codec.to_plain(request))
            self._journal.data.networks.append(network["Name"])

    def make_containers(self) -> None:
        by_id = {container["Id"]: container for container in self._old.containers}
        by_age = outline(sorted(by_id.values(), key=lambda container: str(container["Created"])))
        for container in (by_id[definition.Id] for definition in sort_for_create(by_age)):
            if not explain_unmovable_container(container):
                name = name_container(container)
                self._try(f"container {name}", partial(self._make_container, container, name))

    def _make_container(self, container: Json, name: str) -> None:
        """Create the container unless the journal has it, then copy its files and logs.

        Replaces a copy left by an interrupted run. Raises SuccessorNameTaken.
        """
        if container["Id"] not in self._made:
            if present := self._client.find(f"/containers/{quote(name)}/json"):
                if not is_leftover_copy(container, present):
                    raise SuccessorNameTaken
                remove_container(self._client, present["Id"])
            request, later = render_container(self._define(container), self._name_image(container))
            created = self._client.post(
                "/containers/create", [("name", name)], codec.to_plain(request)
            )
            for network, endpoint in later.items():
                body = {"Container": created["Id"], "EndpointConfig": codec.to_plain(endpoint)}
                self._client.post(f"/networks/{quote(network)}/connect", body=body)
            self._made[container["Id"]] = created["Id"]
            self._journal.save()
        self._fill(container, self._made[container["Id"]])

    def _define(self, container: Json) -> ContainerDefinition:
        """Return the container's definition, without the settings that it inherits from its image."""
        inspected = codec.convert(container, InspectedContainer)
        image = self._client.get(
            f"/images/{self._images.get(inspected.Image, inspected.Image)}/json"
        )
        settings = codec.convert(image.get("Config") or {}, ImageRunConfig)
        return define_container(inspected, settings, self._names, self._old.default_runtime)

    def _name_image(self, container: Json) -> str:
        """Return the container's image name if it still refers to that image, else the new ID."""
        name: str = container["Config"]["Image"]
        new = self._images.get(container["Image"], container["Image"])
        with suppress(EngineError):  # also for a name that this engine can't parse
            if find_image_id(self._client, name) == new:
                return name
        return str(new)

    def _fill(self, container: Json, identifier: str) -> None:
        """Copy the old container's changed files and logs into the container `new_id`, once."""
        filled = self._journal.data.filled
        if identifier in filled:
            return
        made = self._client.get(f"/containers/{identifier}/json")
        target = layers.find_upper(self._client, made)
        kept = self._journal.locate_archive(container["Id"])
        if target is None:
            self._report.print_line(
                f"{name_container(container)}: starts with only its image's files"
            )
        elif layers.read_upper_path(container) is not None:
            size = self._old.sizes.get(container["Id"], 0)
            progress = self._report.begin(f"container {name_container(container)}", size)
            layers.copy_upper(container, target, progress, self._translation)
        elif kept.exists():
            layers.apply_changes(kept, target, self._ids)
        if (
            target
            and not self._ids
            and f"{COMPOSE_PREFIX}service" in (container["Config"].get("Labels") or {})
        ):
            self._inject_again(container, target, identifier)
        layers.copy_logs(container, self._homes / identifier)
        filled.append(identifier)

    def _inject_again(self, container: Json, upper: Path, identifier: str) -> None:
        """Copy in Compose's configs and secrets as Compose does, so that the engine knows them."""
        times = container["Created"], container["State"]["StartedAt"]
        created_ns, started_ns = map(parse_ns, times)
        for file in list(injected.detect_files(upper, created_ns, started_ns)):
            archive = injected.pack_file(file)
            headers = {"Content-Type": "application/x-tar"}
            path = f"/containers/{identifier}/archive"
            self._client.call(
                "PUT", path, query=[("path", "/")], headers=headers, body=archive
            ).read()

    # --- running ----------------------------------------------------------------------------------

    def start(self, containers: Sequence[Json]) -> None:
        """Start the successors of these containers, except incomplete or already started ones."""
        started = self._journal.data.started
        for container in sort_to_start(containers):
            identifier = self._made.get(container["Id"])
            whole = identifier in self._journal.data.filled
            if identifier and whole and identifier not in started:
                name = name_container(container)
                self._try(f"container {name}", partial(self._start, identifier, container))

    def _start(self, identifier: str, container: Json) -> None:
        """Start the new container, pause it if the old one was paused, and record the start."""
        self._client.post(f"/containers/{identifier}/start")
        if container["State"].get("Paused"):
            self._client.post(f"/containers/{identifier}/pause")
        self._journal.data.started.append(identifier)


def is_leftover_copy(container: Json, present: Json) -> bool:
    """Return whether `existing` is a copy of `container` left by an interrupted migration.

    Such a copy has the same settings and has never started.
    """
    never = present["State"]["Status"] == "created"
    same = ("Hostname", "Cmd", "Labels")
    return never and all(present["Config"][key] == container["Config"][key] for key in same)
