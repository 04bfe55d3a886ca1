"""Pin services to the nodes that have their volumes. Pure.

Services that share a local volume form a group, and a group has one node:

1. The node to which its volumes are already pinned. Copies on other nodes remain unused.
2. Otherwise the only node that has its volumes.
3. For new volumes, the manager that receives the deploy, or another node if constraints say so.
"""

from collections.abc import Iterable, Iterator
from pathlib import Path

from sampan.compose.api import Json
from sampan.compose.model.attributes import VolumeMount
from sampan.compose.model.model import ComposeService, ComposeVolume, Project
from sampan.compose.stack.atomic.findings import StackFindings, describe_service
from sampan.compose.stack.atomic.state import PIN_PREFIX, ObservedStack, find_pin
from sampan.compose.stack.atomic.volumes import (
    is_global,
    is_moving,
    is_network_volume,
    is_writable_data,
    list_named_volumes,
)
from sampan.compose.stack.plan import KEEP, PlanRow
from sampan.errors import InvalidArgument
from sampan.lib.records import LightRecord
from sampan.swarm.model import Node, NodeDescription, NodeStatus
from sampan.swarm.scheduler.constraints import is_node_allowed
from sampan.wire.swarm import NodeSpec


class _Group(LightRecord, frozen=True):
    services: list[ComposeService]
    volumes: dict[str, ComposeVolume]  # by name


def _list_constraints(service: ComposeService) -> tuple[str, ...]:
    return service.deploy.placement.constraints if service.deploy else ()


def _convert_node(view: Json) -> Node:
    """Return a node with the fields that constraints can refer to."""
    description = view.get("Description") or {}
    platform = description.get("Platform") or {}
    return Node(
        id=view["ID"],
        spec=NodeSpec(Labels=view["Spec"].get("Labels") or {}),
        role=view["Spec"]["Role"],
        status=NodeStatus(addr=view["Status"].get("Addr", "")),
        description=NodeDescription(
            hostname=description.get("Hostname", ""),
            os=platform.get("OS", ""),
            architecture=platform.get("Architecture", ""),
            engine_labels=(description.get("Engine") or {}).get("Labels") or {},
        ),
    )


def find_constrained_node(service: ComposeService, nodes: Iterable[Json]) -> str:
    """Return the ID of the node that the service's constraints name by ID or hostname, or ""."""
    for text in _list_constraints(service):
        if text.replace(" ", "").lower().startswith((PIN_PREFIX, "node.hostname==")):
            named = [node.id for node in map(_convert_node, nodes) if is_node_allowed([text], node)]
            return named[0] if len(named) == 1 else ""
    return ""


def _explain_unpinned(service: ComposeService, volume: ComposeVolume) -> str:
    """Return where a volume lives if it doesn't pin the service, or ""."""
    if is_moving(volume):
        return "it moves with its task"
    if is_network_volume(volume):
        return "on network storage"
    return "each node has its own" if is_global(service) else ""


def _list_groups(project: Project) -> list[_Group]:
    groups: list[_Group] = []
    for service in project.services.values():
        volumes = list_named_volumes(project, service)
        local = {
            volume.name: volume for volume in volumes if not _explain_unpinned(service, volume)
        }
        if not local:
            continue
        merged = _Group([service], local)
        for group in [group for group in groups if group.volumes.keys() & local.keys()]:
            groups.remove(group)
            merged = _Group(group.services + merged.services, group.volumes | merged.volumes)
        groups.append(merged)
    return groups


