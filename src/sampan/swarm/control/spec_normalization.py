"""Normalizes a service spec to its stored form by filling in omitted fields.

dockerd does the same, so `service inspect` shows each port's protocol and mode, and one replica for
a service without a mode. Contradictory specs are rejected here with dockerd's messages;
spec_check.py validates the rest.
"""

from typing import Final

from msgspec.structs import replace

from sampan.errors import InvalidArgument, Unsupported
from sampan.wire.extensions.service_domains import place_domain_labels
from sampan.wire.services import (
    EndpointChoice,
    PortConfig,
    ReplicatedJobMode,
    ReplicatedMode,
    ServiceContainer,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
    UpdatePolicy,
)

CONTAINER: Final = "container"
CONDITIONS = frozenset({"", "none", "on-failure", "any"})
UPDATE_ACTIONS = frozenset({"", "pause", "continue", "rollback"})
ROLLBACK_ACTIONS = frozenset({"", "pause", "continue"})
ORDERS = frozenset({"", "stop-first", "start-first"})
MOUNT_TYPES = frozenset({"", "bind", "volume", "tmpfs", "npipe", "cluster", "image"})
RESOLUTION_MODES = frozenset({"", "vip", "dnsrr"})


def normalize_spec(spec: ServiceSpec, *, name: str) -> ServiceSpec:
    """Return the spec in its stored form; `name` is used if it has none. Raises InvalidArgument."""
    spec = _move_domain_labels(spec)
    return replace(
        spec,
        Name=spec.Name or name,
        Labels=spec.Labels or {},
        TaskTemplate=_normalize_task(spec.TaskTemplate),
        Mode=_normalize_mode(spec.Mode),
        UpdateConfig=_normalize_policy(spec.UpdateConfig, "update", UPDATE_ACTIONS),
        RollbackConfig=_normalize_policy(spec.RollbackConfig, "rollback", ROLLBACK_ACTIONS),
        EndpointSpec=None if spec.EndpointSpec is None else _normalize_endpoint(spec.EndpointSpec),
    )


def _move_domain_labels(spec: ServiceSpec) -> ServiceSpec:
    """Return the spec with its labels as `place_domain_labels` returns them."""
    container = spec.TaskTemplate.ContainerSpec
    if container is None or not container.Labels:
        return spec
    labels, remaining = place_domain_labels(spec.Labels or {}, container.Labels)
    task = replace(spec.TaskTemplate, ContainerSpec=replace(container, Labels=remaining or None))
    return replace(spec, Labels=labels, TaskTemplate=task)


def _normalize_task(task: TaskSpec) -> TaskSpec:
    """Set the runtime to "container", default a restart condition, and normalize the container.

    A restart policy without a condition gets "any". Raises InvalidArgument for another runtime, a
    missing container spec, a plugin spec or an unknown condition.
    """
    if task.Runtime not in {"", CONTAINER}:
        raise InvalidArgument("unsupported runtime")
    if task.ContainerSpec is None or task.PluginSpec is not None:
        raise InvalidArgument("mismatched Runtime and *Spec fields")
    restart = task.RestartPolicy
    if restart is not None and restart.Condition not in CONDITIONS:
        raise InvalidArgument(f'invalid RestartCondition: "{restart.Condition}"')
    if restart is not None and not restart.Condition:
        restart = replace(restart, Condition="any")
    return replace(
        task,
        Runtime=CONTAINER,
        ContainerSpec=_normalize_container(task.ContainerSpec),
        RestartPolicy=restart,
    )


def _normalize_container(container: ServiceContainer) -> ServiceContainer:
    """Lower-case the isolation ("default" if empty), and validate it and the mount types.

    Raises InvalidArgument for unknown values, and Unsupported for a credential spec.
    """
    isolation = container.Isolation or "default"
    if isolation.lower() not in {"default", "process", "hyperv"}:
        raise InvalidArgument(f'invalid isolation: "{container.Isolation}"')
    for mount in container.Mounts or ():
        if mount.Type.lower() not in MOUNT_TYPES:
            raise InvalidArgument(f'invalid MountType: "{mount.Type}"')
    privileges = container.Privileges
    if privileges is not None and any((privileges.CredentialSpec or {}).values()):
        raise Unsupported("credential specs are only for Windows containers: omit CredentialSpec")
    return replace(container, Isolation=isolation.lower())


def _normalize_mode(mode: ServiceMode) -> ServiceMode:
    """Fill in default counts; no mode means one replica.

    A replicated job's concurrency defaults to 1, and its total to its concurrency. Raises
    InvalidArgument if several modes are set.
    """
    kinds = (mode.Replicated, mode.Global, mode.ReplicatedJob, mode.GlobalJob)
    if sum(kind is not None for kind in kinds) > 1:
        raise InvalidArgument("must specify only one service mode")
    if mode.ReplicatedJob is not None:
        concurrency = mode.ReplicatedJob.MaxConcurrent
        concurrency = 1 if concurrency is None else concurrency
        total = mode.ReplicatedJob.TotalCompletions
        job = ReplicatedJobMode(
            MaxConcurrent=concurrency, TotalCompletions=concurrency if total is None else total
        )
        return ServiceMode(ReplicatedJob=job)
    if mode.Global is not None or mode.GlobalJob is not None:
        return mode
    replicas = mode.Replicated.Replicas if mode.Replicated is not None else None
    return ServiceMode(Replicated=ReplicatedMode(Replicas=1 if replicas is None else replicas))


def _normalize_policy(
    policy: UpdatePolicy | None, kind: str, actions: frozenset[str]
) -> UpdatePolicy | None:
    """Validate an update or rollback (`kind`) policy; default to "pause" and "stop-first".

    Returns None for None. Raises InvalidArgument for an unknown order or an action outside
    `actions`.
    """
    if policy is None:
        return None
    if policy.FailureAction not in actions:
        raise InvalidArgument(f"unrecognized {kind} failure action {policy.FailureAction}")
    if policy.Order not in ORDERS:
        raise InvalidArgument(f"unrecognized {kind} order {policy.Order}")
    return replace(
        policy,
        FailureAction=policy.FailureAction or "pause",
        Order=policy.Order or "stop-first",
    )


def _normalize_endpoint(endpoint: EndpointChoice) -> EndpointChoice:
    """Default the mode to "vip" and normalize the ports; InvalidArgument for an unknown mode."""
    if endpoint.Mode not in RESOLUTION_MODES:
        raise InvalidArgument(f'invalid resolution mode: "{endpoint.Mode}"')
    ports = [_normalize_port(port) for port in endpoint.Ports or ()]
    return EndpointChoice(Mode=endpoint.Mode or "vip", Ports=ports or None)


def _normalize_port(port: PortConfig) -> PortConfig:
    """Normalize protocol and mode; empty or unknown ones become tcp and ingress, as in dockerd."""
    protocol = port.Protocol.lower()
    mode = port.PublishMode.lower()
    return replace(
        port,
        Protocol=protocol if protocol in {"udp", "sctp"} else "tcp",
        PublishMode="host" if mode == "host" else "ingress",
    )
