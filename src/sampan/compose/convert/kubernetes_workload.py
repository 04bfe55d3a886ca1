"""Converts a service to a Deployment, DaemonSet or Job.

deploy.mode global                          DaemonSet
*-job, awaited by service_completed_..., or
  `restart: "no"` and no ports              Job
everything else                             Deployment; Recreate when it has a claim that only
                                            one pod may mount
"""

from sampan.compose.convert import kubernetes_security as security
from sampan.compose.convert.kubernetes_container import convert_container, convert_pre_start
from sampan.compose.convert.kubernetes_files import FileManifests
from sampan.compose.convert.kubernetes_placement import convert_placement
from sampan.compose.convert.kubernetes_scope import KubernetesScope, Manifest
from sampan.compose.convert.kubernetes_volumes import PodVolumes, has_exclusive_claim
from sampan.compose.convert.names import is_label_key, is_label_value, make_dns_label
from sampan.compose.convert.quantities import to_whole_seconds
from sampan.compose.convert.report import ConversionReport, drop_empty
from sampan.compose.convert.settings import is_job, read_restart
from sampan.compose.model.attributes import UpdateConfig
from sampan.compose.model.model import ComposeService

_API_VERSIONS = {"Deployment": "apps/v1", "DaemonSet": "apps/v1", "Job": "batch/v1"}
_DEFAULT_BACKOFF_LIMIT = 6
_UPDATE_REASONS = {
    "monitor": "new pods are monitored only by their probes",
    "max_failure_ratio": "an update waits at the first pod that isn't ready",
}
_POLICY_REASONS = {
    "delay": "the kubelet uses its own backoff, starting at 10 s",
    "window": "the kubelet decides when a start counts as successful",
}


def make_workload(
    scope: KubernetesScope, files: FileManifests, service: ComposeService
) -> Manifest:
    """Build the Deployment, DaemonSet or Job that runs a service.

    `deploy.labels` become its labels or annotations. Adds the ConfigMaps and Secrets that it uses
    to `files`, and differences to the report.
    """
    kind = _choose_kind(scope, service)
    name = scope.services.allocate(service.name)
    labels, annotations = _split_labels(
        scope.report, service, "deploy.labels", _get_deploy_labels(service)
    )
    metadata = scope.make_metadata(name, service)
    metadata["labels"] = labels | metadata["labels"]
    metadata |= drop_empty({"annotations": annotations})
    spec = (
        _make_job_spec(scope, service)
        if kind == "Job"
        else _make_controller_spec(scope, service, kind)
    )
    spec["template"] = _make_template(scope, files, service, kind)
    return {"apiVersion": _API_VERSIONS[kind], "kind": kind, "metadata": metadata, "spec": spec}


def _choose_kind(scope: KubernetesScope, service: ComposeService) -> str:
    """Choose "Job", "DaemonSet" or "Deployment" for a service.

    Reports `global-job`, and a long-running service's conditional restart policy, as dropped.
    """
    if is_job(scope.project, service):
        if service.deploy and service.deploy.mode == "global-job":
            scope.report.add_dropped(service.name, "deploy.mode", "a Job doesn't run on every node")
        return "Job"
    policy = read_restart(service)
    if policy.is_explicit and policy.condition != "any":
        scope.report.add_dropped(
            service.name, "restart", f"{policy.condition}: long-running pods always restart"
        )
    return "DaemonSet" if service.deploy and service.deploy.mode == "global" else "Deployment"


def _get_deploy_labels(service: ComposeService) -> dict[str, str]:
    return dict(service.deploy.labels) if service.deploy else {}


def _split_labels(
    report: ConversionReport, service: ComposeService, key: str, compose_labels: dict[str, str]
) -> tuple[dict[str, str], dict[str, str]]:
    """Split Compose labels into valid labels and annotations.

    An invalid value makes an annotation, and an invalid key is dropped; both are reported under
    `key`.
    """
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}
    for name, text in compose_labels.items():
        if not is_label_key(name):
            report.add_dropped(
                service.name, f"{key}.{name}", "not a valid label or annotation name"
            )
        elif is_label_value(text):
            labels[name] = text
        else:
            annotations[name] = text
            report.add_changed(
                service.name, f"{key}.{name}", "became an annotation: not a valid label value"
            )
    return labels, annotations


def _make_job_spec(scope: KubernetesScope, service: ComposeService) -> Manifest:
    """Return a Job's `backoffLimit`: 0 without restarts, else the attempts or 6.

    Unless there is one replica, `completions` and `parallelism` are the replica count.
    """
    policy = read_restart(service)
    attempts = policy.attempts if policy.attempts is not None else _DEFAULT_BACKOFF_LIMIT
    count = service.replicas
    spec: Manifest = {"backoffLimit": 0 if policy.condition == "no" else attempts}
    if count != 1:
        spec |= {"completions": count, "parallelism": count}
    return spec


def _make_controller_spec(scope: KubernetesScope, service: ComposeService, kind: str) -> Manifest:
    """Return the replicas, selector and update strategy of a Deployment or DaemonSet.

    The update delay becomes `minReadySeconds`. A Deployment with an exclusive claim uses Recreate.
    Reports dropped update, rollback and restart settings.
    """
    spec: Manifest = {} if kind == "DaemonSet" else {"replicas": service.replicas}
    spec["selector"] = {"matchLabels": scope.make_selector(service)}
    update = service.deploy.update_config if service.deploy else None
    _report_dropped_policies(scope.report, service, update)
    if update is not None and update.delay:
        spec["minReadySeconds"] = to_whole_seconds(update.delay)
    if kind == "Deployment" and has_exclusive_claim(scope, service):
        spec["strategy"] = {"type": "Recreate"}
        if update is not None:
            scope.report.add_dropped(
                service.name,
                "deploy.update_config",
                "only one pod can mount its volume: using Recreate",
            )
    elif update is not None:
        strategy_key = "strategy" if kind == "Deployment" else "updateStrategy"
        spec[strategy_key] = {
            "type": "RollingUpdate",
            "rollingUpdate": _convert_rolling_update(update),
        }
    return spec


