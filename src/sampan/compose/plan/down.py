"""`down`: what is removed, as a plan, and its execution.

Containers are stopped and removed in reverse dependency order; then networks, volumes and images
are removed in parallel. One-off containers (from `run`) are removed only with `remove_orphans`.
External networks and volumes are never removed. An object that is still in use is retained, with a
warning.

Only the networks, volumes and images of the selected services are removed. The `project` of these
functions is loaded with that selection, and is None if only the project's name is known.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial

from sampan.client.errors import EngineError
from sampan.compose.api import EngineApi, Json
from sampan.compose.apply.lifecycle import ProjectContainerOperations
from sampan.compose.apply.parallel import UNLIMITED, gather
from sampan.compose.apply.progress import StepReporter
from sampan.compose.apply.translate import get_service_image_name
from sampan.compose.model.labels import FILES_DIGEST, HOOK, ONEOFF, PROJECT, SERVICE
from sampan.compose.model.model import Project
from sampan.compose.plan.actions import ActionKind, PlanAction, ProjectPlan, Subject, collect_ids
from sampan.compose.plan.from_labels import read_project_from_labels
from sampan.compose.plan.observe import (
    ObservedContainer,
    ObservedProject,
    list_containers,
    read_network,
    read_volume,
)
from sampan.compose.plan.plan import find_orphans
from sampan.lib.records import LightRecord, replace

CONFLICT = 409
FORBIDDEN = 403
ALL = "all"
LOCAL = "local"


class DownOptions(LightRecord, frozen=True, kw_only=True):
    """Options of `down`; `images` is "", "local" (those without a name of their own) or "all"."""

    services: frozenset[str] = frozenset()
    volumes: bool = False
    images: str = ""
    remove_orphans: bool = False
    timeout_s: int | None = None
    parallel: int = UNLIMITED


class RemovalCandidates(LightRecord, frozen=True, kw_only=True):
    """The existing objects that `down` may remove: networks, volumes and images by name."""

    containers: tuple[ObservedContainer, ...] = ()
    networks: tuple[str, ...] = ()
    volumes: tuple[str, ...] = ()
    images: tuple[str, ...] = ()


def find_removal_candidates(
    api: EngineApi, name: str, project: Project | None, options: DownOptions
) -> RemovalCandidates:
    """Ask the engine for the project's containers, and for what the selected services use.

    Containers are not filtered by the selection; one-off ones, except hooks, need `remove_orphans`.
    Images are listed only with `options.images`, and only if they exist.
    """
    label = [f"{PROJECT}={name}"]
    networks = [read_network(network) for network in api.list_networks(label)]
    volumes = [read_volume(volume) for volume in api.list_volumes(label)]
    containers = tuple(
        container
        for container in list_containers(api, name, oneoff=True)
        if options.remove_orphans
        or container.labels.get(ONEOFF) == "False"
        or HOOK in container.labels
    )
    selected = [item for item in containers if is_selected(project, item.service, options)]
    if project is not None:
        network_names = {item.name for item in project.networks.values() if not item.external}
        volume_names = {item.name for item in project.volumes.values() if not item.external}
        networks = [network for network in networks if network.name in network_names]
        volumes = [volume for volume in volumes if volume.name in volume_names]
    elif options.services:
        network_ids = {network for container in selected for network in container.networks}
        volume_names = {volume for container in selected for volume in container.volumes}
        networks = [network for network in networks if network.id in network_ids]
        volumes = [volume for volume in volumes if volume.name in volume_names]
    images: list[str] = []
    if options.images:
        known_project = project or _select_from_labels(name, containers, options)
        images = list_removable_images(known_project, api.list_images(label), options)
    inspected = gather([lambda image=image: api.find_image(image) for image in images])
    return RemovalCandidates(
        containers=containers,
        networks=tuple(network.name for network in networks),
        volumes=tuple(volume.name for volume in volumes),
        images=tuple(name for name, details in zip(images, inspected, strict=True) if details),
    )


def _select_from_labels(
    name: str, containers: Sequence[ObservedContainer], options: DownOptions
) -> Project:
    """Return the project of these containers, with only the named services enabled."""
    project = read_project_from_labels(name, containers)
    if not options.services:
        return project
    selected = {
        key: service for key, service in project.services.items() if key in options.services
    }
    return replace(project, services=selected, disabled_services=project.services)


def list_removable_images(
    project: Project, built: Sequence[Json], options: DownOptions
) -> list[str]:
    """Return the sorted, tagged names of the images that `down --rmi` removes.

    These are the enabled services' images; with "local", only of services without `image`. `built`
    are the images with the project's label: those of enabled services are added, those of undefined
    services with `remove_orphans`, and those of uploaded files if no services are named.
    """
    enabled = project.list_enabled()
    images = [
        get_service_image_name(project, service)
        for service in enabled
        if options.images == ALL or not service.image
    ]
    for image in built:
        owner = image["Labels"].get(SERVICE)
        if FILES_DIGEST in image["Labels"]:
            is_removable = not options.services
        elif owner in project.get_all_services():
            is_removable = any(service.name == owner for service in enabled)
        else:
            is_removable = options.remove_orphans
        if is_removable and image.get("RepoTags"):
            images.append(image["RepoTags"][0])
    return sorted({_add_default_tag(name) for name in images})


def _add_default_tag(name: str) -> str:
    return name if ":" in name.rpartition("/")[2] else f"{name}:latest"


def plan_down(
    project: Project | None, candidates: RemovalCandidates, options: DownOptions
) -> ProjectPlan:
    """Plan the removals, skipping inactive profiles unless `project` is None. Pure.

    Containers come first. Volumes need `options.volumes`. Without `remove_orphans`, orphans are
    only listed in the plan.
    """
    selected = [
        item for item in candidates.containers if is_selected(project, item.service, options)
    ]
    orphans: tuple[ObservedContainer, ...] = ()
    if project is not None:
        others = tuple(item for item in candidates.containers if item not in selected)
        orphans = find_orphans(project, ObservedProject(containers=others))
    actions = [
        _make_removal(Subject.CONTAINER, container.name, container=container)
        for container in (*selected, *(orphans if options.remove_orphans else ()))
    ]
    after = collect_ids(actions)
    actions += [_make_removal(Subject.NETWORK, name, after) for name in candidates.networks]
    if options.volumes:
        actions += [_make_removal(Subject.VOLUME, name, after) for name in candidates.volumes]
    actions += [_make_removal(Subject.IMAGE, name, after) for name in candidates.images]
    return ProjectPlan(actions=tuple(actions), orphans=() if options.remove_orphans else orphans)


def is_selected(project: Project | None, service: str, options: DownOptions) -> bool:
    """Return whether `down` covers a service: a named one, or any enabled one by default."""
    if options.services:
        return service in options.services
    return project is None or service in project.services or service in project.jobs


def _make_removal(
    subject: Subject,
    name: str,
    after: frozenset[str] = frozenset(),
    container: ObservedContainer | None = None,
) -> PlanAction:
    return PlanAction(
        kind=ActionKind.REMOVE,
        subject=subject,
        name=name,
        reason="the project is being removed",
        container=container,
        after=after,
    )


class DownExecutor(LightRecord, frozen=True):
    """The execution of a plan of removals."""

    operations: ProjectContainerOperations
    options: DownOptions

    def run(self, plan: ProjectPlan) -> None:
        """Remove the containers, then the other objects. Raises the first failure."""
        containers = [action.container for action in plan.actions if action.container is not None]
        limit = self.options.parallel
        self.operations.run_in_dependency_order(
            containers, self._remove_container, reverse=True, limit=limit
        )
        removals: Mapping[Subject, tuple[str, Callable[[str], None]]] = {
            Subject.NETWORK: ("Network", self.operations.api.remove_network),
            Subject.VOLUME: ("Volume", self.operations.api.remove_volume),
            Subject.IMAGE: ("Image", self.operations.api.remove_image),
        }
        resource_actions: Sequence[PlanAction] = [a for a in plan.actions if a.container is None]
        gather(
            [partial(self._remove, *removals[a.subject], a.name) for a in resource_actions], limit
        )

    def _remove_container(self, container: ObservedContainer) -> None:
        """Stop and remove a container; with `volumes`, also a non-orphan's anonymous volumes."""
        self.operations.stop(container)
        # As in Docker Compose, the anonymous volumes of an orphan are kept.
        is_orphan = not is_selected(self.operations.project, container.service, self.options)
        self.operations.remove(container, volumes=self.options.volumes and not is_orphan)

    def _remove(self, kind: str, remove: Callable[[str], None], name: str) -> None:
        """Remove a network, volume or image, and report the progress.

        Only warns if the object is missing or still in use. Any other EngineError is reported and
        raised.
        """
        reporter = StepReporter(self.operations.progress, f"{kind} {name}")
        reporter.working("Removing")
        try:
            remove(name)
        except EngineError as error:
            if error.status == 404:
                reporter.warning("Warning: No resource found to remove")
            elif error.status in {CONFLICT, FORBIDDEN}:
                reporter.warning("Resource is still in use")
            else:
                reporter.failed(detail=error.message)
                raise
        else:
            reporter.done("Removed")
