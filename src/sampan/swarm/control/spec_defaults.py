"""Fills the unset fields of a service spec with defaults, for `insertDefaults=true`."""

from msgspec.structs import replace

from sampan.lib.units import NANOS
from sampan.swarm.orchestrator.policies import (
    DEFAULT_MONITOR_NS,
    DEFAULT_RESTART_DELAY_NS,
    JOB_MODES,
    get_mode,
)
from sampan.wire.services import (
    DNSSettings,
    EndpointChoice,
    PlacementRules,
    ResourceRequirements,
    ServiceSpec,
    TaskRestart,
    TaskSpec,
    UpdatePolicy,
)

DEFAULT_STOP_GRACE_NS = 10 * NANOS
DEFAULT_POLICY = UpdatePolicy(
    Parallelism=1, FailureAction="pause", Monitor=DEFAULT_MONITOR_NS, Order="stop-first"
)


def fill_defaults(spec: ServiceSpec) -> ServiceSpec:
    """Return the spec with task, update, rollback and endpoint defaults; jobs get no policies."""
    is_job = get_mode(spec) in JOB_MODES
    return replace(
        spec,
        TaskTemplate=_fill_task(spec.TaskTemplate, is_job=is_job),
        UpdateConfig=spec.UpdateConfig if is_job else _fill_policy(spec.UpdateConfig),
        RollbackConfig=spec.RollbackConfig if is_job else _fill_policy(spec.RollbackConfig),
        EndpointSpec=spec.EndpointSpec or EndpointChoice(Mode="vip"),
    )


def _fill_task(task: TaskSpec, *, is_job: bool) -> TaskSpec:
    """Fill in the grace period, the restart policy, and empty DNS, resources and placement."""
    container = task.ContainerSpec
    if container is not None:
        grace = container.StopGracePeriod
        container = replace(
            container,
            StopGracePeriod=DEFAULT_STOP_GRACE_NS if grace is None else grace,
            DNSConfig=container.DNSConfig or DNSSettings(),
        )
    return replace(
        task,
        ContainerSpec=container,
        Resources=task.Resources or ResourceRequirements(),
        RestartPolicy=_fill_restart(task.RestartPolicy, is_job=is_job),
        Placement=task.Placement or PlacementRules(),
    )


def _fill_restart(policy: TaskRestart | None, *, is_job: bool) -> TaskRestart:
    """Fill in the condition ("on-failure" for a job, else "any"), the delay and 0 attempts."""
    policy = policy or TaskRestart()
    return replace(
        policy,
        Condition=policy.Condition or ("on-failure" if is_job else "any"),
        Delay=DEFAULT_RESTART_DELAY_NS if policy.Delay is None else policy.Delay,
        MaxAttempts=policy.MaxAttempts or 0,
    )


def _fill_policy(policy: UpdatePolicy | None) -> UpdatePolicy:
    """Return `DEFAULT_POLICY` for None; otherwise fill in only an unset monitor period."""
    if policy is None:
        return DEFAULT_POLICY
    return replace(policy, Monitor=policy.Monitor or DEFAULT_MONITOR_NS)
