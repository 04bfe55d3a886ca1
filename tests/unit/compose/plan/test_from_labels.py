"""Projects without files."""

from sampan.compose.model.attributes import DependsOn
from sampan.compose.model.labels import DEPENDENCIES, WORKING_DIR
from sampan.compose.plan.from_labels import read_project_from_labels
from sampan.compose.plan.observe import ObservedContainer


def test_service_dependencies_are_read_from_labels():
    text = "db:service_healthy:true,gone:service_started:false"
    labels = {DEPENDENCIES: text, WORKING_DIR: "/srv"}
    web = ObservedContainer(id="1", name="p-web-1", service="web", labels=labels)
    db = ObservedContainer(id="2", name="p-db-1", service="db")
    project = read_project_from_labels("p", [web, db])
    needs = project.services["web"].depends_on
    assert needs["db"] == DependsOn(condition="service_healthy", restart=True, required=True)
    assert not needs["gone"].required
    assert not project.services["db"].depends_on
