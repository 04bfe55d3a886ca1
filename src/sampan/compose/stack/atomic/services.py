"""Translate a Compose service to a service of an atomic stack. Pure.

This adds to spec.py what a file means on one server: migrations, schedules, the update order, and
keys that a plain stack refuses although a swarm has an equivalent.
"""

from __future__ import annotations

import re

from sampan.compose.api import Json
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.model.updates import (
    ORDER,
    RECREATE,
    read_update_settings,
    shares_volumes,
)
from sampan.compose.plan.ordering import is_awaited
from sampan.compose.stack.atomic.images import ServiceImage
from sampan.compose.stack.atomic.state import PIN_PREFIX
from sampan.compose.stack.atomic.volumes import (
    is_job,
    is_moving,
    is_writable_data,
    list_named_volumes,
)
from sampan.compose.stack.spec import make_service_spec
from sampan.lib.go.goduration import parse_duration_ns
from sampan.lib.records import replace
from sampan.lib.units import NANOS
from sampan.wire.extensions.labels import PREFIX, UPDATE_SETTING, normalize_word
from sampan.wire.extensions.stack_labels import ATOMIC_TASK

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.wire.projects.records import StackServiceJson

STOP_FIRST = "stop-first"
_TASK_SETTINGS = ("drain", "monitor", "timeout")
_LITERAL_BRACES = re.compile(r"\{\{(?![^}]*\.(?:Service|Node|Task)\.)")


def translate_service(
    project: Project, service: ComposeService, image: ServiceImage, node: str
) -> StackServiceJson:
    """Return a StackService that is pinned to `node`, unless that is "". Raises InvalidArgument."""
    ports = tuple(port for port in service.ports if "-" not in port.published)  # see keys.py
    plain = replace(service, labels=_make_labels(project, service), ports=ports)
    spec = make_service_spec(project, plain, lambda _kind, _name: "")
    task = spec["TaskTemplate"]
    task["ContainerSpec"]["Image"] = image.reference
    _add_container_settings(task["ContainerSpec"], service)
    _add_swap_settings(task["Resources"], service)
    if service.container_name not in {"", service.name}:
        for network in task.get("Networks", ()):
            network["Aliases"].append(service.container_name)
    if node:
        placement = task.setdefault("Placement", {})
        pin = PIN_PREFIX + node
        others = [text for text in placement.get("Constraints", ()) if text.replace(" ", "") != pin]
        placement["Constraints"] = [*others, pin]
    if is_job(project, service):
        _add_job_settings(spec, service)
    else:
        _add_update_policies(spec, project, service)
    return {
        "Name": service.name,
        "Spec": spec,
        "ImageId": image.id,
        "IsMigration": is_awaited(project, service.name),
        "DependsOn": [
            {"Service": name, "Condition": dependency.condition, "Required": dependency.required}
            for name, dependency in service.depends_on.items()
        ],
    }


def _make_labels(project: Project, service: ComposeService) -> dict[str, str]:
    """Return the container's labels, with only those update settings that a task applies."""
    settings = read_update_settings(project, service)
    translated = {UPDATE_SETTING + key for key in settings}
    labels = {
        key: text for key, text in service.labels.items() if normalize_word(key) not in translated
    }
    if not is_job(project, service):
        labels |= {UPDATE_SETTING + key: settings[key] for key in _TASK_SETTINGS if key in settings}
    return {**labels, ATOMIC_TASK: "true"}


