"""Reads a service's modes, counts and policies from its spec, with their defaults.

Specs are stored as given, so these fields must be read through this module. Defaults are
Docker's: 1 replica; restart on any condition after 5 s, without limit; updates one by one, stop
first, watched for 5 s, paused at the first failure.
"""

from enum import StrEnum

from msgspec import Struct

from sampan.lib.units import NANOS
from sampan.swarm.model import Service
from sampan.wire.services import (
    NetworkAttachmentConfig,
    PlacementRules,
    PortConfig,
    ServiceSpec,
    TaskSpec,
    UpdatePolicy,
)

DEFAULT_RESTART_DELAY_NS = 5 * NANOS
DEFAULT_MONITOR_NS = 5 * NANOS
INGRESS = "ingress"
HOST = "host"


class Mode(StrEnum):
    REPLICATED = "replicated"
    GLOBAL = "global"
    REPLICATED_JOB = "replicated-job"
    GLOBAL_JOB = "global-job"


JOB_MODES = frozenset({Mode.REPLICATED_JOB, Mode.GLOBAL_JOB})


class Condition(StrEnum):
    NONE = "none"
    ON_FAILURE = "on-failure"
    ANY = "any"


class FailureAction(StrEnum):
    PAUSE = "pause"
    CONTINUE = "continue"
    ROLLBACK = "rollback"


class Order(StrEnum):
    STOP_FIRST = "stop-first"
    START_FIRST = "start-first"


class TaskRestartPolicy(Struct, frozen=True):
    condition: Condition = Condition.ANY
    delay_ns: int = DEFAULT_RESTART_DELAY_NS
    max_attempts: int = 0  # 0: unlimited
    window_ns: int = 0  # 0: unlimited window


class Rollout(Struct, frozen=True):
    """How an update, or a rollback, is carried out."""

    parallelism: int = 1  # 0: all at once
    delay_ns: int = 0
    failure_action: FailureAction = FailureAction.PAUSE
    monitor_ns: int = DEFAULT_MONITOR_NS
    max_failure_ratio: float = 0.0
    order: Order = Order.STOP_FIRST


def get_mode(spec: ServiceSpec) -> Mode:
    """Return the spec's mode; REPLICATED if none is set."""
    mode = spec.Mode
    if mode.Global is not None:
        return Mode.GLOBAL
    if mode.ReplicatedJob is not None:
        return Mode.REPLICATED_JOB
    if mode.GlobalJob is not None:
        return Mode.GLOBAL_JOB
    return Mode.REPLICATED


def is_job(service: Service) -> bool:
    return get_mode(service.spec) in JOB_MODES


def get_replicas(spec: ServiceSpec) -> int:
    """Return the replica count; 1 if it is unset or the mode is not replicated."""
    replicated = spec.Mode.Replicated
    replicas = replicated.Replicas if replicated else None
    return 1 if replicas is None else replicas


def get_job_counts(spec: ServiceSpec) -> tuple[int, int]:
    """Return how many tasks of a job may run at once, and how many must complete in all.

    MaxConcurrent defaults to 1, and 0 means all. TotalCompletions defaults to MaxConcurrent.
    """
    job = spec.Mode.ReplicatedJob
    max_concurrent = job.MaxConcurrent if job else None
    total = job.TotalCompletions if job else None
    max_concurrent = 1 if max_concurrent is None else max_concurrent
    total = max_concurrent if total is None else total
    return max_concurrent or total, total


def get_restart_policy(spec: TaskSpec) -> TaskRestartPolicy:
    """Return the task's restart policy, with the defaults for unset fields."""
    policy = spec.RestartPolicy
    if policy is None:
        return TaskRestartPolicy()
    return TaskRestartPolicy(
        condition=Condition(policy.Condition or Condition.ANY),
        delay_ns=DEFAULT_RESTART_DELAY_NS if policy.Delay is None else policy.Delay,
        max_attempts=policy.MaxAttempts or 0,
        window_ns=policy.Window or 0,
    )


def get_rollout(policy: UpdatePolicy | None) -> Rollout:
    """Return the settings of an update or rollback, with the defaults filled in."""
    if policy is None:
        return Rollout()
    return Rollout(
        parallelism=policy.Parallelism,
        delay_ns=policy.Delay,
        failure_action=FailureAction(policy.FailureAction or FailureAction.PAUSE),
        monitor_ns=policy.Monitor or DEFAULT_MONITOR_NS,
        max_failure_ratio=policy.MaxFailureRatio,
        order=Order(policy.Order or Order.STOP_FIRST),
    )


def get_placement(spec: TaskSpec) -> PlacementRules:
    return spec.Placement or PlacementRules()


def list_spread_labels(spec: TaskSpec) -> list[str]:
    """Return the spread descriptors of the placement preferences, such as "node.labels.zone"."""
    return [
        preference.Spread.SpreadDescriptor
        for preference in get_placement(spec).Preferences or ()
        if preference.Spread
    ]


def list_networks(spec: ServiceSpec) -> list[NetworkAttachmentConfig]:
    """Return the task networks, falling back to the top-level field that old clients use."""
    return spec.TaskTemplate.Networks or spec.Networks or []


def list_ports(spec: ServiceSpec) -> list[PortConfig]:
    return (spec.EndpointSpec.Ports or []) if spec.EndpointSpec else []


def get_endpoint_mode(spec: ServiceSpec) -> str:
    """Return "vip" (the default) or "dnsrr"."""
    return (spec.EndpointSpec.Mode if spec.EndpointSpec else "") or "vip"


def is_ingress(port: PortConfig) -> bool:
    """Return whether the port's publish mode is ingress, which is the default."""
    return (port.PublishMode or INGRESS) == INGRESS


def has_ingress_ports(spec: ServiceSpec) -> bool:
    """Return whether the service publishes a port in the routing mesh."""
    return any(map(is_ingress, list_ports(spec)))


def get_protocol(port: PortConfig) -> str:
    return port.Protocol or "tcp"
