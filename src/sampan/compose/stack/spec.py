"""Translate Compose services to the swarm service specs that `stack deploy` sends. Pure.

Objects are named PROJECT_KEY and carry the stack's label, which is used to find them. Keys that
Swarm does not support are rejected with file and line, so that a service never runs without a
requested setting. Keys that don't apply to a stack (`build` together with `image`, `depends_on`,
`expose`, `pull_policy`) are ignored.
"""

from collections.abc import Callable, Mapping
from typing import Any

from sampan.compose.load.errors import BadKey
from sampan.compose.model.attributes import ComposeResourceAmounts, Json, UpdateConfig
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.stack.container import (
    add_stack_label,
    drop_unset,
    make_container_spec,
    prefix_with_stack,
)
from sampan.errors import InvalidArgument
from sampan.wire.extensions.service_domains import place_domain_labels

IMAGE_LABEL = "com.docker.stack.image"
UNSUPPORTED_KEYS = (
    "annotations",
    "blkio_config",
    "cgroup",
    "cgroup_parent",
    "container_name",
    "cpu_count",
    "cpu_percent",
    "cpu_period",
    "cpu_quota",
    "cpu_rt_period",
    "cpu_rt_runtime",
    "cpu_shares",
    "cpuset",
    "device_cgroup_rules",
    "domainname",
    "external_links",
    "gpus",
    "ipc",
    "links",
    "mac_address",
    "mem_swappiness",
    "memswap_limit",
    "models",
    "network_mode",
    "oom_kill_disable",
    "pid",
    "post_start",
    "pre_start",
    "pre_stop",
    "provider",
    "runtime",
    "shm_size",
    "storage_opt",
    "umask",
    "userns_mode",
    "uts",
    "volumes_from",
)


def find_unsupported_key(tree: Mapping[str, Any]) -> BadKey | None:
    """Return an error for the first key that swarm services do not support, or None.

    A top-level `jobs` section counts; keys with empty or false values do not.
    """
    if tree.get("jobs"):
        return BadKey(("jobs",), "a stack's jobs are services with `deploy.mode: replicated-job`")
    for name, service in (tree.get("services") or {}).items():
        for key in UNSUPPORTED_KEYS:
            if (service or {}).get(key):
                problem = "isn't supported by swarm services"
                return BadKey(("services", name, key), problem, separator=" ")
    return None


def make_service_spec(
    project: Project, service: ComposeService, get_file_id: Callable[[str, str], str]
) -> Json:
    """Return a swarm service's spec.

    `get_file_id` returns the ID of a secret or config for its kind and real name. Raises
    InvalidArgument for a missing image, a published port range or an unsupported `security_opt`.
    """
    if not service.image:
        raise InvalidArgument(
            f"invalid image reference for service {service.name}: no image specified"
        )
    deploy = service.deploy
    labels = {**(deploy.labels if deploy else {}), IMAGE_LABEL: service.image}
    container = make_container_spec(project, service, get_file_id)
    # As the manager stores them, so that an unchanged file shows no difference.
    labels, container["Labels"] = place_domain_labels(labels, container["Labels"])
    spec: Json = {
        "Name": prefix_with_stack(project, service.name),
        "Labels": add_stack_label(project, labels),
        "TaskTemplate": {
            "ContainerSpec": container,
            "Resources": _translate_resources(service),
            "RestartPolicy": _translate_restart(service),
            "Placement": _translate_placement(service),
            "Networks": _translate_networks(project, service),
            "LogDriver": _translate_log_driver(service),
            "ForceUpdate": 0,
        },
        "Mode": _translate_mode(service),
        "UpdateConfig": _translate_policy(deploy.update_config if deploy else None),
        "RollbackConfig": _translate_policy(deploy.rollback_config if deploy else None),
        "EndpointSpec": _translate_endpoint(service),
    }
    return drop_unset(spec)


# --- the task ------------------------------------------------------------------------------------


def _translate_resources(service: ComposeService) -> Json:
    """Return the non-empty Limits and Reservations of a service.

    `deploy.resources` overrides `cpus`, `mem_limit`, `pids_limit` and `mem_reservation`.
    """
    deploy = service.deploy
    limits = _translate_amounts(deploy.resources.limits if deploy else None)
    reservations = _translate_amounts(deploy.resources.reservations if deploy else None)
    # Service-level limits apply unless `deploy.resources` sets them.
    if service.cpus:
        limits.setdefault("NanoCPUs", _to_nano_cpus(service.cpus))
    if service.mem_limit:
        limits.setdefault("MemoryBytes", int(service.mem_limit))
    if service.pids_limit > 0:
        limits.setdefault("Pids", service.pids_limit)
    if service.mem_reservation:
        reservations.setdefault("MemoryBytes", int(service.mem_reservation))
    parts = {"Limits": limits, "Reservations": reservations}
    return {key: value for key, value in parts.items() if value}


