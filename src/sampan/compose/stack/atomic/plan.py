"""Plan an atomic deploy: the request, the objects that it needs, and all refusals.

Planning changes nothing. A deploy plans before it builds, so that a refusal comes at once, and
again with the finished images.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from sampan.compose.api import EngineApi, Json
from sampan.compose.apply.translate import get_service_image_name
from sampan.compose.model.labels import SERVICE
from sampan.compose.model.model import Project
from sampan.compose.plan.ordering import order_services
from sampan.compose.stack.atomic.adoption import AdoptionCheck
from sampan.compose.stack.atomic.files import PlannedFile, StackFiles, convert_mounted_files
from sampan.compose.stack.atomic.findings import StackFindings
from sampan.compose.stack.atomic.images import StackImages
from sampan.compose.stack.atomic.keys import check_keys
from sampan.compose.stack.atomic.pins import StackPins
from sampan.compose.stack.atomic.services import explain_stop_first, translate_service
from sampan.compose.stack.atomic.state import ObservedStack, observe_stack
from sampan.compose.stack.atomic.volumes import is_network_volume, name_anonymous_volumes
from sampan.compose.stack.changes import StackChanges
from sampan.compose.stack.objects import check_external, list_stack_objects, make_network_body
from sampan.compose.stack.plan import KEEP, REASON_MISSING, REASON_UNCHANGED, PlanRow
from sampan.lib.records import LightRecord, replace

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.wire.projects.records import (
        PlannedServiceJson,
        StackDeployRequestJson,
        StackServiceJson,
    )


class AtomicPlan(LightRecord, frozen=True, kw_only=True):
    project: Project
    state: ObservedStack
    images: StackImages
    pins: StackPins
    files: list[PlannedFile]
    networks: list[Json]  # the create requests of the missing networks
    renames: dict[str, str]  # the new names of adopted anonymous volumes
    request: StackDeployRequestJson
    changed: list[PlannedServiceJson]
    findings: StackFindings

    def list_rows(self) -> Iterator[PlanRow]:
        """Yield the rows of a dry run."""
        yield from self.images.list_rows()
        if self.state.is_adopting:
            yield "adopt", "project", self.project.name, "its containers are stopped and removed"
        for network in self.networks:
            yield "create", "network", network["Name"], REASON_MISSING
        for file in self.files:
            if file.exists:
                yield KEEP, file.kind, file.body["Name"], REASON_UNCHANGED
            else:
                yield "create", file.kind, file.body["Name"], "its content is new"
        yield from dict.fromkeys(self.pins.list_rows())
        yield from self._list_service_rows()

    def _list_service_rows(self) -> Iterator[PlanRow]:
        project = self.project
        changed = {service["Name"]: service for service in self.changed}
        for key in dict.fromkeys([*order_services(project.services), *self.state.specs]):
            name = f"{project.name}_{key}"
            change = changed.get(key)
            if key not in project.services:
                reason = "it is no longer in the Compose files"
                if change:
                    yield "remove", "service", name, reason
                else:
                    yield KEEP, "service", name, f"{reason}; --prune removes it"
            elif change is None:
                yield KEEP, "service", name, REASON_UNCHANGED
            elif key not in self.state.specs:
                yield change["Action"], "service", name, REASON_MISSING
            else:
                yield change["Action"], "service", name, change["Differences"]
                reason = explain_stop_first(project, project.services[key])
                if change["StopsFirst"] and reason:
                    yield "downtime", "service", name, reason


def prepare_project(project: Project) -> Project:
    """Return the project with its scheduled jobs among the services, and all images named."""
    scheduled = {name: job for name, job in project.jobs.items() if job.schedule}
    services = {
        name: replace(service, image=get_service_image_name(project, service))
        for name, service in {**project.services, **scheduled}.items()
    }
    return replace(project, services=services)


def plan_atomic(
    api: EngineApi, project: Project, changes: StackChanges, *, prune: bool, pull: str
) -> AtomicPlan:
    """Plan the deploy of a prepared project. `pull` overrides the pull policies unless it is ""."""
    findings = StackFindings()
    check_keys(project, findings)
    state = observe_stack(api, project, changes)
    images = StackImages(api, project, state, pull)
    project = _resolve_network_volumes(api, convert_mounted_files(project))
    project = name_anonymous_volumes(project, _map_image_volumes(images, state), state, findings)
    files = StackFiles(api.client, changes, project, findings)
    project = files.rename_all()
    adoption = AdoptionCheck(api, project, state, findings)
    adoption.run(prune=prune)
    networks = _list_missing_networks(api, project, findings)
    for network in networks:
        adoption.check_network(network["Name"])
    pins = StackPins(project, _add_manager_volumes(state, adoption.renames), findings)
    pins.plan()
    request: StackDeployRequestJson = {
        "Services": _translate_services(project, images, pins, findings),
        "Last": changes.last_number,
        "Prune": prune,
        "Files": [name for _, name in files.objects],
    }
    preview = changes.preview_deploy(request)
    findings.refusals += preview["Refusals"]
    findings.warnings += preview["Warnings"]
    return AtomicPlan(
        project=project,
        state=state,
        images=images,
        pins=pins,
        files=list(files.objects.values()),
        networks=networks,
        renames=adoption.renames,
        request=request,
        changed=preview["Services"],
        findings=findings,
    )


def _map_image_volumes(images: StackImages, state: ObservedStack) -> dict[str, frozenset[str]]:
    """Return each service's VOLUME paths; until its image is there, those of its container."""
    paths = {name: image.volumes for name, image in images.by_service.items()}
    for container in state.containers:
        name = container["Labels"].get(SERVICE)
        if name in paths and images.by_service[name].details is None:
            mounts = [mount for mount in container["Mounts"] if mount["Type"] == "volume"]
            paths[name] = frozenset(mount["Destination"] for mount in mounts)
    return paths


