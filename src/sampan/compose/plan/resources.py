"""Plans which networks and volumes are created or replaced. Pure.

One that exists under the wanted name is used as it is, with a warning if another project or tool
made it. One of ours whose configuration has changed is replaced: a network at once, a volume only
on demand, because its content is lost.
"""

from sampan.compose.model.hashes import hash_network, hash_volume
from sampan.compose.model.labels import CONFIG_HASH, NETWORK, PROJECT
from sampan.compose.model.model import ComposeNetwork, ComposeVolume, Project
from sampan.compose.plan.actions import ActionKind, PlanAction, Subject
from sampan.compose.plan.observe import ObservedNetwork, ObservedProject, ObservedVolume
from sampan.errors import Conflict, NotFound
from sampan.lib.records import LightRecord

BUILT_IN = frozenset({"none", "host", "bridge", "default"})


class ExternalMissing(NotFound):
    def __init__(self, kind: str, name: str) -> None:
        found = "could not be found" if kind == "network" else "not found"
        if kind == "network":
            super().__init__(f"network {name} declared as external, but {found}")
        else:
            super().__init__(f'external volume "{name}" {found}')


class WrongNetworkLabel(Conflict):
    def __init__(self, name: str, label: str, found: str, wanted: str) -> None:
        super().__init__(
            f"network {name} was found but has incorrect label {label} set to "
            f'"{found}" (expected: "{wanted}")'
        )


class ResourcePlan(LightRecord, frozen=True):
    actions: tuple[PlanAction, ...]
    warnings: tuple[str, ...]


def plan_resources(
    project: Project, observed: ObservedProject, *, recreate_volumes: bool
) -> ResourcePlan:
    """Plan all networks and volumes of the project. Raises ExternalMissing, WrongNetworkLabel."""
    actions: list[PlanAction] = []
    warnings: list[str] = []
    for key, network in project.networks.items():
        found = observed.networks.get(network.name)
        action = _plan_network(project, key, network, found, warnings)
        actions += [action] if action else []
    for key, volume in project.volumes.items():
        existing = observed.volumes.get(volume.name)
        action = _plan_volume(project, key, volume, existing, warnings)
        if action is not None and (action.kind is ActionKind.CREATE or recreate_volumes):
            actions.append(action)
    return ResourcePlan(tuple(actions), tuple(warnings))


def _plan_network(
    project: Project,
    key: str,
    network: ComposeNetwork,
    found: ObservedNetwork | None,
    warnings: list[str],
) -> PlanAction | None:
    """Plan to create or recreate a network, if needed; warn of a foreign one."""
    if found is None:
        if network.external:
            if network.name in BUILT_IN:
                return None
            raise ExternalMissing("network", network.name)
        return _make_action(
            ActionKind.CREATE, Subject.NETWORK, network.name, key, "it doesn't exist"
        )
    if network.external:
        return None
    owner, label = found.labels.get(PROJECT), found.labels.get(NETWORK)
    if owner is None or owner != project.name:
        made = f'for project "{project.name}"' if owner else "by compose"
        warnings.append(
            f"a network with name {network.name} exists but was not created {made}.\n"
            "Set `external: true` to use an existing network"
        )
        return None
    if label != key:
        raise WrongNetworkLabel(network.name, NETWORK, label or "", key)
    known = found.labels.get(CONFIG_HASH)
    if known is None or known == hash_network(network):
        return None
    return _make_action(
        ActionKind.RECREATE, Subject.NETWORK, network.name, key, "its configuration changed"
    )


def _plan_volume(
    project: Project,
    key: str,
    volume: ComposeVolume,
    found: ObservedVolume | None,
    warnings: list[str],
) -> PlanAction | None:
    """Plan to create or recreate a volume, if needed; warn of a foreign one."""
    if found is None:
        if volume.external:
            raise ExternalMissing("volume", volume.name)
        return _make_action(ActionKind.CREATE, Subject.VOLUME, volume.name, key, "it doesn't exist")
    if volume.external:
        return None
    owner = found.labels.get(PROJECT)
    hint = "Use `external: true` to use an existing volume"
    if owner is None:
        warnings.append(
            f'volume "{volume.name}" already exists but was not created by Docker Compose. {hint}'
        )
        return None
    if owner != project.name:
        warnings.append(
            f'volume "{volume.name}" already exists but was created for project "{owner}" '
            f'(expected "{project.name}"). {hint}'
        )
        return None
    known = found.labels.get(CONFIG_HASH)
    if known is None or known == hash_volume(volume):
        return None
    return _make_action(
        ActionKind.RECREATE, Subject.VOLUME, volume.name, key, "its configuration changed"
    )


def _make_action(
    kind: ActionKind, subject: Subject, name: str, key: str, reason: str
) -> PlanAction:
    return PlanAction(kind=kind, subject=subject, name=name, key=key, reason=reason)
