"""`update`: new limits for existing containers."""

from sampan.cli.batch import for_each
from sampan.cli.command import Command, Exit
from sampan.cli.commands.containers.lifecycle import container_path
from sampan.cli.context import Context
from sampan.cli.runflags.checks import parse_restart_policy
from sampan.lib.text.flags import Flag, Flags

NUMERIC_FIELDS = {
    "blkio-weight": "BlkioWeight",
    "cpu-period": "CpuPeriod",
    "cpu-quota": "CpuQuota",
    "cpu-rt-period": "CpuRealtimePeriod",
    "cpu-rt-runtime": "CpuRealtimeRuntime",
    "cpu-shares": "CpuShares",
    "cpus": "NanoCpus",
    "memory": "Memory",
    "memory-reservation": "MemoryReservation",
    "memory-swap": "MemorySwap",
}
# Fields that `update` cannot change, with the values that mean "unchanged".
UNCHANGED_FIELDS: dict[str, object] = {
    "CgroupParent": "",
    "BlkioWeightDevice": None,
    "BlkioDeviceReadBps": None,
    "BlkioDeviceWriteBps": None,
    "BlkioDeviceReadIOps": None,
    "BlkioDeviceWriteIOps": None,
    "Devices": None,
    "DeviceCgroupRules": None,
    "DeviceRequests": None,
    "MemorySwappiness": None,
    "OomKillDisable": None,
    "Ulimits": None,
    "CpuCount": 0,
    "CpuPercent": 0,
    "IOMaximumIOps": 0,
    "IOMaximumBandwidth": 0,
}
STRING_FIELDS = {"cpuset-cpus": "CpusetCpus", "cpuset-mems": "CpusetMems"}


def run_update(context: Context, flags: Flags, names: list[str]) -> int:
    """Change the resource limits and restart policy of existing containers.

    Prints each name or error, then the engine's warnings, and returns 1 if any update fails. Raises
    Exit if no flag is given.
    """
    declared = [flag.name for flag in UPDATE.flags]
    if not any(flags.is_set(name) for name in declared):
        raise Exit(1, "you must provide one or more flags when using this command")
    body = UNCHANGED_FIELDS | {key: flags.get_int(name) for name, key in NUMERIC_FIELDS.items()}
    body.update({key: flags.get_text(name) for name, key in STRING_FIELDS.items()})
    body["PidsLimit"] = flags.get_int("pids-limit") if flags.is_set("pids-limit") else None
    body["RestartPolicy"] = parse_restart_policy(flags.get_text("restart"))
    warnings: list[str] = []

    def update(name: str) -> None:
        response = context.client.post(container_path(name, "/update"), body=body) or {}
        warnings.extend(response.get("Warnings") or ())

    status = for_each(context, names, update)
    if warnings:
        context.out("\n".join(warnings) + "\n")
    return status


UPDATE = Command(
    run_update,
    "[OPTIONS] CONTAINER [CONTAINER...]",
    flags=(
        Flag("--blkio-weight uint16", "Block IO weight, 10 to 1000, or 0 to disable"),
        Flag("--cpu-period int", "Limit CPU CFS (Completely Fair Scheduler) period"),
        Flag("--cpu-quota int", "Limit CPU CFS (Completely Fair Scheduler) quota"),
        Flag("--cpu-rt-period int", "Limit the CPU real-time period in microseconds"),
        Flag("--cpu-rt-runtime int", "Limit the CPU real-time runtime in microseconds"),
        Flag("-c, --cpu-shares int", "CPU shares (relative weight)"),
        Flag("--cpus decimal", "Number of CPUs"),
        Flag("--cpuset-cpus string", "CPUs in which to allow execution (0-3, 0,1)"),
        Flag("--cpuset-mems string", "MEMs in which to allow execution (0-3, 0,1)"),
        Flag("-m, --memory bytes", "Memory limit"),
        Flag("--memory-reservation bytes", "Memory soft limit"),
        Flag("--memory-swap swap", "Memory plus swap: -1 to enable unlimited swap"),
        Flag("--pids-limit int", "Tune container pids limit (set -1 for unlimited)"),
        Flag("--restart string", "Restart policy to apply when a container exits"),
    ),
)