def _convert_rolling_update(update: UpdateConfig) -> Manifest:
    """Return maxSurge and maxUnavailable: one pod by default, all for parallelism 0.

    The count goes to maxSurge for start-first, and otherwise to maxUnavailable; the other is 0.
    """
    parallel = 1 if update.parallelism is None else update.parallelism
    count: int | str = parallel or "100%"
    if update.order == "start-first":
        return {"maxSurge": count, "maxUnavailable": 0}
    return {"maxSurge": 0, "maxUnavailable": count}


def _report_dropped_policies(
    report: ConversionReport, service: ComposeService, update: UpdateConfig | None
) -> None:
    """Report the update, rollback and restart settings that Kubernetes can't express."""
    report.add_dropped_fields(service.name, "deploy.update_config", update, _UPDATE_REASONS)
    if update is not None and update.failure_action not in {"", "pause"}:
        report.add_dropped(
            service.name,
            "deploy.update_config.failure_action",
            f"{update.failure_action} is not supported: a failed update pauses",
        )
    if service.deploy is None:
        return
    if service.deploy.rollback_config is not None:
        report.add_dropped(
            service.name, "deploy.rollback_config", "a rollback uses the update settings"
        )
    policy = service.deploy.restart_policy
    report.add_dropped_fields(service.name, "deploy.restart_policy", policy, _POLICY_REASONS)
    if policy is not None and policy.max_attempts is not None:
        report.add_dropped(
            service.name, "deploy.restart_policy.max_attempts", "long-running pods always restart"
        )


def _make_template(
    scope: KubernetesScope, files: FileManifests, service: ComposeService, kind: str
) -> Manifest:
    """Build the pod template, `metadata` and `spec`, of a service's workload.

    The service's labels and annotations go to the metadata, with the selector; invalid keys are
    reported as dropped.
    """
    labels, annotations = _split_labels(scope.report, service, "labels", dict(service.labels))
    for name, text in service.annotations.items():
        if is_label_key(name):
            annotations[name] = text
        else:
            scope.report.add_dropped(
                service.name, f"annotations.{name}", "not a valid annotation name"
            )
    metadata = {"labels": labels | scope.make_selector(service)} | drop_empty(
        {"annotations": annotations}
    )
    return {"metadata": metadata, "spec": _make_pod(scope, files, service, kind)}


def _make_pod(
    scope: KubernetesScope, files: FileManifests, service: ComposeService, kind: str
) -> Manifest:
    """Build the pod spec: the service's container, init containers, volumes and pod settings.

    Disables service links. A Job's pod restarts `OnFailure` if a policy other than "no" is set,
    and otherwise `Never`.
    """
    volumes = PodVolumes(scope, files, service)
    name = scope.services.allocate(service.name)
    grace = service.stop_grace_period
    pod: Manifest = drop_empty({"initContainers": convert_pre_start(scope, service, name)})
    pod["containers"] = [convert_container(scope, files, service, volumes.mounts)]
    # Service link variables such as WEB_PORT would conflict with the application's own.
    pod["enableServiceLinks"] = False
    pod |= drop_empty({"volumes": volumes.volumes, **_convert_dns(scope.report, service)})
    pod |= security.convert_pod_security(service, scope.report)
    pod |= convert_placement(scope, service)
    if kind == "Job":
        never_restarts = (
            read_restart(service).condition == "no" or not read_restart(service).is_explicit
        )
        pod["restartPolicy"] = "Never" if never_restarts else "OnFailure"
    if grace is not None:
        pod["terminationGracePeriodSeconds"] = to_whole_seconds(grace, minimum=0)
    if service.network_mode == "host":
        pod |= {"hostNetwork": True, "dnsPolicy": "ClusterFirstWithHostNet"}
    return pod | drop_empty({"runtimeClassName": _convert_runtime(scope.report, service)})


def _convert_runtime(report: ConversionReport, service: ComposeService) -> str:
    """Return the service's RuntimeClass name, or "", and report that it must exist."""
    if not service.runtime:
        return ""
    name = make_dns_label(service.runtime)
    report.add_changed(service.name, "runtime", f"the RuntimeClass {name} must exist")
    return name


def _convert_dns(report: ConversionReport, service: ComposeService) -> Manifest:
    """Return the pod's `hostname`, `hostAliases` and `dnsConfig`, which may be empty.

    Reports and omits a hostname that is not a DNS label, and `host-gateway` hosts.
    """
    hostname = service.hostname
    if hostname and make_dns_label(hostname) != hostname:
        report.add_dropped(service.name, "hostname", "not a DNS label")
        hostname = ""
    hosts: dict[str, list[str]] = {}
    for name, addresses in service.extra_hosts.items():
        for address in addresses:
            if address == "host-gateway":
                report.add_dropped(
                    service.name, f"extra_hosts.{name}", "host-gateway is not supported"
                )
            else:
                hosts.setdefault(address, []).append(name)
    options = []
    for text in service.dns_opt:
        name, _, value = text.partition(":")
        options.append({"name": name} | ({"value": value} if value else {}))
    config = {"nameservers": list(service.dns), "searches": list(service.dns_search)}
    return {
        "hostname": hostname,
        "hostAliases": [{"ip": ip, "hostnames": names} for ip, names in hosts.items()],
        "dnsConfig": drop_empty({**config, "options": options}),
    }
