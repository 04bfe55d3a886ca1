"""The flags that `service create` and `service update` share, written into a service's spec.

A document is the API's ServiceSpec as plain dicts. Only flags that were given change it, so that
`service update` leaves everything else as it is.
"""

from sampan.cli.command import Exit
from sampan.cli.runflags.body import normalise_capability
from sampan.cli.runflags.health import NUMERIC_HEALTH_FIELDS, read_healthcheck
from sampan.cli.serviceflags.values import KEEP_SOURCE_LABEL, LABEL_FIELD, PROXY_PROTOCOL_LABEL
from sampan.cli.type_hints import Document
from sampan.lib.text.flags import Flags

DEFAULT_UPDATE_POLICY: Document = {
    "Parallelism": 1,
    "FailureAction": "pause",
    "Monitor": 5_000_000_000,
    "MaxFailureRatio": 0,
    "Order": "stop-first",
}
# flag -> field
_CONTAINER_FIELDS = {
    "hostname": "Hostname",
    "isolation": "Isolation",
    "stop-grace-period": "StopGracePeriod",
    "stop-signal": "StopSignal",
    "tty": "TTY",
    "init": "Init",
    "read-only": "ReadOnly",
    "user": "User",
    "workdir": "Dir",
    "oom-score-adj": "OomScoreAdj",
    "privileged": "Privileged",
}
_RESTART_FIELDS = {
    "restart-condition": "Condition",
    "restart-delay": "Delay",
    "restart-max-attempts": "MaxAttempts",
    "restart-window": "Window",
}
_POLICY_FIELDS = {
    "parallelism": "Parallelism",
    "delay": "Delay",
    "failure-action": "FailureAction",
    "monitor": "Monitor",
    "max-failure-ratio": "MaxFailureRatio",
    "order": "Order",
}
_PORT_LABELS = KEEP_SOURCE_LABEL, f"{PROXY_PROTOCOL_LABEL}.v1", f"{PROXY_PROTOCOL_LABEL}.v2"
LABEL_BY_FLAG = {
    "rebalance": "org.sampan.rebalance",
    "replicas-max": "org.sampan.scale.max",
    "replicas-min": "org.sampan.scale.min",
    "scale-calm": "org.sampan.scale.calm",
    "scale-cpu": "org.sampan.scale.cpu",
    "scale-requests": "org.sampan.scale.requests",
    "schedule": "org.sampan.schedule",
    "schedule-overlap": "org.sampan.schedule.overlap",
    "schedule-timezone": "org.sampan.schedule.timezone",
}
_ENABLING_FLAGS = {  # label prefix -> flags, one of which is needed for the other labels to apply
    "org.sampan.schedule": ("schedule",),
    "org.sampan.scale": ("scale-cpu", "scale-requests"),
}
_RESET_CAPABILITY = "CAP_RESET"  # Docker's RESET, normalised: it empties its list of capabilities
_SWAP_FIELDS = {"memory-swap": "SwapBytes", "memory-swappiness": "MemorySwappiness"}
_LIMIT_FIELDS = {"limit-cpu": "NanoCPUs", "limit-memory": "MemoryBytes", "limit-pids": "Pids"}
_RESERVATION_FIELDS = {"reserve-cpu": "NanoCPUs", "reserve-memory": "MemoryBytes"}


def ensure_object(document: Document, *names: str) -> Document:
    """Return the nested object at the path `names`, creating missing objects."""
    for name in names:
        if document.get(name) is None:
            document[name] = {}
        document = document[name]
    return document


def _copy_given_flags(document: Document, flags: Flags, table: dict[str, str], *path: str) -> None:
    """Copy each given flag's value to the object at `path`, under the key that `table` names."""
    for name, key in table.items():
        if flags.is_set(name):
            ensure_object(document, *path)[key] = flags.value(name)


def apply_shared_flags(spec: Document, flags: Flags) -> None:
    """Write the given shared flags into `spec`, except the replica and capability flags.

    --log-driver resets the log options. An update or rollback flag fills in that policy's missing
    fields from DEFAULT_UPDATE_POLICY. Raises InvalidArgument for invalid or conflicting health
    check flags.
    """
    container = ensure_object(spec, "TaskTemplate", "ContainerSpec")
    _copy_given_flags(container, flags, _CONTAINER_FIELDS)
    if flags.is_set("entrypoint"):
        container["Command"] = flags.get_list("entrypoint") or None
    if flags.is_set("credential-spec"):
        ensure_object(container, "Privileges")["CredentialSpec"] = flags.value("credential-spec")
    _set_health(container, flags)
    task = spec["TaskTemplate"]
    _copy_given_flags(task, flags, _SWAP_FIELDS, "Resources")
    _copy_given_flags(task, flags, _LIMIT_FIELDS, "Resources", "Limits")
    _copy_given_flags(task, flags, _RESERVATION_FIELDS, "Resources", "Reservations")
    _copy_given_flags(task, flags, _RESTART_FIELDS, "RestartPolicy")
    if flags.is_set("replicas-max-per-node"):
        ensure_object(task, "Placement")["MaxReplicas"] = flags.get_int("replicas-max-per-node")
    if flags.get_text("log-driver"):
        task["LogDriver"] = {"Name": flags.get_text("log-driver"), "Options": {}}
    if flags.is_set("log-opt"):
        ensure_object(task, "LogDriver", "Options").update(flags.get_map("log-opt"))
    for prefix, key in (("update", "UpdateConfig"), ("rollback", "RollbackConfig")):
        table = {f"{prefix}-{name}": field for name, field in _POLICY_FIELDS.items()}
        if any(map(flags.is_set, table)):
            spec[key] = {**DEFAULT_UPDATE_POLICY, **(spec.get(key) or {})}
            _copy_given_flags(spec[key], flags, table)
    _set_labels(spec, flags)
    if flags.is_set("endpoint-mode"):
        ensure_object(spec, "EndpointSpec")["Mode"] = flags.get_text("endpoint-mode").lower()


