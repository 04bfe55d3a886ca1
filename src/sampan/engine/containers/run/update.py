"""`docker update`: change the resource limits and restart policy of a container.

For a running container, the cgroup changes before the record, so limits that the kernel rejects are
not saved. If the commit fails or the daemon crashes before it, the previous limits are restored.
Until the commit, the new limits are recorded in `updating.json` in the task directory.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.errors import Conflict, SampanError
from sampan.linux.cgroups import CgroupLayout, CgroupLimits, DeviceLimit
from sampan.runtime import restart
from sampan.runtime.spec import limits
from sampan.runtime.spec.devices import BLOCK_IO_FIELDS, build_block_io_limits
from sampan.runtime.spec.host_limits import HostLimits
from sampan.runtime.spec.scope_limits import update_scope_limits
from sampan.runtime.spec.supported_limits import discard_unsupported
from sampan.wire.container_views import UpdateRequest
from sampan.wire.containers import HostSettings, Resources

# The limits that dockerd updates. It ignores the others silently; we add a warning.
_UPDATABLE_FIELDS = (
    *("Memory", "MemorySwap", "MemoryReservation", "PidsLimit"),
    *("CpuShares", "NanoCpus", "CpuPeriod", "CpuQuota", "CpuRealtimePeriod", "CpuRealtimeRuntime"),
    *("CpusetCpus", "CpusetMems", "BlkioWeight", *BLOCK_IO_FIELDS.values()),
)
_DEVICE_LIMIT_KINDS = {  # maps OCI device lists to `DeviceLimit` kinds
    "throttleReadBpsDevice": "rbps",
    "throttleWriteBpsDevice": "wbps",
    "throttleReadIOPSDevice": "riops",
    "throttleWriteIOPSDevice": "wiops",
    "weightDevice": "weight",
}


class CannotUpdate(Conflict):
    def __init__(self, container: Container, reason: str) -> None:
        super().__init__(f"Cannot update container {container.id}: {reason}")


class Updater(ContainerOperation, kw_only=True):
    layout: CgroupLayout
    host_limits: HostLimits

    async def update(self, name_or_id: str, request: UpdateRequest) -> Sequence[str]:
        """Change a container's limits and restart policy, publish `update`, and return warnings.

        Raises NoSuchContainer, InvalidArgument and CannotUpdate.
        """
        identifier = self.registry.get(name_or_id).id
        async with self.registry.lock_with_timeout(identifier):
            container = self.registry.get(identifier)
            host, warnings = self._plan_update(container, request)
            if container.state.pid:
                updated = await self._update_running(container, host)
            else:
                updated = await self.registry.update(identifier, partial(replace, host=host))
        self.publish(updated, "update")
        return warnings

    async def _update_running(self, container: Container, host: HostSettings) -> Container:
        """Apply new limits to a running container and save them; roll back on failure.

        Returns the new record. The intent file exists for the duration of the call.
        """
        intent_path = self._get_intent_path(container)
        intent_path.write_bytes(msgspec.json.encode(host))
        try:
            await self._apply_limits(container, container.host, host)
            return await self.registry.update(container.id, partial(replace, host=host))
        except BaseException:
            with suppress(SampanError):
                await self._apply_limits(container, host, container.host)
            raise
        finally:
            intent_path.unlink(missing_ok=True)

    async def undo_unfinished(self, container: Container) -> None:
        """Revert cgroup limits that a crashed daemon applied but did not commit.

        Then deletes the intent file. Does nothing if that file is missing or can't be decoded.
        """
        intent_path = self._get_intent_path(container)
        try:
            attempted = msgspec.json.decode(intent_path.read_bytes(), type=HostSettings)
        except (FileNotFoundError, msgspec.DecodeError):  # no limits were applied yet
            return
        await self._apply_limits(container, attempted, container.host)
        intent_path.unlink(missing_ok=True)

    def _get_intent_path(self, container: Container) -> Path:
        """Return the path of the file that holds the settings of an unfinished update."""
        return self.paths.task_dir(container.id) / "updating.json"

    def _plan_update(
        self, container: Container, request: UpdateRequest
    ) -> tuple[HostSettings, Sequence[str]]:
        """Validate an update; return the merged host settings and the warnings.

        Limits that can't be updated or that the host doesn't support are discarded with a warning.
        Raises InvalidArgument, and CannotUpdate (being removed, conflicting settings).
        """
        if container.state.removing or container.state.dead:
            raise CannotUpdate(container, 'container is marked for removal and cannot be "update"')
        warnings = limits.check_resources(_drop_swap_without_memory(request), self.host_limits)
        warnings += [f"{name} can't be updated. Discarded." for name in _list_unchangeable(request)]
        restart.check_restart_policy(request.RestartPolicy, auto_remove=False)
        request, _ = discard_unsupported(request, self.host_limits.unsupported)
        host = merge_update(container, request)
        limits.check_resources(host, self.host_limits)
        return host, warnings

    async def _apply_limits(
        self, container: Container, before: HostSettings, after: HostSettings
    ) -> None:
        """Write the limits that differ to the cgroup and its systemd scope. Raises CannotUpdate."""
        changed_limits = diff_limits(before, after)
        if changed_limits == CgroupLimits():
            return
        cgroup = self.live.get_task(container.id).spec.cgroup_path
        try:
            await self.workers.run(update_scope_limits, cgroup, changed_limits)
            await self.workers.run(self.layout.update, cgroup, changed_limits)
        except (OSError, SampanError) as error:
            raise CannotUpdate(container, str(error)) from error


def merge_update(container: Container, request: UpdateRequest) -> HostSettings:
    """Return the container's settings with the request's updatable fields that are set.

    An empty block I/O list, or a PID limit of 0 or less, removes the limit. Raises CannotUpdate for
    conflicting settings.
    """
    for reason in _list_conflicts(container, request):
        raise CannotUpdate(container, reason)
    changes: dict[str, Any] = {
        name: value
        for name in _UPDATABLE_FIELDS
        if (value := getattr(request, name)) not in _UNSET_VALUES
    }
    changes |= {name: [] for name in BLOCK_IO_FIELDS.values() if getattr(request, name) == []}
    if request.PidsLimit is not None:  # 0 or less removes the limit
        changes["PidsLimit"] = max(0, request.PidsLimit)
    if request.RestartPolicy.Name:
        changes["RestartPolicy"] = request.RestartPolicy
    return msgspec.structs.replace(container.host, **changes)


_UNSET_VALUES: tuple[object, ...] = (None, 0, "", [])


def _list_unchangeable(request: UpdateRequest) -> Iterator[str]:
    """Yield the names of the request's set fields that can't be updated."""
    for name in Resources.__struct_fields__:
        if name not in _UPDATABLE_FIELDS and getattr(request, name) not in _UNSET_VALUES:
            yield name


def _list_conflicts(container: Container, request: UpdateRequest) -> Iterator[str]:
    """Yield a message for each conflict between the request and the container's settings.

    These are a restart policy with AutoRemove, NanoCpus with a CPU period or quota, and a memory
    limit above the unchanged swap limit.
    """
    host = container.host
    if request.RestartPolicy.Name not in {"", "no"} and container.auto_remove:
        yield ("Restart policy cannot be updated because AutoRemove is enabled for the container")
    pairs = (("CpuPeriod", "CPU Period"), ("CpuQuota", "CPU Quota"))
    for field, name in pairs:
        if request.NanoCpus > 0 and getattr(host, field) > 0:
            yield f"Conflicting options: Nano CPUs cannot be updated as {name} has already been set"
    for field, name in pairs:
        if getattr(request, field) > 0 and host.NanoCpus > 0:
            yield f"Conflicting options: {name} cannot be updated as NanoCPUs has already been set"
    if not request.MemorySwap and 0 < host.MemorySwap < request.Memory:
        yield (
            "Memory limit should be smaller than already set memoryswap limit, update the "
            "memoryswap at the same time"
        )


def _drop_swap_without_memory(request: UpdateRequest) -> UpdateRequest:
    """Drop a swap limit that comes without a memory limit, for checking the request alone."""
    return msgspec.structs.replace(request, MemorySwap=0) if not request.Memory else request


def diff_limits(before: Resources, after: Resources) -> CgroupLimits:
    """Return the changed cgroup limits, with both values of a pair; -1 removes a limit."""

    def is_changed(*names: str) -> bool:
        return any(getattr(after, name) != getattr(before, name) for name in names)

    def get_if_changed(name: str) -> Any:
        return getattr(after, name) if is_changed(name) else None

    is_cpu_changed = is_changed("NanoCpus", "CpuQuota", "CpuPeriod")
    cpu = limits.compute_cpu_quota(after) if is_cpu_changed else (None, None)
    is_memory_changed = is_changed("Memory", "MemorySwap")
    return CgroupLimits(
        memory_bytes=(after.Memory or None) if is_memory_changed else None,
        memory_swap_bytes=(after.MemorySwap or None) if is_memory_changed else None,
        memory_reservation_bytes=get_if_changed("MemoryReservation"),
        cpu_shares=get_if_changed("CpuShares"),
        cpu_quota_us=cpu[0],
        cpu_period_us=cpu[1],
        cpu_realtime_period_us=get_if_changed("CpuRealtimePeriod"),
        cpu_realtime_runtime_us=get_if_changed("CpuRealtimeRuntime"),
        cpuset_cpus=get_if_changed("CpusetCpus"),
        cpuset_mems=get_if_changed("CpusetMems"),
        pids=(after.PidsLimit or -1) if is_changed("PidsLimit") else None,
        blkio_weight=get_if_changed("BlkioWeight"),
        devices=tuple(_list_changed_devices(before, after)),
    )


def _list_changed_devices(before: Resources, after: Resources) -> Iterator[DeviceLimit]:
    """Yield the device limits that change; an empty list removes all limits of its kind.

    A device that is merely left out keeps its limit until the next start, as with runc.
    """
    emptied = {
        name: getattr(before, name) for name in BLOCK_IO_FIELDS.values() if not getattr(after, name)
    }
    for name, devices in build_block_io_limits(Resources(**emptied)).items():
        for device in devices:
            yield DeviceLimit(_DEVICE_LIMIT_KINDS[name], device["major"], device["minor"], 0)
    previous = build_block_io_limits(before) if build_block_io_limits(after) else {}
    for name, devices in build_block_io_limits(after).items():
        for device in devices:
            if device not in previous.get(name, ()):
                value = device.get("rate", device.get("weight", 0))
                yield DeviceLimit(
                    _DEVICE_LIMIT_KINDS[name], device["major"], device["minor"], value
                )
