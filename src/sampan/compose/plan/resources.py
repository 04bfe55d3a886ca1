"""Plans which networks and volumes are created or replaced. Pure.

A network or volume created by another project or tool is used unchanged, with a warning. If the
configuration of the project's own resource changed, a network is always replaced, but a volume only
on request, because its data is lost.
"""

from sampan.compose.model.hashes import hash_network, hash_volume
from sampan.compose.model.labels import CONFIG_HASH, NETWORK, PROJECT
from sampan.compose.model.model import Project
from sampan.compose.plan.actions import ActionKind, PlanAction, Subject
from sampan.compose.plan.observe import ObservedNetwork, ObservedProject, ObservedVolume
from sampan.errors import Conflict, NotFound
from sampan.lib.records import LightRecord

PREDEFINED_NETWORKS = frozenset({"none", "host", "bridge", "default"})


class ResourcePlan(LightRecord, frozen=True):
    actions: tuple[PlanAction, ...]
    warnings: tuple[str, ...]


def plan_resources(
    project: Project, observed: ObservedProject, *, recreate_volumes: bool
) -> ResourcePlan:
    """Plan all networks and volumes of the project.

    A foreign resource only gives a warning; a changed volume is recreated only with
    `recreate_volumes`. Raises NotFound if an external network or volume is missing, and Conflict if
    a network of the project has the wrong key label.
    """
    actions: list[PlanAction] = []
    warnings: list[str] = []
    for key, network in project.networks.items():
        observed_network = observed.networks.get(network.name)
        if network.external:
            if observed_network is None and network.name not in PREDEFINED_NETWORKS:
                raise NotFound(
                    f"network {network.name} declared as external, but could not be found"
                )
        elif observed_network and (warning := _check_network_owner(project, key, observed_network)):
            warnings.append(warning)
        else:
            actions += _plan_resource(
                Subject.NETWORK, key, network.name, observed_network, hash_network(network)
            )
    for key, volume in project.volumes.items():
        existing = observed.volumes.get(volume.name)
        if volume.external:
            if existing is None:
                raise NotFound(f'external volume "{volume.name}" not found')
        elif existing and (warning := _check_volume_owner(project, existing)):
            warnings.append(warning)
        elif existing is None or recreate_volumes:
            actions += _plan_resource(
                Subject.VOLUME, key, volume.name, existing, hash_volume(volume)
            )
        elif existing.labels.get(CONFIG_HASH) not in {None, hash_volume(volume)}:
            warnings.append(
                f'volume "{volume.name}" does not match its definition in the Compose file, and '
                "keeps its previous settings: `up -y` recreates it, without the data that it stores"
            )
    return ResourcePlan(tuple(actions), tuple(warnings))


def _plan_resource(
    subject: Subject,
    key: str,
    name: str,
    existing: ObservedNetwork | ObservedVolume | None,
    config_hash: str,
) -> list[PlanAction]:
    """Plan to create a network or volume, or to recreate it if its config hash differs.

    An existing one without a hash label is kept.
    """
    if existing is None:
        kind = ActionKind.CREATE
        reason = "it doesn't exist"
    elif existing.labels.get(CONFIG_HASH, config_hash) != config_hash:
        kind = ActionKind.RECREATE
        reason = "its configuration changed"
    else:
        return []
    return [PlanAction(kind=kind, subject=subject, name=name, key=key, reason=reason)]


def _check_network_owner(project: Project, key: str, existing: ObservedNetwork) -> str:
    """Return a warning for a foreign network, or "". Raises Conflict if its key label is wrong."""
    owner = existing.labels.get(PROJECT)
    label = existing.labels.get(NETWORK, "")
    if owner != project.name:
        origin = f'for project "{project.name}"' if owner else "by compose"
        return (
            f"a network with name {existing.name} exists but was not created {origin}.\n"
            "Set `external: true` to use an existing network"
        )
    if label != key:
        raise Conflict(
            f"network {existing.name} was found but has incorrect label {NETWORK} set to "
            f'"{label}" (expected: "{key}")'
        )
    return ""


def _check_volume_owner(project: Project, existing: ObservedVolume) -> str:
    """Return a warning if the volume does not belong to the project, or ""."""
    owner = existing.labels.get(PROJECT)
    if owner == project.name:
        return ""
    other_project = f'created for project "{owner}" (expected "{project.name}")'
    origin = "not created by Docker Compose" if owner is None else other_project
    hint = "Use `external: true` to use an existing volume"
    return f'volume "{existing.name}" already exists but was {origin}. {hint}'
