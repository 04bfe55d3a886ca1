"""Resource limits for build steps: --memory and similar flags, or --resource."""

from sampan.cli.command import Exit
from sampan.lib.text.flags import Flag, FlagError, Flags, parse

LIMIT_FLAGS = (
    Flag("--cpu-period int", "Limit the CPU CFS (Completely Fair Scheduler) period"),
    Flag("--cpu-quota int", "Limit the CPU CFS (Completely Fair Scheduler) quota"),
    Flag("-c, --cpu-shares int", "CPU shares (relative weight)"),
    Flag("--cpuset-cpus string", "CPUs in which to allow execution (0-3, 0,1)"),
    Flag("--cpuset-mems string", "MEMs in which to allow execution (0-3, 0,1)"),
    Flag("-m, --memory bytes", "Memory limit"),
    Flag("--memory-swap swap", "Memory plus swap: -1 to enable unlimited swap"),
)
_FRONTEND_ATTRIBUTES = {  # flag -> frontend attribute
    "memory": "memory",
    "memory-swap": "memswap",
    "cpu-shares": "cpushares",
    "cpu-period": "cpuperiod",
    "cpu-quota": "cpuquota",
    "cpuset-cpus": "cpusetcpus",
    "cpuset-mems": "cpusetmems",
}


def list_limits(flags: Flags) -> dict[str, str]:
    """Return the limits as frontend attributes. --resource overrides the individual flags.

    Unset limits and 0, except in a cpuset, are omitted. Raises Exit for an invalid --resource
    value.
    """
    args = []
    for item in flags.get_list("resource"):
        name, equals, value = item.partition("=")
        if not equals or name not in _FRONTEND_ATTRIBUTES:
            valid_names = ", ".join(_FRONTEND_ATTRIBUTES)
            raise Exit(
                1, f"ERROR: --resource: {item}: expected NAME=VALUE, with one of {valid_names}"
            )
        args.append(f"--{name}={value}")
    try:
        overrides, _ = parse(LIMIT_FLAGS, args)
    except FlagError as error:
        raise Exit(1, f"ERROR: --resource: {error.message}") from error
    values = {
        key: overrides.get_text(name) or flags.get_text(name)
        for name, key in _FRONTEND_ATTRIBUTES.items()
    }
    return {
        key: value
        for key, value in values.items()
        # except in a cpuset, 0 is unlimited
        if value and (value != "0" or key.startswith("cpuset"))
    }