class StackPins:
    """After `plan`, `by_service` has the node ID of each service that a volume pins."""

    def __init__(self, project: Project, state: ObservedStack, findings: StackFindings) -> None:
        self._project = project
        self._state = state
        self._findings = findings
        self._nodes = {node_id: _convert_node(view) for node_id, view in state.nodes.items()}
        self._by_volume: dict[str, str] = {}
        self.by_service: dict[str, str] = {}

    def plan(self) -> None:
        unplaced = set()
        for group in _list_groups(self._project):
            names = [service.name for service in group.services]
            unplaced.update(names)
            with self._findings.collecting():
                node = self._choose_node(group)
                self._check_group(group, node)
                self.by_service |= dict.fromkeys(names, node)
                self._by_volume |= dict.fromkeys(group.volumes, node)
                unplaced.difference_update(names)
        for name, service in self._project.services.items():
            for mount in service.volumes:
                if mount.type == "bind" and name not in unplaced:
                    self._check_bind(service, mount)

    def list_rows(self) -> Iterator[PlanRow]:
        """Yield a dry run's rows, which say where each volume lives."""
        state = self._state
        for name, node in self._by_volume.items():
            exists = state.list_holders(name) or state.list_users(name)
            yield KEEP if exists else "create", "volume", name, f"on {state.get_hostname(node)}"
        for service in self._project.services.values():
            for volume in list_named_volumes(self._project, service):
                if location := _explain_unpinned(service, volume):
                    yield KEEP, "volume", volume.name, location

    def _choose_node(self, group: _Group) -> str:
        """Return the group's node. Raises InvalidArgument if there is no safe choice."""
        pins = {name: self._find_existing_pin(name) for name in group.volumes}
        locations = {name: pins[name] or self._find_holder(name) for name in group.volumes}
        nodes = set(locations.values()) - {""}
        if len(nodes) > 1:
            details = [
                f"{name} is on {self._state.get_hostname(node)}"
                for name, node in locations.items()
                if node
            ]
            raise InvalidArgument(
                f"volumes that are used together are on different nodes: {', '.join(details)}",
                hint="copy them to one node with `sampan volume send`, and remove the originals",
            )
        if not any(pins.values()):
            self._require_all_reports(group)
        return nodes.pop() if nodes else self._choose_new_node(group)

    def _find_existing_pin(self, volume: str) -> str:
        """Return the node to which a volume is pinned, or "". A job's pin counts least."""
        state = self._state
        users = [spec for spec in state.list_users(volume) if find_pin(spec)]
        users = [spec for spec in users if "ReplicatedJob" not in spec["Mode"]] or users
        holders = state.list_holders(volume)
        if not users:
            node = state.last_pins.get(volume, "")
            return node if node in holders else ""
        node = find_pin(users[0])
        command = (
            f"sampan service update -d --constraint-rm {PIN_PREFIX}{node} "
            f"--constraint-add {PIN_PREFIX}NODE_ID {users[0]['Name']}"
        )
        if any(find_pin(spec) != node for spec in users):
            names = ", ".join(spec["Name"] for spec in users)
            raise InvalidArgument(
                f"volume {volume}: {names} are pinned to different nodes",
                hint=f"pin all of them to the node with the current data, as in `{command}`",
            )
        report = state.node_volumes.get(node)
        if report is None or (holders and node not in holders and not report["Error"]):
            reason = "doesn't have the volume" if report else "has left the swarm"
            raise InvalidArgument(
                f"volume {volume} is pinned to {state.get_hostname(node)}, which {reason}",
                hint=f"pin its services to a node that has the data: `{command}`",
            )
        return node

    def _find_holder(self, volume: str) -> str:
        """Return the only node that has the volume, or "". Raises InvalidArgument for several."""
        holders = self._state.list_holders(volume)
        if len(holders) > 1:
            names = ", ".join(sorted(map(self._state.get_hostname, holders)))
            raise InvalidArgument(
                f"volume {volume} exists on several nodes: {names}",
                hint=f"run `sampan volume rename {volume} {volume}.old` on each node "
                "except the node with the current data",
            )
        return holders[0] if holders else ""

    def _require_all_reports(self, group: _Group) -> None:
        for report in self._state.node_volumes.values():
            if report["Error"]:
                raise InvalidArgument(
                    f"{report['Hostname']} may have the volume {', '.join(group.volumes)}, "
                    f"but did not list its volumes: {report['Error']}",
                    hint="start or upgrade that node, or remove it with `sampan node rm`",
                )

    def _choose_new_node(self, group: _Group) -> str:
        state = self._state
        constraints = [text for service in group.services for text in _list_constraints(service)]
        for node in [state.manager, *sorted(state.nodes, key=state.get_hostname)]:
            if self._is_active(node) and is_node_allowed(constraints, self._nodes[node]):
                return node
        names = ", ".join(service.name for service in group.services)
        raise InvalidArgument(
            f"volume {', '.join(group.volumes)}: no active node meets the constraints of {names}",
            hint="change the constraints: services that share a volume share a node",
        )

    def _is_active(self, node: str) -> bool:
        return bool(self._state.nodes[node]["Spec"]["Availability"] == "active")

    def _check_group(self, group: _Group, node: str) -> None:
        hostname = self._state.get_hostname(node)
        location = f"{hostname}, which has the volume {', '.join(group.volumes)}"
        for service in group.services:
            subject = describe_service(service)
            for constraint in _list_constraints(service):
                if not is_node_allowed([constraint], self._nodes[node]):
                    self._findings.refuse(
                        f"{subject}: the constraint `{constraint}` excludes {location}",
                        "remove the constraint, or move the volume first",
                    )
            limit = service.deploy.placement.max_replicas_per_node if service.deploy else 0
            if 0 < limit < service.replicas:
                problem = f"{subject}: all {service.replicas} replicas must run on {location}"
                self._findings.refuse(problem, "remove max_replicas_per_node")
            if service.name not in self._state.specs and not self._is_active(node):
                self._findings.refuse(
                    f"{subject}: {location}, accepts no tasks",
                    f"sampan node update --availability active {hostname}",
                )
        for volume in group.volumes.values():
            self._check_volume(volume, node)

    def _check_volume(self, volume: ComposeVolume, node: str) -> None:
        state = self._state
        name = volume.name
        hostname = state.get_hostname(node)
        holders = state.list_holders(name)
        if "{{" in name:
            problem = f"volume {name}: a volume with a template in its name can't be pinned"
            self._findings.refuse(problem, 'make it a moving volume: `driver_opts: {move: "yes"}`')
        if others := [state.get_hostname(holder) for holder in holders if holder != node]:
            self._findings.warnings.append(
                f"volume {name} is pinned to {hostname}; the copy on {', '.join(others)} is unused"
            )
        if state.list_users(name):
            return
        if volume.external and not holders:
            fix = f"sampan volume create {name}"
            self._findings.refuse(f"no node has the external volume {name}", fix)
        writer = state.node_volumes[node].get("Writers", {}).get(name)
        is_adopted = node == state.manager and any(
            f"/{writer}" in container["Names"] for container in state.containers
        )
        if writer and not is_adopted:
            self._findings.refuse(
                f"volume {name} is in use by the container {writer} on {hostname}",
                f"stop that container. To adopt its Compose project, deploy on {hostname} "
                "with the project's name as the stack's name",
            )

    def _find_node(self, service: ComposeService) -> str:
        """Return the node to which a volume or the file's own constraint pins a service, or ""."""
        if node := self.by_service.get(service.name):
            return node
        return find_constrained_node(service, self._state.nodes.values())

    def _check_bind(self, service: ComposeService, mount: VolumeMount) -> None:
        """Refuse a bind mount whose content would depend on the node that the scheduler picks."""
        state = self._state
        subject = f"{describe_service(service)}: the bind mount {mount.source}"
        node = self._find_node(service)
        manager = state.get_hostname(state.manager)
        pin = f"pin the service with the placement constraint `node.hostname=={manager}`"
        is_data = is_writable_data(mount) and not is_global(service)
        if node == state.manager and mount.source in state.missing_paths:
            fix = "create the path there; only read-only files in the project directory are sent"
            self._findings.refuse(f"{subject} doesn't exist on {manager}", fix)
        elif node and node != state.manager and is_data and state.is_adopting:
            self._findings.refuse(f"{subject} has its data on {manager}", pin)
        elif not node and is_data:
            self._findings.refuse(
                f"{subject} is writable, but the service can run on any node",
                f"{pin}, or add :ro if the service only reads a file",
            )
        elif not node and Path(mount.source).is_relative_to(self._project.working_dir):
            self._findings.refuse(
                f"{subject} can't be sent to other nodes: it is not a read-only file below 1 MB",
                f"copy it into the image, mount single files, or {pin}",
            )
        elif not node:
            self._findings.warnings.append(f"{subject} is not sent: each node mounts its own")
