"""A restored container that shares another's network isn't recreated for that one's new id."""

from pathlib import Path

import pytest

from sampan.compose.apply.references import hash_resolved_service, resolve_references
from sampan.compose.model.labels import PREVIOUS_IDS
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.plan.differences import ContainerComparison
from sampan.compose.plan.observe import ObservedContainer, ObservedProject


@pytest.mark.parametrize(
    ("label", "stays"), [('{"new": "old"}', True), ("[]", False), ("{", False)]
)
def test_the_config_hash_is_computed_with_the_previous_id(label, stays):
    app = ComposeService(name="app", image="busybox", network_mode="service:vpn")
    config_hash = hash_resolved_service(resolve_references(app, {"vpn": ["old"]}))
    vpn = ObservedContainer(id="new", name="p-vpn-1", service="vpn")
    restored = ObservedContainer(
        id="a", name="p-app-1", service="app", config_hash=config_hash, labels={PREVIOUS_IDS: label}
    )
    project = Project(name="p", working_dir=Path("/"), services={"app": app})
    comparison = ContainerComparison(project, ObservedProject(containers=(vpn, restored)), ())
    assert (comparison.find_recreate_reason(app, restored) == "") == stays
