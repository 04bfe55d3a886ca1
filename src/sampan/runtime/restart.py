"""Restart policies: whether and when an exited container is restarted. Pure.

    ended --(policy says yes, after delay)--> started again
      '--(no)--> exited

The delay starts at 100 ms, doubles with each restart up to a minute, and resets after a run of ten
seconds (moby restartmanager).
"""

from msgspec import Struct

from sampan.errors import InvalidArgument
from sampan.wire.containers import RestartSettings

INITIAL_DELAY_S = 0.1
MAX_DELAY_S = 60.0
BACKOFF_RESET_S = 10.0
_POLICY_NAMES = ("", "no", "always", "on-failure", "unless-stopped")


class RestartDecision(Struct, frozen=True):
    restart: bool
    delay_s: float  # before the restart; also the base of the next delay
    reason: str


def check_restart_policy(policy: RestartSettings, *, auto_remove: bool) -> None:
    """Raise InvalidArgument, with Docker's message, for an impossible restart policy.

    That is an unknown name, a retry count that is negative or not for `on-failure`, or a restarting
    policy with `auto_remove`.
    """
    if policy.Name not in _POLICY_NAMES:
        raise InvalidArgument(f"invalid restart policy: unknown policy '{policy.Name}'")
    if policy.MaximumRetryCount and policy.Name != "on-failure":
        raise InvalidArgument(
            "invalid restart policy: maximum retry count can only be used with 'on-failure'"
        )
    if policy.MaximumRetryCount < 0:
        raise InvalidArgument("invalid restart policy: maximum retry count cannot be negative")
    if auto_remove and policy.Name not in {"", "no"}:
        raise InvalidArgument("can't create 'AutoRemove' container with restart policy")


def decide_after_exit(
    policy: RestartSettings,
    *,
    exit_code: int,
    run_s: float,
    restart_count: int,
    last_delay_s: float,
    stopped_by_user: bool,
) -> RestartDecision:
    """Decide whether and when to restart an exited container; never after a user's stop.

    `last_delay_s` is 0 before its first restart.
    """
    should_restart, reason = _evaluate_policy(policy, exit_code, restart_count)
    if stopped_by_user:
        return RestartDecision(False, 0.0, "stopped by the user")
    if not should_restart:
        return RestartDecision(False, 0.0, reason)
    if run_s >= BACKOFF_RESET_S or not last_delay_s:
        delay_s = INITIAL_DELAY_S
    else:
        delay_s = min(last_delay_s * 2, MAX_DELAY_S)
    return RestartDecision(True, delay_s, reason)


def _evaluate_policy(
    policy: RestartSettings, exit_code: int, restart_count: int
) -> tuple[bool, str]:
    """Return whether the policy wants a restart, and the reason."""
    match policy.Name:
        case "always" | "unless-stopped":
            return True, f"policy {policy.Name}"
        case "on-failure" if exit_code == 0:
            return False, "policy on-failure and no failure"
        case "on-failure":
            limit = policy.MaximumRetryCount
            if limit and restart_count >= limit:
                return False, f"restarted {restart_count} times, the maximum"
            return True, f"policy on-failure, exit code {exit_code}"
        case _:
            return False, "no policy"


def decide_at_daemon_start(
    policy: RestartSettings,
    *,
    was_running: bool,
    exit_code: int,
    restart_count: int,
    stopped_by_user: bool,
) -> RestartDecision:
    """Decide whether to start a stopped container when the daemon comes up, without a delay.

    `always` restarts even after a manual stop, but `unless-stopped` doesn't. `on-failure` restarts
    only with a nonzero `exit_code` and below its retry limit, even after a manual stop.
    """
    match policy.Name:
        case "always":
            return RestartDecision(True, 0.0, "policy always")
        case "unless-stopped":
            if stopped_by_user:
                return RestartDecision(False, 0.0, "stopped by the user")
            return RestartDecision(True, 0.0, "policy unless-stopped")
        case "on-failure":
            should_restart, reason = _evaluate_policy(policy, exit_code, restart_count)
            return RestartDecision(should_restart and (was_running or exit_code != 0), 0.0, reason)
        case _:
            return RestartDecision(False, 0.0, "no policy")