def _translate_amounts(amounts: ComposeResourceAmounts | None) -> Json:
    """Convert CPU, memory, process and generic resource amounts to a swarm's form.

    Zero amounts are omitted.
    """
    if amounts is None:
        return {}
    resources: Json = {
        "NanoCPUs": _to_nano_cpus(amounts.cpus),
        "MemoryBytes": int(amounts.memory),
        "Pids": amounts.pids,
        "GenericResources": [
            {"DiscreteResourceSpec": {"Kind": amount.kind, "Value": amount.value}}
            for resource in amounts.generic_resources
            if (amount := resource.discrete_resource_spec)
        ],
    }
    return {key: value for key, value in resources.items() if value}


def _to_nano_cpus(cpus: float) -> int:
    """Convert CPUs to nano CPUs, rounded to a thousandth of a CPU."""
    return round(float(cpus) * 1000) * 1_000_000


def _translate_restart(service: ComposeService) -> Json | None:
    """Return the RestartPolicy from `deploy.restart_policy`, else from `restart`, else None."""
    policy = service.deploy.restart_policy if service.deploy else None
    if policy is not None:
        restart_policy: Json = {
            "Condition": policy.condition or "any",
            "Delay": policy.delay,
            "MaxAttempts": policy.max_attempts,
            "Window": policy.window,
        }
        return {key: value for key, value in restart_policy.items() if value is not None}
    condition, _, attempts = service.restart.partition(":")
    if not condition:
        return None
    if condition == "on-failure":
        limit = {"MaxAttempts": int(attempts)} if attempts.isdecimal() else {}
        return {"Condition": "on-failure", **limit}
    return {"Condition": "none" if condition in {"no", "false"} else "any"}


def _translate_placement(service: ComposeService) -> Json | None:
    """Return the swarm Placement without empty fields, or None if all are empty."""
    placement = service.deploy.placement if service.deploy else None
    if placement is None:
        return None
    translated: Json = {
        "Constraints": list(placement.constraints),
        "Preferences": [
            {"Spread": {"SpreadDescriptor": preference.spread}}
            for preference in placement.preferences
        ],
        "MaxReplicas": placement.max_replicas_per_node,
    }
    return {key: value for key, value in translated.items() if value} or None


def _translate_networks(project: Project, service: ComposeService) -> list[Json]:
    """Return the network attachments sorted by real name, with the service's name as an alias."""
    attachments = []
    for key in service.list_networks_by_priority():
        attachment = service.networks[key]
        network = project.networks[key]
        aliases = list(attachment.aliases) if attachment else []
        entry: Json = {"Target": network.name or prefix_with_stack(project, key)}
        entry["Aliases"] = [*aliases, service.name]
        if attachment and attachment.driver_opts:
            entry["DriverOpts"] = dict(attachment.driver_opts)
        attachments.append(entry)
    return sorted(attachments, key=lambda attachment: str(attachment["Target"]))


def _translate_log_driver(service: ComposeService) -> Json | None:
    logging = service.logging
    if logging is None:
        return None
    return {"Name": logging.driver, "Options": dict(logging.options)}


def _translate_mode(service: ComposeService) -> Json:
    """Return the swarm Mode, by default replicated.

    A replicated job uses the replica count for both its concurrency and its completions.
    """
    deploy = service.deploy
    mode = deploy.mode if deploy else ""
    job = {"MaxConcurrent": service.replicas, "TotalCompletions": service.replicas}
    modes: dict[str, Json] = {
        "global": {"Global": {}},
        "global-job": {"GlobalJob": {}},
        "replicated-job": {"ReplicatedJob": job},
    }
    return modes.get(mode, {"Replicated": {"Replicas": service.replicas}})


def _translate_policy(config: UpdateConfig | None) -> Json | None:
    """Convert an update or rollback config to a swarm's form; the default parallelism is 1."""
    if config is None:
        return None
    return {
        "Parallelism": 1 if config.parallelism is None else config.parallelism,
        "Delay": int(config.delay),
        "FailureAction": config.failure_action,
        "Monitor": int(config.monitor),
        "MaxFailureRatio": float(config.max_failure_ratio),
        "Order": config.order,
    }


def _translate_endpoint(service: ComposeService) -> Json:
    """Convert a service's ports and endpoint mode to a swarm EndpointSpec.

    Ports default to tcp and ingress, and are sorted by published port. Raises InvalidArgument for a
    range of published ports.
    """
    ports = []
    for port in service.ports:
        first, _, last = port.published.partition("-")
        if last:
            raise InvalidArgument(
                f"services.{service.name}.ports: a range of published ports ({port.published}) "
                f"for one target isn't supported by swarm services"
            )
        entry: Json = {"Protocol": port.protocol or "tcp", "TargetPort": port.target}
        if first:
            entry["PublishedPort"] = int(first)
        ports.append({**entry, "PublishMode": port.mode or "ingress"})
    endpoint: Json = {}
    if service.deploy is not None and service.deploy.endpoint_mode:
        endpoint["Mode"] = service.deploy.endpoint_mode
    if ports:
        endpoint["Ports"] = sorted(ports, key=lambda port: int(port.get("PublishedPort", 0)))
    return endpoint
