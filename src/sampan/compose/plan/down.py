"""`down`: what is removed, as a plan, and its execution.

Containers go in reverse order of dependency (stop, then remove), then networks, volumes and images
side by side. One-off containers (of `run`) stay unless orphans go too, external networks and
volumes always. Something still used by others stays, which is reported and no failure.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial

from sampan.client.errors import EngineError
from sampan.compose.api import EngineApi, Json
from sampan.compose.apply.lifecycle import ProjectContainerVerbs
from sampan.compose.apply.parallel import UNLIMITED, gather
from sampan.compose.apply.progress import StepReporter
from sampan.compose.apply.translate import name_image
from sampan.compose.model.labels import FILES_DIGEST, HOOK, ONEOFF, PROJECT, SERVICE
from sampan.compose.model.model import Project
from sampan.compose.plan.actions import ActionKind, PlanAction, ProjectPlan, Subject, collect_ids
from sampan.compose.plan.from_labels import read_project_from_labels
from sampan.compose.plan.observe import (
    ObservedContainer,
    list_containers,
    read_network,
    read_volume,
)
from sampan.lib.records import LightRecord

CONFLICT = 409
FORBIDDEN = 403
ALL, LOCAL = "all", "local"


class DownOptions(LightRecord, frozen=True, kw_only=True):
    """Options of `down`; `images` is "", "local" (those without a name of their own) or "all"."""

    services: frozenset[str] = frozenset()
    volumes: bool = False
    images: str = ""
    remove_orphans: bool = False
    timeout_s: int | None = None
    parallel: int = UNLIMITED


class Present(LightRecord, frozen=True, kw_only=True):
    """The existing objects that `down` may remove: networks, volumes and images by name."""

    containers: tuple[ObservedContainer, ...] = ()
    networks: tuple[str, ...] = ()
    volumes: tuple[str, ...] = ()
    images: tuple[str, ...] = ()


def find_present(
    api: EngineApi, name: str, project: Project | None, options: DownOptions
) -> Present:
    """Ask the engine for the objects with the project's label, except external ones."""
    label = [f"{PROJECT}={name}"]
    networks = [read_network(found) for found in api.list_networks(label)]
    volumes = [read_volume(found) for found in api.list_volumes(label)]
    external: set[str] = set()
    if project is not None:
        external = {network.name for network in project.networks.values() if network.external}
        external |= {volume.name for volume in project.volumes.values() if volume.external}
    containers = tuple(
        one
        for one in list_containers(api, name, oneoff=True)
        if options.remove_orphans or one.labels.get(ONEOFF) == "False" or HOOK in one.labels
    )
    images: list[str] = []
    if options.images:
        built = api.list_images(label)
        images = list_removable_images(
            project or read_project_from_labels(name, containers), built, options
        )
    found = gather([lambda image=image: api.find_image(image) for image in images])
    return Present(
        containers=containers,
        networks=tuple(item.name for item in networks if item.name not in external),
        volumes=tuple(item.name for item in volumes if item.name not in external),
        images=tuple(name for name, there in zip(images, found, strict=True) if there),
    )


def list_removable_images(
    project: Project, built: Sequence[Json], options: DownOptions
) -> list[str]:
    """Return the images that services name or had built; `built` have the project's label."""
    found = [
        name_image(project, service)
        for service in project.list_enabled()
        if options.images == ALL or not service.image
    ]
    found += [
        image["RepoTags"][0]
        for image in built
        if image.get("RepoTags")
        and (
            options.remove_orphans
            or image["Labels"].get(SERVICE) in project.services
            or (FILES_DIGEST in image["Labels"] and not options.services)
        )
    ]
    return sorted({_add_default_tag(name) for name in found})


def _add_default_tag(name: str) -> str:
    return name if ":" in name.rpartition("/")[2] else f"{name}:latest"


def plan_down(project: Project | None, present: Present, options: DownOptions) -> ProjectPlan:
    """Plan the removals. Services whose profile is off stay; without files, nothing does. Pure."""
    known = None if project is None else project.all_services()
    chosen: list[ObservedContainer] = []
    orphans: list[ObservedContainer] = []
    for container in present.containers:
        if not is_selected(project, container.service, options):
            continue
        gone = known is not None and container.service not in known
        (orphans if gone else chosen).append(container)
    if options.remove_orphans:
        chosen += orphans
    actions = [
        _make_removal(Subject.CONTAINER, container.name, container=container)
        for container in chosen
    ]
    after = collect_ids(actions)
    if chosen or not options.services:  # the engine keeps objects that are in use
        actions += [_make_removal(Subject.NETWORK, name, after) for name in present.networks]
        if options.volumes:
            actions += [_make_removal(Subject.VOLUME, name, after) for name in present.volumes]
        actions += [_make_removal(Subject.IMAGE, name, after) for name in present.images]
    left = () if options.remove_orphans else tuple(orphans)
    return ProjectPlan(actions=tuple(actions), orphans=left)


def is_selected(project: Project | None, service: str, options: DownOptions) -> bool:
    """Tell whether `down` covers a service: named, or not disabled if none is named."""
    if options.services:
        return service in options.services
    return project is None or service not in project.disabled_services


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
        reason="the project goes down",
        container=container,
        after=after,
    )


class Down(LightRecord, frozen=True):
    """The execution of a plan of removals."""

    verbs: ProjectContainerVerbs
    options: DownOptions

    def run(self, plan: ProjectPlan) -> None:
        """Remove the containers, then the other objects. Raises the first failure."""
        containers = [action.container for action in plan.actions if action.container is not None]
        limit = self.options.parallel
        self.verbs.act_in_order(containers, self._remove_container, reverse=True, limit=limit)
        removals: Mapping[Subject, tuple[str, Callable[[str], None]]] = {
            Subject.NETWORK: ("Network", self.verbs.api.remove_network),
            Subject.VOLUME: ("Volume", self.verbs.api.remove_volume),
            Subject.IMAGE: ("Image", self.verbs.api.remove_image),
        }
        rest: Sequence[PlanAction] = [a for a in plan.actions if a.container is None]
        gather([partial(self._remove, *removals[a.subject], a.name) for a in rest], limit)

    def _remove_container(self, container: ObservedContainer) -> None:
        self.verbs.stop(container)
        self.verbs.remove(container, volumes=self.options.volumes)

    def _remove(self, kind: str, remove: Callable[[str], None], name: str) -> None:
        """Remove a network, volume or image; only warn if it is missing or still in use."""
        reporter = StepReporter(self.verbs.progress, f"{kind} {name}")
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
