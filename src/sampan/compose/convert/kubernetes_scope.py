"""The state that all parts of a conversion to Kubernetes share: source, names and report."""

from typing import Any

from sampan.compose.convert.names import UniqueLabels, make_dns_label
from sampan.compose.convert.report import ConversionReport, ConversionSource
from sampan.compose.model.model import ComposeService, Project

Manifest = dict[str, Any]  # JSON of the API's objects
NAME_LABEL = "app.kubernetes.io/name"
PART_OF_LABEL = "app.kubernetes.io/part-of"
LOAD_BALANCER = "LoadBalancer"
NODE_PORT = "NodePort"


class KubernetesScope:
    """One conversion's source, report, and allocators of unique object names."""

    def __init__(
        self, source: ConversionSource, service_type: str, *, volumes_at_root: bool = False
    ) -> None:
        self.source = source
        self.service_type = service_type  # for the Services that publish ports
        self.volumes_at_root = volumes_at_root  # mount a claim's root, not a subdirectory
        self.report = ConversionReport()
        self.services = UniqueLabels()
        self.files = UniqueLabels()  # names of ConfigMaps and Secrets
        self.claims = UniqueLabels()
        self.aliases: set[str] = set()  # names of the Services created for aliases

    @property
    def project(self) -> Project:
        return self.source.project

    def make_selector(self, service: ComposeService) -> dict[str, str]:
        """Return the `name` and `part-of` labels that select the service's pods."""
        return {
            NAME_LABEL: self.services.allocate(service.name),
            PART_OF_LABEL: make_dns_label(self.project.name),
        }

    def make_metadata(self, name: str, service: ComposeService | None = None) -> Manifest:
        """Return `name` and `labels`: the service's selector, or else only `part-of`."""
        part_of = {PART_OF_LABEL: make_dns_label(self.project.name)}
        return {"name": name, "labels": self.make_selector(service) if service else part_of}
