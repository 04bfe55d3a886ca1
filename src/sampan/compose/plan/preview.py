"""Preview which updates of a plan cause downtime, and how a failure would affect data."""

from sampan.compose.api import EngineApi, Json
from sampan.compose.apply.conditions import COMPLETED
from sampan.compose.apply.translate import CreateInputs, get_service_image_name, make_create_body
from sampan.compose.model.model import Project
from sampan.compose.plan.actions import ActionKind, PlanAction, ProjectPlan
from sampan.compose.plan.observe import ObservedProject
from sampan.compose.plan.snapshot_gaps import list_snapshot_warnings
from sampan.lib.ids import describe_volume
from sampan.lib.records import replace


def add_update_preview(
    api: EngineApi, project: Project, observed: ObservedProject, plan: ProjectPlan
) -> ProjectPlan:
    """Return the plan with preview lines and warnings about downtime, volumes and bind mounts.

    Sends the engine one preview request for each service with a rolling update. An update without
    downtime adds no lines.
    """
    lines: list[str] = []
    warnings: list[str] = []
    skip_reasons: dict[str, dict[str, str]] = {}  # why there is no snapshot, by mount and service
    updates = {action.key: action for action in plan.actions if action.kind is ActionKind.REPLACE}
    for service, action in updates.items():
        preview = _fetch_preview(api, project, observed, action)
        if not (preview and preview["Pause"]):
            continue
        lines.append(f"downtime service   {service}: {preview['Pause']}")
        migrations = _list_migrations(project, plan, service)
        caveat = f", but not what {' and '.join(migrations)} wrote before" if migrations else ""
        for mount in preview["Places"]:
            name = mount.get("Title") or describe_volume(mount["Place"])
            if mount["Obstacle"]:
                skip_reasons.setdefault(name, {})[service] = mount["Obstacle"]
            elif mount["IsAutomatic"]:
                lines.append(f"restore  data      {name}: if {service} fails{caveat}")
            else:
                lines.append(f"keep     data      {name}: if {service} fails, until you restore it")
                if mount["IsNews"]:
                    warnings.append(_format_bind_warning(name, service))
    for name, reasons in skip_reasons.items():
        services = " or ".join(reasons)
        reason = next(iter(reasons.values()))
        warnings.append(f"{name} can't be restored if {services} fails: {reason}")
    mounted = {container.service: container.volumes for container in observed.containers}
    warnings += list_snapshot_warnings(project, updates, mounted)
    return replace(plan, preview=tuple(lines), warnings=(*plan.warnings, *warnings))


def _fetch_preview(
    api: EngineApi, project: Project, observed: ObservedProject, action: PlanAction
) -> Json | None:
    """Request the engine's preview of one update; return None if it is unavailable."""
    assert action.container is not None  # an update always replaces an existing container
    service = project.services[action.key]
    image = observed.images.get(get_service_image_name(project, service))
    inputs = CreateInputs(
        number=action.number,
        name=action.name,
        image_volumes=image.volumes if image else frozenset(),
    )
    return api.preview_update(action.container.id, make_create_body(project, service, inputs))


def _list_migrations(project: Project, plan: ProjectPlan, service: str) -> list[str]:
    """List what runs before a service's update: changed services that it waits for, and hooks."""
    changed = {action.key for action in plan.changes}
    dependencies = project.services[service].depends_on
    awaited = [
        name
        for name in dependencies
        if dependencies[name].condition == COMPLETED and name in changed
    ]
    return [*awaited, "pre_start"] if project.services[service].pre_start else awaited


def _format_bind_warning(path: str, service: str) -> str:
    return (
        f"{path} gets a snapshot, but isn't restored automatically if {service} fails. "
        "If nothing else "
        "writes there, add `snapshot: true` to the service's x-sampan.update"
    )
