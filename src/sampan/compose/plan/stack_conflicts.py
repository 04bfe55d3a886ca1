"""Keep Compose from starting a second copy of an atomic stack's services."""

from sampan.compose.api import EngineApi
from sampan.compose.model.model import Project
from sampan.compose.plan.observe import ObservedProject, read_container
from sampan.errors import Conflict
from sampan.wire.extensions.features import STACK_RELEASES
from sampan.wire.extensions.stack_labels import ATOMIC_TASK, STACK


class DeployedAsStack(Conflict):
    def __init__(self, stack: str, problem: str) -> None:
        super().__init__(
            problem,
            hint=f"deploy with `sampan stack deploy -c FILE {stack}`. To return to Compose, "
            f"first run `sampan stack rm --detach=false {stack}` on a manager",
        )


def check_stack_conflicts(api: EngineApi, project: Project, observed: ObservedProject) -> None:
    """Raise DeployedAsStack if an atomic stack has the project's name, or mounts its volumes.

    Another project may share a stack's volume by declaring it as external.
    """
    name = project.name
    has_network = any(network.labels.get(STACK) == name for network in observed.networks.values())
    if not (observed.volumes or has_network) or not api.client.has_feature(STACK_RELEASES):
        return
    owned = {volume.name for volume in project.volumes.values() if not volume.external}
    is_stack = False
    for task in map(read_container, api.list_containers([ATOMIC_TASK])):
        stack = task.labels.get(STACK, "")
        is_stack = is_stack or stack == name
        if shared := sorted(task.volumes & owned):
            raise DeployedAsStack(
                stack,
                f"volume {shared[0]} belongs to the stack {stack}: "
                "a second container could corrupt its data",
            )
    if has_network and not is_stack and api.client.get("/info")["Swarm"]["ControlAvailable"]:
        is_stack = api.client.find(f"/sampan/stacks/{name}") is not None
    if is_stack:
        raise DeployedAsStack(name, f"{name} is deployed as a stack")
