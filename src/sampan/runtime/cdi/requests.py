"""Turn a container's device requests (`--gpus`, `--device vendor.com/class=name`) into edits."""

from collections.abc import Iterable

from sampan.errors import Internal, InvalidArgument
from sampan.runtime.cdi.files import CdiCatalog, CdiEdits
from sampan.wire.containers import DeviceRequest

GPU_KINDS = {"nvidia": "nvidia.com/gpu", "amd": "amd.com/gpu"}  # by driver; the first is preferred


class NoDeviceDriver(Internal):
    """No CDI file describes the devices of a request; a 500 with dockerd's message."""

    def __init__(self, request: DeviceRequest) -> None:
        groups = " ".join(f"[{' '.join(group)}]" for group in request.Capabilities or ())
        super().__init__(
            f'could not select device driver "{request.Driver}" with capabilities: [{groups}]',
            hint="GPUs need a CDI file of their vendor, such as that of"
            " `nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml`",
        )


def check_device_request(request: DeviceRequest) -> None:
    """Raise InvalidArgument for a request that no CDI file could satisfy.

    The driver `cdi` takes no count or options. Other requests need a known GPU driver, or no driver
    and the `gpu` capability, and may not have both Count and DeviceIDs.
    """
    if request.Driver == "cdi":
        if request.Count:
            raise InvalidArgument(f"unexpected count in CDI device request: {request.Count}")
        if request.Options:
            raise InvalidArgument("unexpected options in CDI device request")
        return
    if request.Count and request.DeviceIDs:
        raise InvalidArgument("cannot set both Count and DeviceIDs on device request")
    is_for_gpus = any("gpu" in group for group in request.Capabilities or ())
    if request.Driver not in GPU_KINDS and (request.Driver or not is_for_gpus):
        raise InvalidArgument(NoDeviceDriver(request).message)


def collect_edits(requests: Iterable[DeviceRequest], catalog: CdiCatalog) -> list[CdiEdits]:
    """Return the edits of the requested devices, each after those of its file, none twice.

    Raises Internal for an unknown device, and NoDeviceDriver if no CDI file describes a matching
    GPU.
    """
    names = dict.fromkeys(
        name for request in requests for name in _list_device_names(request, catalog)
    )
    if unknown := [name for name in names if name not in catalog.devices]:
        raise Internal(
            f"CDI device injection failed: unresolvable CDI devices {', '.join(unknown)}",
            hint="`sampan info` lists the devices and any errors in CDI files",
        )
    edits: dict[int, CdiEdits] = {}
    for name in names:
        for part in catalog.devices[name]:
            edits[id(part)] = part.container_edits
    return list(edits.values())


def _list_device_names(request: DeviceRequest, catalog: CdiCatalog) -> list[str]:
    """Return the full names of a request's devices, which need not exist.

    A negative count means `KIND=all`, or else every GPU of the kind; a count N means the indexes 0
    to N-1. Raises NoDeviceDriver.
    """
    ids = request.DeviceIDs or []
    if request.Driver == "cdi" or (ids and all("=" in device_id for device_id in ids)):
        return ids
    kind = _choose_gpu_kind(request, catalog)
    available = [name for name in catalog.devices if name.startswith(f"{kind}=")]
    if request.Count < 0:
        return [f"{kind}=all"] if f"{kind}=all" in available else available
    count = min(request.Count, len(available) + 1)  # one missing name is enough for the error
    return [
        device_id if "=" in device_id else f"{kind}={device_id}"
        for device_id in ids or map(str, range(count))
    ]


def _choose_gpu_kind(request: DeviceRequest, catalog: CdiCatalog) -> str:
    """Return the driver's kind of GPUs, or without a driver the first kind that the host has.

    The order is NVIDIA, AMD, then any `*/gpu`. Raises NoDeviceDriver if the catalog has no such
    kind.
    """
    available = sorted({file.kind for file, _ in catalog.devices.values()})
    preferred = [*GPU_KINDS.values(), *(kind for kind in available if kind.endswith("/gpu"))]
    for kind in [GPU_KINDS[request.Driver]] if request.Driver in GPU_KINDS else preferred:
        if kind in available:
            return kind
    raise NoDeviceDriver(request)