def _translate_services(
    project: Project, images: StackImages, pins: StackPins, findings: StackFindings
) -> list[StackServiceJson]:
    """Return the services in dependency order, without those that can't be translated."""
    services: dict[str, StackServiceJson] = {}
    for name in order_services(project.services):
        service = project.services[name]
        dependencies = {key: value for key, value in service.depends_on.items() if key in services}
        with findings.collecting():
            services[name] = translate_service(
                project,
                replace(service, depends_on=dependencies),
                images.by_service[name],
                pins.by_service.get(name, ""),
            )
    return list(services.values())


def _resolve_network_volumes(api: EngineApi, project: Project) -> Project:
    """Copy the options of external network volumes, so that no node creates an empty volume."""
    volumes = dict(project.volumes)
    for key, volume in project.volumes.items():
        if volume.external and (existing := api.find_volume(volume.name)):
            options = existing.get("Options") or {}
            defined = replace(
                volume, external=False, driver=existing["Driver"], driver_opts=options
            )
            if is_network_volume(defined):
                volumes[key] = defined
    return replace(project, volumes=volumes)


def _add_manager_volumes(state: ObservedStack, renames: Mapping[str, str]) -> ObservedStack:
    """Return the state as it will be once the adopted volumes have their new names."""
    report = state.node_volumes[state.manager]
    report = {**report, "Volumes": [*report["Volumes"], *renames.values()]}
    return replace(state, node_volumes={**state.node_volumes, state.manager: report})


def _list_missing_networks(api: EngineApi, project: Project, findings: StackFindings) -> list[Json]:
    """Return the create requests of the missing networks; a bridge becomes an overlay."""
    networks = list_stack_objects(api.client, "networks", project.name)
    existing = {network["Name"] for network in networks}
    bodies = []
    for key in sorted({key for service in project.services.values() for key in service.networks}):
        network = project.networks[key]
        if network.external:
            fix = f"create it with `sampan network create -d overlay --attachable {network.name}`"
            with findings.collecting(fix):
                check_external(api.client, network.name)
        elif network.name not in existing:
            bodies.append(make_network_body(project, replace(network, driver=""), network.name))
    return bodies
