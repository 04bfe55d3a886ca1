"""Finds why an existing container differs from the project's desired state. Pure."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from posixpath import normpath

from sampan.compose.apply.injection import encode_content, is_variable_unset, list_injected
from sampan.compose.apply.mounts import get_config_target, get_secret_target, make_uploads_label
from sampan.compose.apply.references import hash_resolved_service, resolve_references
from sampan.compose.apply.translate import get_service_image_name
from sampan.compose.model.hashes import hash_bytes
from sampan.compose.model.labels import PREVIOUS_IDS, SENT_FILES, VERSION
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.plan.actions import ActionKind, PlanAction, Subject
from sampan.compose.plan.images import list_mounted_images
from sampan.compose.plan.observe import ObservedContainer, ObservedProject
from sampan.compose.plan.ordering import SERVICE_MODE, list_references
from sampan.errors import InvalidArgument
from sampan.lib.jsontext import NotJson, decode
from sampan.lib.records import replace
from sampan.wire.extensions.labels import UPDATE, read_labels

VOLUME = "volume"


def list_image_tag_warnings(
    project: Project, service: ComposeService, container: ObservedContainer
) -> list[str]:
    """Return the engine's warning for a service that an automatic update has given another tag.

    Uses the service's update rule if the container has an update label, else the rules of all
    services with the same image. Returns [] if there is no warning or a reference is invalid.
    """
    from sampan.oci.tags import decide_keep_update

    same_image = [
        other for other in project.get_all_services().values() if other.image == service.image
    ]
    rule_sources = [service] if UPDATE in read_labels(container.labels) else same_image
    rules = [read_labels(source.labels).get(UPDATE, "") for source in rule_sources]
    with suppress(InvalidArgument):  # an image's id
        if text := decide_keep_update(
            get_service_image_name(project, service), container.reference, rules
        )[1]:
            return [f"service {service.name} {text}"]
    return []


def _map_to_previous_ids(
    ids: Mapping[str, Sequence[str]], container: ObservedContainer
) -> dict[str, list[str]]:
    """Return the services' container ids as they were before this container was restored.

    The mapping comes from the container's PREVIOUS_IDS label. Ids that it does not list, or all ids
    if it is malformed, are unchanged.
    """
    previous = None
    with suppress(NotJson):
        previous = decode(container.labels.get(PREVIOUS_IDS, "{}"))
    if not isinstance(previous, dict):
        previous = {}
    return {
        name: [str(previous.get(current_id, current_id)) for current_id in current_ids]
        for name, current_ids in ids.items()
    }


def _has_hash_of(container: ObservedContainer, service: ComposeService) -> bool:
    """Return whether the container has the config hash that its creator computes for the service.

    Ours is that of Docker Compose 2. In Compose 5 `create_host_path: true` is the default of a bind
    mount, and is left out of the hash.
    """
    if hash_resolved_service(service) == container.config_hash:
        return True
    if container.labels.get(VERSION, "").startswith("2."):  # conda-forge's Compose 5 has none
        return False
    volumes = tuple(
        replace(mount, bind=replace(mount.bind, create_host_path=False)) if mount.bind else mount
        for mount in service.volumes
    )
    return hash_resolved_service(replace(service, volumes=volumes)) == container.config_hash


class ContainerComparison:
    """A comparison with the plan so far; `replaced` are the services that get new containers."""

    def __init__(
        self, project: Project, observed: ObservedProject, resources: Sequence[PlanAction]
    ) -> None:
        self._project = project
        self._observed = observed
        # A recreated network reconnects its containers, so they need no recreation.
        self._new_resources = {
            (action.subject, action.key)
            for action in resources
            if action.kind is ActionKind.CREATE
            or (action.kind is ActionKind.RECREATE and action.subject is Subject.VOLUME)
        }
        self.replaced: set[str] = set()

    def find_recreate_reason(self, service: ComposeService, container: ObservedContainer) -> str:
        """Return why the container must be replaced, or "" if nothing has changed.

        Returns the first difference in: shared namespaces, configuration, image, networks, volumes,
        mounted images, uploaded files, secrets and configs.
        """
        return (
            self._compare_shared(service)
            or self._compare_configuration(service, container)
            or self._compare_image(service, container)
            or self._compare_networks(service, container)
            or self._compare_volumes(service, container)
            or self._compare_mounted_images(service, container)
            or self._compare_uploaded_files(service, container)
            or self._compare_copies(service, container)
            or self._compare_mounted_files(service, container)
        )

    def _compare_shared(self, service: ComposeService) -> str:
        """Return a reason to recreate if the service shares with a replaced one, else "".

        A service that is in `links` does not count.
        """
        linked = {link.partition(":")[0] for link in service.links}
        for other in list_references(service):
            if other in self.replaced and other not in linked:
                return f"it shares namespaces or volumes with {other}, which is replaced"
        return ""

    def _compare_configuration(self, service: ComposeService, container: ObservedContainer) -> str:
        """Return a reason to recreate if the configuration's hash differs, else "".

        References to other services are hashed as container ids, current or from before a restore.
        A referenced service without containers is also a reason.
        """
        modes = (service.network_mode, service.ipc, service.pid)
        if service.volumes_from or any(mode.startswith(SERVICE_MODE) for mode in modes):
            ids_by_service = {
                other: [
                    other_container.id for other_container in self._observed.list_replicas(other)
                ]
                for other in list_references(service)
            }
            if any(not ids for ids in ids_by_service.values()):
                return "it shares namespaces or volumes with a container that was removed"
            restored = resolve_references(service, _map_to_previous_ids(ids_by_service, container))
            if _has_hash_of(container, restored):
                return ""
            service = resolve_references(service, ids_by_service)
        if _has_hash_of(container, service):
            return ""
        return "its configuration changed"

    def _compare_image(self, service: ComposeService, container: ObservedContainer) -> str:
        """Return a reason to recreate if the service's image has changed, else "".

        A missing image is no change.
        """
        image = self._observed.images.get(get_service_image_name(self._project, service))
        if image is None or image.id == container.image_label:
            return ""
        return "its image changed"

    def _compare_mounted_images(self, service: ComposeService, container: ObservedContainer) -> str:
        """Return a reason to recreate if a mounted image has changed, else ""."""
        mounted_ids = {name for name in container.volumes if name.startswith("sha256:")}
        for name in list_mounted_images(service):
            image = self._observed.images.get(name)
            if mounted_ids and image is not None and image.id not in mounted_ids:
                return f"image {name}, which it mounts, changed"
        return ""

    def _compare_uploaded_files(self, service: ComposeService, container: ObservedContainer) -> str:
        """Return a reason to recreate if the files uploaded by the client differ, else "".

        Returns "" if the engine did not report which files it has.
        """
        if not self._observed.has_file_info:
            return ""
        if make_uploads_label(self._project, service) == container.labels.get(SENT_FILES, ""):
            return ""
        return "its files changed"

    def _compare_copies(self, service: ComposeService, container: ObservedContainer) -> str:
        """Return a reason to recreate if a copied secret or config is known to differ, else ""."""
        copies = self._observed.injected_digests.get(container.id, {})
        for kind, file, reference, target in list_injected(self._project, service):
            digest = copies.get(normpath(target))
            if (
                digest
                and not is_variable_unset(self._project, file)
                and digest != hash_bytes(encode_content(file))
            ):
                return f"{kind} {reference.source} changed"
        return ""

    def _compare_mounted_files(self, service: ComposeService, container: ObservedContainer) -> str:
        """Return a reason to recreate if a mounted secret or config file was replaced, else ""."""
        stale = self._observed.stale_mounts.get(container.id, ())
        for secret in service.secrets:
            if normpath(get_secret_target(secret)) in stale:
                return f"secret {secret.source} changed"
        for config in service.configs:
            if normpath(get_config_target(config)) in stale:
                return f"config {config.source} changed"
        return ""

    def _compare_networks(self, service: ComposeService, container: ObservedContainer) -> str:
        """Return a reason to recreate if a network is new or isn't joined, else "".

        A stopped container differs only if it is on another network instead. A service with
        `network_mode` is skipped.
        """
        if service.network_mode:
            return ""
        names = {self._project.networks[key].name for key in service.networks}
        for key in service.networks:
            if (Subject.NETWORK, key) in self._new_resources:
                return f"network {key} is new"
            network = self._observed.networks.get(self._project.networks[key].name)
            if network is None:
                continue
            is_moved = (
                network.name not in container.network_names and container.network_names - names
            )
            if network.id not in container.networks and (container.is_running or is_moved):
                return f"it isn't on network {key}"
        return ""

    def _compare_volumes(self, service: ComposeService, container: ObservedContainer) -> str:
        """Return a reason to recreate if a named volume is new or isn't mounted, else ""."""
        for volume in service.volumes:
            if volume.type != VOLUME or not volume.source:
                continue
            if (Subject.VOLUME, volume.source) in self._new_resources:
                return f"volume {volume.source} is new"
            declared = self._project.volumes.get(volume.source)
            if declared is not None and declared.name not in container.volumes:
                return f"volume {volume.source} isn't mounted"
        return ""
