"""Validates a service spec in isolation, with Docker's error messages.

references.py checks networks, secrets, configs and port conflicts.
"""

import re
from collections.abc import Iterable

from sampan.errors import InvalidArgument
from sampan.oci.reference import parse_reference
from sampan.swarm.agent.templates import TemplateExpander, TemplateNotExpanded
from sampan.swarm.control.rpc_errors import RpcInvalidArgument, RpcUnknown
from sampan.swarm.model import Node, Task
from sampan.swarm.orchestrator.policies import JOB_MODES, get_mode
from sampan.swarm.scheduler import constraints
from sampan.swarm.volume_moves import check_moving_volumes
from sampan.wire.containers import HealthConfig, Mount
from sampan.wire.services import (
    EndpointChoice,
    GenericResource,
    Limit,
    ResourceAmounts,
    ResourceRequirements,
    ServiceContainer,
    ServiceMode,
    ServiceSpec,
    TaskRestart,
    TaskSpec,
    UpdatePolicy,
)
from sampan.wire.swarm import NodeSpec

MIN_NANO_CPUS = 1_000_000
MIN_MEMORY_BYTES = 4 << 20
MIN_HEALTH_DURATION_NS = 1_000_000
MAX_NAME_LENGTH = 63
_NAME = re.compile(r"[a-zA-Z0-9](?:[-_a-zA-Z0-9]*[a-zA-Z0-9])?")


def check_spec(spec: ServiceSpec) -> None:
    """Validate the name, task, update and rollback policies, endpoint, mode and moving volumes.

    Raises RpcInvalidArgument, or RpcUnknown for invalid constraints, as Docker does.
    """
    check_name(spec.Name)
    _check_task(spec.TaskTemplate)
    for kind, policy in (("update", spec.UpdateConfig), ("rollback", spec.RollbackConfig)):
        if policy is not None:
            _check_policy(policy, kind)
    if spec.EndpointSpec is not None:
        _check_endpoint(spec.EndpointSpec)
    _check_mode(spec.Mode, spec)
    check_moving_volumes(spec)


def check_name(name: str) -> None:
    """Raise RpcInvalidArgument unless the name is valid for a service or a network."""
    if not name:
        raise RpcInvalidArgument("meta: name must be provided")
    if _NAME.fullmatch(name) is None:
        raise RpcInvalidArgument("name must be valid as a DNS name component")
    if len(name) > MAX_NAME_LENGTH:
        raise RpcInvalidArgument(f"name must be {MAX_NAME_LENGTH} characters or fewer")


def _check_task(task: TaskSpec) -> None:
    """Validate resources, restart policy and container; bad constraints raise RpcUnknown."""
    if task.Resources is not None:
        _check_resources(task.Resources.Limits)
        _check_resources(task.Resources.Reservations)
        _check_swap(task.Resources)
        reservations = task.Resources.Reservations
        if reservations is not None:
            _check_generic(reservations.GenericResources or ())
    if task.RestartPolicy is not None:
        _check_restart(task.RestartPolicy)
    if task.Placement is not None:
        try:
            constraints.parse(task.Placement.Constraints or ())
        except InvalidArgument as error:
            raise RpcUnknown(error.message) from error
    if task.ContainerSpec is not None:
        _check_container(task.ContainerSpec)


def _check_resources(amounts: Limit | ResourceAmounts | None) -> None:
    """Raise RpcInvalidArgument for a non-zero CPU or memory amount below the minimum."""
    if amounts is None:
        return
    if amounts.NanoCPUs and amounts.NanoCPUs < MIN_NANO_CPUS:
        raise RpcInvalidArgument(
            f"invalid cpu value {amounts.NanoCPUs / 1e9:g}: Must be at least 0.001"
        )
    if amounts.MemoryBytes and amounts.MemoryBytes < MIN_MEMORY_BYTES:
        raise RpcInvalidArgument(
            f"invalid memory value {amounts.MemoryBytes}: Must be at least 4MiB"
        )


def _check_swap(resources: ResourceRequirements) -> None:
    """Refuse swap without a memory limit or below -1, and a swappiness outside -1 to 100."""
    swap = resources.SwapBytes
    swappiness = resources.MemorySwappiness
    if swap is not None and not (resources.Limits and resources.Limits.MemoryBytes):
        raise RpcInvalidArgument("memory swap provided, but no memory-limit was set")
    if swap is not None and swap < -1:
        raise RpcInvalidArgument(f"invalid swap value {swap}: Must be -1 or more")
    if swappiness is not None and not -1 <= swappiness <= 100:
        raise RpcInvalidArgument(
            f"invalid memory swappiness {swappiness}: Must be between 0 and 100"
        )


def _check_generic(resources: Iterable[GenericResource]) -> None:
    """Refuse generic resources that aren't exactly one of a name and a non-negative count."""
    for resource in resources:
        named = resource.NamedResourceSpec
        discrete = resource.DiscreteResourceSpec
        if (named is None) == (discrete is None) or (discrete is not None and discrete.Value < 0):
            raise RpcInvalidArgument(
                "invalid argument for resource: a kind with a number or a name is needed"
            )


def _check_restart(policy: TaskRestart) -> None:
    """Raise RpcInvalidArgument for a negative delay or window."""
    for option, value in (("delay", policy.Delay), ("window", policy.Window)):
        if value is not None and value < 0:
            raise RpcInvalidArgument(f"TaskSpec: restart-{option} cannot be negative")