def _add_container_settings(container: Json, service: ComposeService) -> None:
    """Add `shm_size`, tmpfs options and a cleared entrypoint; keep `{{` in variables literal."""
    if service.entrypoint == ():
        container["Command"] = [""]
    if "Env" in container:
        container["Env"] = [_LITERAL_BRACES.sub('{{"{{"}}', entry) for entry in container["Env"]]
    mounts = {mount["Target"]: mount for mount in container.get("Mounts", ())}
    for entry in service.tmpfs:
        target, _, text = entry.partition(":")
        if options := [option.split("=", 1) for option in text.split(",") if option]:
            mounts[target]["TmpfsOptions"] = {"Options": options}
    for mount in service.volumes:
        if mount.tmpfs and mount.tmpfs.mode:
            mounts[mount.target].setdefault("TmpfsOptions", {})["Mode"] = mount.tmpfs.mode
    shm_path = "/dev/shm"  # noqa: S108 - a mount point inside the container
    if service.shm_size and shm_path not in mounts:
        limits = {"SizeBytes": int(service.shm_size), "Mode": 0o1777}
        shm = {"Type": "tmpfs", "Target": shm_path, "TmpfsOptions": limits}
        container.setdefault("Mounts", []).append(shm)


def _add_swap_settings(resources: Json, service: ComposeService) -> None:
    """Add the swap settings. `memswap_limit` includes the memory, and `SwapBytes` does not."""
    if total_bytes := int(service.memswap_limit):
        memory_bytes = resources.get("Limits", {}).get("MemoryBytes", 0)
        resources["SwapBytes"] = -1 if total_bytes < 0 else total_bytes - memory_bytes
    if service.mem_swappiness:
        resources["MemorySwappiness"] = int(service.mem_swappiness)


def _add_job_settings(spec: Json, service: ComposeService) -> None:
    """Make the spec a job that is not restarted by default, and add its schedule."""
    if "Global" in spec["Mode"]:
        spec["Mode"] = {"GlobalJob": {}}
    elif "Replicated" in spec["Mode"]:
        counts = {"MaxConcurrent": service.replicas, "TotalCompletions": service.replicas}
        spec["Mode"] = {"ReplicatedJob": counts}
    spec.pop("UpdateConfig", None)
    spec.pop("RollbackConfig", None)
    spec["TaskTemplate"].setdefault("RestartPolicy", {"Condition": "none"})
    if service.schedule:
        schedule = service.schedule[0]
        labels = spec["Labels"]
        labels[f"{PREFIX}schedule"] = schedule.cron
        labels[f"{PREFIX}schedule.overlap"] = "wait" if schedule.concurrency == "queue" else "skip"
        if schedule.timezone:
            labels[f"{PREFIX}schedule.timezone"] = schedule.timezone


def explain_stop_first(project: Project, service: ComposeService) -> str:
    """Return why two versions of the service can't run at once, or ""."""
    deploy = service.deploy
    orders = {read_update_settings(project, service).get(ORDER)}
    if deploy and deploy.update_config:
        orders.add(deploy.update_config.order)
    has_data = any(map(is_writable_data, service.volumes))
    reasons = {
        "its update order is stop-first": orders & {STOP_FIRST, RECREATE},
        "it has a writable volume": has_data and not shares_volumes(project, service),
        "it has a moving volume": any(map(is_moving, list_named_volumes(project, service))),
        "it has a device": service.devices,
        "it has a host port": any(port.mode == "host" and port.published for port in service.ports),
        "it uses the host's network": any(
            project.networks[key].name == "host" for key in service.networks
        ),
        "its nodes may have no room for another replica": deploy
        and deploy.placement.max_replicas_per_node,
    }
    return next((reason for reason, applies in reasons.items() if applies), "")


def _add_update_policies(spec: Json, project: Project, service: ComposeService) -> None:
    """Set the order and the monitor period of updates and rollbacks."""
    order = "start-first"
    monitor_ns = NANOS  # the task has already passed its readiness check
    if explain_stop_first(project, service):
        order = STOP_FIRST
        monitor_ns = parse_duration_ns(read_update_settings(project, service).get("monitor", "5s"))
    for key in ("UpdateConfig", "RollbackConfig"):
        policy = spec.setdefault(key, {"Parallelism": 1})
        policy["Order"] = order
        policy["Monitor"] = policy.get("Monitor") or monitor_ns
