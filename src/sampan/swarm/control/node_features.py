"""Refuse a service that needs a feature while a manager of an earlier release could lead."""

from sampan.errors import InvalidArgument
from sampan.swarm.model import Node
from sampan.swarm.service_labels import list_required_features
from sampan.swarm.store.tables import Tables
from sampan.wire.services import ServiceSpec


def check_managers_support(tables: Tables, spec: ServiceSpec) -> None:
    for feature, label in list_required_features(spec.TaskTemplate, spec.Labels).items():
        outdated = sorted(
            node.description.hostname or node.id
            for node in tables.all(Node)
            if node.manager and feature not in node.description.features
        )
        if outdated:
            raise InvalidArgument(
                f"label {label} needs a current engine on every manager: "
                f"upgrade or demote {', '.join(outdated)}"
            )