def _check_container(container: ServiceContainer) -> None:
    """Validate the image, grace period, templates, mounts, health check and file targets."""
    if not container.Image:
        raise RpcInvalidArgument("ContainerSpec: image reference must be provided")
    try:
        parse_reference(container.Image)
    except InvalidArgument as error:
        raise RpcInvalidArgument(
            f'ContainerSpec: "{container.Image}" is not a valid repository/tag'
        ) from error
    if container.StopGracePeriod is not None and container.StopGracePeriod < 0:
        raise RpcInvalidArgument("ContainerSpec: StopGracePeriod cannot be negative")
    _check_templates(container)
    _check_mounts(container.Mounts or ())
    if container.Healthcheck is not None:
        _check_health(container.Healthcheck)
    _check_targets(container)


def _check_templates(container: ServiceContainer) -> None:
    """Expand hostname, environment and mount templates for a sample task, to catch errors early.

    Raises RpcInvalidArgument.
    """
    expander = TemplateExpander(
        Task(id="taskid", spec=TaskSpec()), Node(id="nodeid", spec=NodeSpec())
    )
    texts = [
        ("hostname", container.Hostname),
        *(("env", variable) for variable in container.Env or ()),
    ]
    for mount in container.Mounts or ():
        texts += [("mounts", mount.Source), ("mounts", mount.Target)]
    for subject, text in texts:
        try:
            expander.expand(text, subject)
        except TemplateNotExpanded as error:
            raise RpcInvalidArgument(str(error)) from error


def _check_health(health: HealthConfig) -> None:
    """Refuse negative retries, and a non-zero interval, timeout or start period below 1 ms."""
    for field_name in ("Interval", "Timeout", "StartPeriod"):
        if 0 != getattr(health, field_name) < MIN_HEALTH_DURATION_NS:
            raise RpcInvalidArgument(
                f"ContainerSpec: {field_name} in HealthConfig cannot be less than 1ms"
            )
    if health.Retries < 0:
        raise RpcInvalidArgument("ContainerSpec: Retries in HealthConfig cannot be negative")


def _check_mounts(mounts: Iterable[Mount]) -> None:
    """Raise RpcInvalidArgument if two mounts have the same target."""
    seen: set[str] = set()
    for mount in mounts:
        if mount.Target in seen:
            raise RpcInvalidArgument(f"ContainerSpec: duplicate mount point: {mount.Target}")
        seen.add(mount.Target)


def _check_targets(container: ServiceContainer) -> None:
    """Refuse malformed references, and two secrets or two configs with the same target file.

    A reference needs an id, a name and, except for a runtime config, a file.
    """
    secrets = [(s.SecretID, s.SecretName, s.File, False) for s in container.Secrets or ()]
    configs = [
        (c.ConfigID, c.ConfigName, c.File, c.Runtime is not None) for c in container.Configs or ()
    ]
    for kind, references in (("secret", secrets), ("config", configs)):
        names_by_target: dict[str, str] = {}
        for identifier, name, file, is_for_runtime in references:
            if not identifier or not name:
                raise RpcInvalidArgument(f"malformed {kind} reference")
            if file is None and not is_for_runtime:
                raise RpcInvalidArgument(f"malformed {kind} reference, no target provided")
            if file is None:
                continue
            if file.Name in names_by_target:
                names = f"'{names_by_target[file.Name]}' and '{name}'"
                raise RpcInvalidArgument(
                    f"{kind} references {names} have a conflicting target: '{file.Name}'"
                )
            names_by_target[file.Name] = name


def _check_policy(policy: UpdatePolicy, kind: str) -> None:
    """Refuse a negative delay or monitor period, or a failure ratio outside 0 to 1.

    `kind` is "update" or "rollback", for the message.
    """
    if policy.Delay < 0:
        raise RpcInvalidArgument(f"TaskSpec: {kind}-delay cannot be negative")
    if policy.Monitor < 0:
        raise RpcInvalidArgument(f"TaskSpec: {kind}-monitor cannot be negative")
    if not 0 <= policy.MaxFailureRatio <= 1:
        raise RpcInvalidArgument(
            f"TaskSpec: {kind}-maxfailureratio cannot be less than 0 or bigger than 1"
        )


def _check_endpoint(endpoint: EndpointChoice) -> None:
    """Raise RpcInvalidArgument for duplicate published ports, or ingress ports in dnsrr mode."""
    seen: set[tuple[str, int, str]] = set()
    for port in endpoint.Ports or ():
        if endpoint.Mode == "dnsrr" and port.PublishMode == "ingress":
            raise RpcInvalidArgument(
                "EndpointSpec: port published with ingress mode can't be used with dnsrr mode"
            )
        key = (port.Protocol, port.PublishedPort, port.PublishMode)
        if port.PublishedPort and key in seen:
            raise RpcInvalidArgument("EndpointSpec: duplicate published ports provided")
        seen.add(key)


def _check_mode(mode: ServiceMode, spec: ServiceSpec) -> None:
    """Raise RpcInvalidArgument for negative counts, or for a job with an update config."""
    replicas = mode.Replicated.Replicas if mode.Replicated is not None else None
    if replicas is not None and replicas < 0:
        raise RpcInvalidArgument("Number of replicas must be non-negative")
    if mode.ReplicatedJob is not None:
        if (mode.ReplicatedJob.MaxConcurrent or 0) < 0:
            raise RpcInvalidArgument("Maximum concurrent jobs must not be negative")
        if (mode.ReplicatedJob.TotalCompletions or 0) < 0:
            raise RpcInvalidArgument("Total completed jobs must not be negative")
    if get_mode(spec) in JOB_MODES and spec.UpdateConfig is not None:
        raise RpcInvalidArgument("Jobs may not have an update config")