def _set_labels(spec: Document, flags: Flags) -> None:
    """Write Sampan's own flags into `spec` as labels; an empty value removes the label.

    Removing the last label that enables scheduling or autoscaling also removes the related labels.
    """
    for name, label in LABEL_BY_FLAG.items():
        if flags.is_set(name):
            labels = ensure_object(spec, "Labels")
            labels.pop(label, None)
            if text := flags.get_text(name):
                labels[label] = text
    for prefix, enabling_flags in _ENABLING_FLAGS.items():
        labels = spec.get("Labels") or {}
        if any(map(flags.is_set, enabling_flags)) and not any(
            LABEL_BY_FLAG[flag] in labels for flag in enabling_flags
        ):
            for stale in [key for key in labels if key.startswith(f"{prefix}.")]:
                del labels[stale]


def update_port_labels(spec: Document, added: list[Document], removed: list[Document]) -> None:
    """Move `source=keep` and `proxy-protocol` of added ports into labels that list target ports.

    Changes `spec` and `added` in place. Earlier entries for added and removed ports are dropped, as
    is a label that becomes empty.
    """
    port_labels = [port.pop(LABEL_FIELD, "") for port in added]
    for label in _PORT_LABELS:
        labelled = [
            port for port, port_label in zip(added, port_labels, strict=True) if port_label == label
        ]
        _update_port_label(spec, label, labelled, [*removed, *added])


def _update_port_label(
    spec: Document, label: str, labelled: list[Document], changing: list[Document]
) -> None:
    """Remove the `changing` ports from a label's list in `spec`, then add the `labelled` ones.

    A changed list is written sorted, as "53/udp,80/tcp"; the label is deleted if it becomes empty.
    The protocol defaults to tcp.
    """

    def format_port(port: Document) -> str:
        return f"{port['TargetPort']}/{port.get('Protocol') or 'tcp'}"

    current = (spec.get("Labels") or {}).get(label, "")
    entries = [
        entry if "/" in entry else f"{entry}/tcp" for entry in current.replace(",", " ").split()
    ]
    changed = set(map(format_port, changing))
    desired = {entry for entry in entries if entry not in changed} | set(map(format_port, labelled))
    if desired != set(entries):
        labels = ensure_object(spec, "Labels")
        labels.pop(label, None)
        if desired:
            labels[label] = ",".join(sorted(desired))


def _set_health(container: Document, flags: Flags) -> None:
    """Merge the health check flags into the current check.

    An empty or zero value unsets the field. Disabling the check, or enabling a disabled one,
    replaces it instead. Raises InvalidArgument for a negative value or a conflict with
    --no-healthcheck.
    """
    current = container.get("Healthcheck") or {}
    for name, key in {"health-cmd": "Test", **NUMERIC_HEALTH_FIELDS}.items():
        if flags.is_set(name):
            current.pop(key, None)
    check = read_healthcheck(flags)
    if check is None:
        return
    if check.get("Test") != ["NONE"] and current.get("Test") != ["NONE"]:
        check = {**current, **check}
    container["Healthcheck"] = check


def merge_capabilities(
    added: list[str], dropped: list[str], container: Document
) -> tuple[list[str], list[str]]:
    """Return the added and dropped capabilities of `container` after this change, sorted.

    As with Docker, a flag only cancels an opposite entry, and of two opposite flags adding wins.
    Names are normalised. RESET first empties its list, and ALL replaces the other names in its
    list.
    """
    to_add = set(map(normalise_capability, added))
    to_drop = set(map(normalise_capability, dropped))
    current_add = (
        set()
        if _RESET_CAPABILITY in to_add
        else _reduce_capabilities(container.get("CapabilityAdd"))
    )
    current_drop = (
        set()
        if _RESET_CAPABILITY in to_drop
        else _reduce_capabilities(container.get("CapabilityDrop"))
    )
    to_drop -= to_add
    add = (current_add - to_drop) | (to_add - current_drop)
    drop = (current_drop - to_add) | (to_drop - current_add)
    return sorted(_reduce_capabilities(add)), sorted(_reduce_capabilities(drop))


def _reduce_capabilities(names: list[str] | set[str] | None) -> set[str]:
    """Return the normalised names without RESET, or ALL alone if it is among them."""
    capabilities = set(map(normalise_capability, names or ())) - {_RESET_CAPABILITY}
    return {"ALL"} if "ALL" in capabilities else capabilities


def apply_replica_flags(mode: Document, flags: Flags) -> None:
    """Write --replicas and --max-concurrent into `mode`. Raises Exit if the mode disallows them."""
    if flags.is_set("replicas"):
        if mode.get("Replicated") is not None:
            mode["Replicated"]["Replicas"] = flags.get_int("replicas")
        elif mode.get("ReplicatedJob") is not None:
            mode["ReplicatedJob"]["TotalCompletions"] = flags.get_int("replicas")
        else:
            raise Exit(1, "replicas can only be used with replicated or replicated-job mode")
    if flags.is_set("max-concurrent"):
        if mode.get("ReplicatedJob") is None:
            raise Exit(1, "max-concurrent can only be used with replicated-job mode")
        mode["ReplicatedJob"]["MaxConcurrent"] = flags.get_int("max-concurrent")
