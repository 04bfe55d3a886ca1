"""Converts `platform` and `deploy.placement` to a nodeSelector, affinity and topology spread."""

import re

from sampan.compose.convert.kubernetes_scope import KubernetesScope, Manifest
from sampan.compose.convert.names import is_label_key, is_label_value
from sampan.compose.convert.report import drop_empty
from sampan.compose.model.model import ComposeService

_CONSTRAINT = re.compile(r"^\s*([\w./-]+)\s*(==|!=)\s*(.*?)\s*$")
_WELL_KNOWN_LABELS = {
    "node.hostname": "kubernetes.io/hostname",
    "node.platform.os": "kubernetes.io/os",
    "node.platform.arch": "kubernetes.io/arch",
}
_NODE_LABEL_PREFIX = "node.labels."
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


def convert_placement(scope: KubernetesScope, service: ComposeService) -> Manifest:
    """Return the pod's non-empty `nodeSelector`, `affinity` and `topologySpreadConstraints`.

    The platform and `==` constraints become selectors, and `!=` a required node affinity.
    Constraints without an equivalent are reported as dropped.
    """
    node_selector: dict[str, str] = {}
    system, _, rest = service.platform.partition("/")
    if rest:
        architecture = rest.partition("/")[0]
        node_selector["kubernetes.io/os"] = system
        node_selector["kubernetes.io/arch"] = _ARCHITECTURES.get(architecture, architecture)
    exclusions = []
    for text in service.deploy.placement.constraints if service.deploy else ():
        match = _CONSTRAINT.match(text)
        key = _convert_label(match[1]) if match else ""
        if match is None or not key or not is_label_value(match[3]):
            scope.report.add_dropped(
                service.name, "deploy.placement.constraints", f"no equivalent of {text}"
            )
        elif match[2] == "==":
            node_selector[key] = match[3]
        else:
            exclusions.append({"key": key, "operator": "NotIn", "values": [match[3]]})
    affinity: Manifest = {}
    if exclusions:
        terms = {"nodeSelectorTerms": [{"matchExpressions": exclusions}]}
        affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}
    return drop_empty(
        {
            "nodeSelector": node_selector,
            "affinity": affinity,
            "topologySpreadConstraints": _convert_spread(scope, service),
        }
    )


def _convert_label(text: str) -> str:
    """Translate a swarm node attribute to a Kubernetes label key; "" if there is none."""
    if text.startswith(_NODE_LABEL_PREFIX):
        key = text.removeprefix(_NODE_LABEL_PREFIX)
        return key if is_label_key(key) else ""
    return _WELL_KNOWN_LABELS.get(text, "")


def _convert_spread(scope: KubernetesScope, service: ComposeService) -> list[Manifest]:
    """Convert placement preferences to soft (ScheduleAnyway) topology spread constraints.

    Reports a preference without an equivalent label, and `max_replicas_per_node`, as dropped.
    """
    if service.deploy is None:
        return []
    constraints = []
    for preference in service.deploy.placement.preferences:
        key = _convert_label(preference.spread)
        if key:
            constraints.append(_make_spread_constraint(scope, service, key, "ScheduleAnyway"))
        else:
            scope.report.add_dropped(
                service.name,
                "deploy.placement.preferences",
                f"no equivalent label for {preference.spread}",
            )
    if service.deploy.placement.max_replicas_per_node:
        scope.report.add_dropped(
            service.name,
            "deploy.placement.max_replicas_per_node",
            "a per-node limit is not supported",
        )
    return constraints


def _make_spread_constraint(
    scope: KubernetesScope, service: ComposeService, key: str, when_unsatisfiable: str
) -> Manifest:
    """Return a constraint that spreads the pods over the node label `key`."""
    return {
        "maxSkew": 1,
        "topologyKey": key,
        "whenUnsatisfiable": when_unsatisfiable,
        "labelSelector": {"matchLabels": scope.make_selector(service)},
    }
