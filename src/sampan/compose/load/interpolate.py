"""Interpolate environment variables in a tree, and cast the results to the expected types.

Only values are interpolated, never keys. Strings are cast where a key expects a number or a
boolean, so that `replicas: ${N}` passes schema validation.
"""

from collections.abc import Callable, Iterator
from typing import Any

from sampan.compose.load.errors import BadKey, KeyPath, join_path
from sampan.compose.load.rules import PathRules, list_children
from sampan.compose.load.template import (
    BadInterpolation,
    ExpansionTooLarge,
    Lookup,
    MessageCallback,
    RequiredVariableMissing,
    VariableReference,
    format_unset_warning,
    list_references,
    substitute,
)

_TRUE_WORDS = {"y", "yes", "on", "true"}
_FALSE_WORDS = {"n", "no", "off", "false"}


def to_bool(text: str) -> bool:
    """Parse y, yes, on, true or n, no, off, false, in any case. Raises ValueError."""
    if text.lower() in _TRUE_WORDS:
        return True
    if text.lower() in _FALSE_WORDS:
        return False
    raise ValueError(f"invalid boolean: {text}")


_SERVICE_CASTS: dict[Callable[[str], Any], tuple[str, ...]] = {
    int: (
        *("cpu_count", "cpu_period", "cpu_quota", "cpu_rt_period", "cpu_rt_runtime", "cpu_shares"),
        *("deploy.update_config.parallelism", "deploy.rollback_config.parallelism"),
        *("deploy.replicas", "scale", "deploy.placement.max_replicas_per_node"),
        *("deploy.restart_policy.max_attempts", "healthcheck.retries", "ports.*.target"),
        *("oom_score_adj", "pids_limit", "ulimits.*", "ulimits.*.hard", "ulimits.*.soft"),
    ),
    float: (
        *("cpu_percent", "cpus"),
        *("deploy.update_config.max_failure_ratio", "deploy.rollback_config.max_failure_ratio"),
    ),
    to_bool: (
        *("init", "oom_kill_disable", "privileged", "read_only", "stdin_open", "tty"),
        *("healthcheck.disable", "volumes.*.read_only", "volumes.*.volume.nocopy"),
    ),
}
_CASTS: PathRules[Callable[[str], Any]] = PathRules(
    {f"services.*.{key}": cast for cast, keys in _SERVICE_CASTS.items() for key in keys}
    | {
        f"networks.*.{key}": to_bool
        for key in ("external", "internal", "attachable", "enable_ipv4", "enable_ipv6")
    }
    | {f"{kind}.*.external": to_bool for kind in ("volumes", "secrets", "configs")}
)


def interpolate(tree: Any, lookup: Lookup, warn: MessageCallback, path: KeyPath = ()) -> Any:
    """Return a copy of `tree` with its variables replaced, and strings cast by their keys.

    Calls `warn` for unset variables and YAML 1.1 booleans. Raises BadKey.
    """
    if isinstance(tree, dict):
        return {key: interpolate(child, lookup, warn, (*path, key)) for key, child in tree.items()}
    if isinstance(tree, list):
        return [
            interpolate(child, lookup, warn, (*path, str(index)))
            for index, child in enumerate(tree)
        ]
    if not isinstance(tree, str):
        return tree
    try:
        text = substitute(tree, lookup, lambda name: warn(format_unset_warning(name)))
    except BadInterpolation as error:
        raise BadKey(
            path,
            f"invalid interpolation format for {join_path(path)}.\n"
            f"You may need to escape any $ with another $.\n{error.text}",
            omit_path=True,
        ) from error
    except (ExpansionTooLarge, RequiredVariableMissing) as error:
        problem = f"error while interpolating {join_path(path)}: {error.message}"
        raise BadKey(path, problem, omit_path=True) from error
    return _cast(text, path, warn)


def _cast(text: str, path: KeyPath, warn: MessageCallback) -> Any:
    """Convert text to the number or boolean that the key at `path` holds, if any.

    Warns of YAML 1.1 booleans such as "yes". Raises BadKey.
    """
    cast = _CASTS.find(path)
    if cast is None:
        return text
    if cast is to_bool and text.lower() in (_TRUE_WORDS | _FALSE_WORDS) - {"true", "false"}:
        canonical = "true" if text.lower() in _TRUE_WORDS else "false"
        warn(f'"{text}" for boolean is not supported by YAML 1.2, please use `{canonical}`')
    try:
        return cast(text)
    except ValueError as error:
        reason = str(error) if cast is to_bool else f'"{text}": invalid syntax'
        problem = (
            f"error while interpolating {join_path(path)}: "
            f"failed to cast to expected type: {reason}"
        )
        raise BadKey(path, problem, omit_path=True) from error


def list_variables(tree: Any) -> Iterator[VariableReference]:
    """Yield every variable that the tree's values mention."""
    if isinstance(tree, str):
        yield from list_references(tree)
    for _, _, child in list_children(tree):
        yield from list_variables(child)
