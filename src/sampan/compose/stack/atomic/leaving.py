"""Check that `--atomic=false` separates no service from its data."""

from sampan.client.api import Client
from sampan.compose.model.model import Project
from sampan.compose.stack.atomic.findings import StackFindings, describe_service
from sampan.compose.stack.atomic.pins import find_constrained_node
from sampan.compose.stack.atomic.state import PIN_PREFIX, find_pin
from sampan.compose.stack.atomic.volumes import list_replaced_paths, map_generated_volumes
from sampan.compose.stack.objects import list_stack_objects


def check_data_stays(client: Client, project: Project) -> None:
    """Raise InvalidArgument unless the files have the pins and volumes that `--atomic` added."""
    findings = StackFindings()
    nodes = client.get("/nodes")
    for deployed in list_stack_objects(client, "services", project.name):
        spec = deployed["Spec"]
        service = project.services.get(spec["Name"].removeprefix(f"{project.name}_"))
        if service is None:
            continue
        subject = describe_service(service)
        pin = find_pin(spec)
        if pin and find_constrained_node(service, nodes) != pin:
            findings.refuse(
                f"{subject} could start with an empty volume on another node without --atomic",
                f"add `{PIN_PREFIX}{pin}` to its deploy.placement.constraints",
            )
        for path, volume in map_generated_volumes(project.name, spec).items():
            if path not in list_replaced_paths(service):
                findings.refuse(
                    f"{subject} would get an empty anonymous volume at {path} without --atomic",
                    f"mount a volume with `name: {volume}` there",
                )
    findings.check(project.name)
