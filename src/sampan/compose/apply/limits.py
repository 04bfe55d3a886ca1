"""Limits and devices of a service; `deploy.resources` wins over the keys of the service."""

from collections.abc import Sequence

from sampan.compose.model.attributes import BlkioRate, ComposeResourceAmounts, Deploy, Json
from sampan.compose.model.model import ComposeService

NANO_CPUS_PER_CPU = 1_000_000_000
CDI_SEPARATOR = "="


def translate_limits(service: ComposeService) -> Json:
    """Convert a service's CPU, memory and process limits to host config members.

    Also covers `OomScoreAdj` and `ShmSize`. `MemorySwappiness`, `OomKillDisable` and `PidsLimit`
    are omitted unless they are set.
    """
    limits: Json = {
        "NanoCpus": round(float(str(service.cpus)) * NANO_CPUS_PER_CPU),
        "CpuShares": service.cpu_shares,
        "CpuPeriod": service.cpu_period,
        "CpuQuota": service.cpu_quota,
        "CpuRealtimePeriod": service.cpu_rt_period,
        "CpuRealtimeRuntime": service.cpu_rt_runtime,
        "CpuCount": service.cpu_count,
        "CpuPercent": int(service.cpu_percent),
        "CpusetCpus": service.cpuset,
        "Memory": int(service.mem_limit),
        "MemoryReservation": int(service.mem_reservation),
        "MemorySwap": int(service.memswap_limit),
        "OomScoreAdj": service.oom_score_adj,
        "ShmSize": int(service.shm_size),
    }
    resources = (service.deploy or Deploy()).resources
    deploy_limits = resources.limits or ComposeResourceAmounts()
    overrides = {
        "MemorySwappiness": int(service.mem_swappiness),
        "OomKillDisable": service.oom_kill_disable,
        "PidsLimit": deploy_limits.pids or service.pids_limit,
        "NanoCpus": round(float(str(deploy_limits.cpus)) * NANO_CPUS_PER_CPU),
        "Memory": int(deploy_limits.memory),
        "MemoryReservation": int((resources.reservations or ComposeResourceAmounts()).memory),
    }
    return limits | {key: value for key, value in overrides.items() if value}


def translate_blkio(service: ComposeService) -> Json:
    """Convert `blkio_config` to the host config's `Blkio...` members; {} without one."""
    config = service.blkio_config
    if config is None:
        return {}
    return {
        "BlkioWeight": config.weight,
        "BlkioWeightDevice": [
            {"Path": device.path, "Weight": device.weight} for device in config.weight_device
        ],
        "BlkioDeviceReadBps": _translate_rates(config.device_read_bps),
        "BlkioDeviceReadIOps": _translate_rates(config.device_read_iops),
        "BlkioDeviceWriteBps": _translate_rates(config.device_write_bps),
        "BlkioDeviceWriteIOps": _translate_rates(config.device_write_iops),
    }


def _translate_rates(devices: Sequence[BlkioRate]) -> list[Json]:
    """Convert block I/O rate limits to the API's `Path` and `Rate` objects."""
    return [{"Path": device.path, "Rate": int(device.rate)} for device in devices]


def translate_devices(service: ComposeService) -> list[Json]:
    """Return the host devices; names such as vendor/class=name are device requests instead."""
    return [
        {
            "PathOnHost": device.source,
            "PathInContainer": device.target,
            "CgroupPermissions": device.permissions,
        }
        for device in service.devices
        if not _is_cdi(device.source, device.target)
    ]


def _is_cdi(source: str, target: str) -> bool:
    """Return whether a device mapping names a CDI device instead of a path."""
    return CDI_SEPARATOR in source and not source.startswith("/") and source == target


def translate_device_requests(service: ComposeService) -> list[Json]:
    """Return the requests for CDI devices, reserved devices and GPUs."""
    cdi_names = [
        device.source for device in service.devices if _is_cdi(device.source, device.target)
    ]
    translated: list[Json] = [{"Driver": "cdi", "DeviceIDs": cdi_names}] if cdi_names else []
    reserved = service.deploy.resources.reservations if service.deploy else None
    requests = [(device, device.capabilities) for device in (reserved.devices if reserved else ())]
    requests += [(gpu, (*gpu.capabilities, "gpu")) for gpu in service.gpus]
    return translated + [
        {
            "Driver": request.driver,
            "Count": request.count,
            "DeviceIDs": list(request.device_ids),
            "Capabilities": [list(capabilities)],
            "Options": dict(request.options),
        }
        for request, capabilities in requests
    ]
