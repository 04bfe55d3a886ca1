"""Fetch the state of the swarm and of the manager from which an atomic deploy is planned."""

from collections.abc import Mapping, Sequence

from sampan.compose.api import EngineApi, Json
from sampan.compose.model.labels import CONFIG_HASH, JOB_RUN, PROJECT
from sampan.compose.model.model import Project
from sampan.compose.plan.uploads import list_host_paths
from sampan.compose.stack.changes import StackChanges
from sampan.compose.stack.objects import list_stack_objects
from sampan.lib.records import LightRecord

PIN_PREFIX = "node.id=="


class ObservedStack(LightRecord, frozen=True, kw_only=True):
    manager: str  # the ID of the node that receives the deploy
    nodes: Mapping[str, Json]  # by ID
    node_volumes: Mapping[str, Json] = {}  # NodeVolumes by node ID
    specs: Mapping[str, Json] = {}  # of the deployed services, without the stack's prefix
    last_pins: Mapping[str, str] = {}  # node IDs by volume, according to the history
    containers: Sequence[Json] = ()  # of the Compose project with the stack's name
    missing_paths: frozenset[str] = frozenset()  # mounted paths that the manager doesn't have

    @property
    def is_adopting(self) -> bool:
        return bool(self.containers) and not self.specs

    def get_hostname(self, node_id: str) -> str:
        """Return a node's hostname, or its ID if the node has left the swarm."""
        description = self.nodes.get(node_id, {}).get("Description") or {}
        return str(description.get("Hostname") or node_id)

    def list_holders(self, volume: str) -> list[str]:
        """Return the IDs of the nodes that have reported the volume."""
        return [node for node, report in self.node_volumes.items() if volume in report["Volumes"]]

    def list_users(self, volume: str) -> list[Json]:
        """Return the specs of the deployed services that mount the volume."""
        return [
            spec
            for spec in self.specs.values()
            if any(mount.get("Source") == volume for mount in list_spec_mounts(spec))
        ]


def list_spec_mounts(spec: Json) -> list[Json]:
    return spec["TaskTemplate"]["ContainerSpec"].get("Mounts") or []


def find_pin(spec: Json) -> str:
    """Return the ID of the node to which a service is pinned, or ""."""
    for constraint in (spec["TaskTemplate"].get("Placement") or {}).get("Constraints") or ():
        if (text := str(constraint).replace(" ", "")).startswith(PIN_PREFIX):
            return text.removeprefix(PIN_PREFIX)
    return ""


def observe_stack(api: EngineApi, project: Project, changes: StackChanges) -> ObservedStack:
    """Fetch the state. Also updates `changes.last_number`, before anything else is read."""
    client = api.client
    stack = changes.find_stack()
    files = api.describe_files(list_host_paths(project), ()) or {}
    return ObservedStack(
        manager=client.get("/info")["Swarm"]["NodeID"],
        nodes={node["ID"]: node for node in client.get("/nodes")},
        node_volumes={report["NodeID"]: report for report in client.get("/sampan/swarm/volumes")},
        specs={
            service["Spec"]["Name"].removeprefix(f"{project.name}_"): service["Spec"]
            for service in list_stack_objects(client, "services", project.name)
        },
        last_pins=stack["VolumeNodes"] if stack else {},
        containers=[
            container
            for container in api.list_containers([f"{PROJECT}={project.name}"])
            if container["Labels"].keys() & {CONFIG_HASH, JOB_RUN}  # not only its image's label
        ],
        missing_paths=frozenset(files.get("Missing", ())),
    )
