"""The flags that `service create` and `service update` share, written into a service's spec.

A document is the API's ServiceSpec as plain dicts. Only flags that were given change it, so that
`service update` leaves everything else as it is.
"""

from sampan.cli.command import Exit
from sampan.cli.hints import Document
from sampan.cli.runflags.body import normalise_capability
from sampan.cli.runflags.health import NUMBERS, read_healthcheck
from sampan.cli.serviceflags.values import KEEP_SOURCE, NOTE, PROXY_PROTOCOL
from sampan.lib.text.flags import Flags

POLICY: Document = {
    "Parallelism": 1,
    "FailureAction": "pause",
    "Monitor": 5_000_000_000,
    "MaxFailureRatio": 0,
    "Order": "stop-first",
}
# flag -> field
_CONTAINER = {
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
_RESTART = {
    "restart-condition": "Condition",
    "restart-delay": "Delay",
    "restart-max-attempts": "MaxAttempts",
    "restart-window": "Window",
}
_POLICY = {
    "parallelism": "Parallelism",
    "delay": "Delay",
    "failure-action": "FailureAction",
    "monitor": "Monitor",
    "max-failure-ratio": "MaxFailureRatio",
    "order": "Order",
}
_PORT_LABELS = KEEP_SOURCE, f"{PROXY_PROTOCOL}.v1", f"{PROXY_PROTOCOL}.v2"
LABELS = {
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
_HEADS = {  # label prefix -> flags, one of which is needed for the other labels to apply
    "org.sampan.schedule": ("schedule",),
    "org.sampan.scale": ("scale-cpu", "scale-requests"),
}
_RESET = "CAP_RESET"  # Docker's RESET, normalised: it empties its list of capabilities
_SWAP = {"memory-swap": "SwapBytes", "memory-swappiness": "MemorySwappiness"}
_LIMITS = {"limit-cpu": "NanoCPUs", "limit-memory": "MemoryBytes", "limit-pids": "Pids"}
_RESERVATIONS = {"reserve-cpu": "NanoCPUs", "reserve-memory": "MemoryBytes"}


def ensure_member(document: Document, *names: str) -> Document:
    """Return the nested object at the path `names`, creating missing objects."""
    for name in names:
        if document.get(name) is None:
            document[name] = {}
        document = document[name]
    return document


def _copy_given(document: Document, flags: Flags, table: dict[str, str], *path: str) -> None:
    """Copy each given flag's value to the object at `path`, under the key that `table` names."""
    for name, key in table.items():
        if flags.given(name):
            ensure_member(document, *path)[key] = flags.value(name)


def set_shared(spec: Document, flags: Flags) -> None:
    """Write the shared flags into `spec`. Raises Exit for flags that contradict each other."""
    container = ensure_member(spec, "TaskTemplate", "ContainerSpec")
    _copy_given(container, flags, _CONTAINER)
    if flags.given("entrypoint"):
        container["Command"] = flags.items("entrypoint") or None
    if flags.given("credential-spec"):
        ensure_member(container, "Privileges")["CredentialSpec"] = flags.value("credential-spec")
    _set_health(container, flags)
    task = spec["TaskTemplate"]
    _copy_given(task, flags, _SWAP, "Resources")
    _copy_given(task, flags, _LIMITS, "Resources", "Limits")
    _copy_given(task, flags, _RESERVATIONS, "Resources", "Reservations")
    _copy_given(task, flags, _RESTART, "RestartPolicy")
    if flags.given("replicas-max-per-node"):
        ensure_member(task, "Placement")["MaxReplicas"] = flags.number("replicas-max-per-node")
    if flags.text("log-driver"):
        task["LogDriver"] = {"Name": flags.text("log-driver"), "Options": {}}
    if flags.given("log-opt"):
        ensure_member(task, "LogDriver", "Options").update(flags.mapping("log-opt"))
    for word, key in (("update", "UpdateConfig"), ("rollback", "RollbackConfig")):
        table = {f"{word}-{name}": member for name, member in _POLICY.items()}
        if any(map(flags.given, table)):
            spec[key] = {**POLICY, **(spec.get(key) or {})}
            _copy_given(spec[key], flags, table)
    _set_labels(spec, flags)
    if flags.given("endpoint-mode"):
        ensure_member(spec, "EndpointSpec")["Mode"] = flags.text("endpoint-mode").lower()


def _set_labels(spec: Document, flags: Flags) -> None:
    """Write Sampan's own flags into `spec` as labels; an empty value removes the label.

    Removing the last label that enables scheduling or autoscaling also removes the related labels.
    """
    for name, label in LABELS.items():
        if flags.given(name):
            labels = ensure_member(spec, "Labels")
            labels.pop(label, None)
            if text := flags.text(name):
                labels[label] = text
    for family, heads in _HEADS.items():
        labels = spec.get("Labels") or {}
        if any(map(flags.given, heads)) and not any(LABELS[head] in labels for head in heads):
            for other in [key for key in labels if key.startswith(f"{family}.")]:
                del labels[other]


def label_ports(spec: Document, added: list[Document], gone: list[Document]) -> None:
    """Move `source=keep` and `proxy-protocol` of added ports into labels that list target ports."""
    notes = [port.pop(NOTE, "") for port in added]
    for label in _PORT_LABELS:
        noted = [port for port, note in zip(added, notes, strict=True) if note == label]
        _update_port_label(spec, label, noted, [*gone, *added])


def _update_port_label(
    spec: Document, label: str, noted: list[Document], changing: list[Document]
) -> None:
    """Remove the `changing` ports from a label's list in `spec`, then add the `labelled` ones."""

    def name(port: Document) -> str:
        return f"{port['TargetPort']}/{port.get('Protocol') or 'tcp'}"

    held = (spec.get("Labels") or {}).get(label, "")
    kept = [word if "/" in word else f"{word}/tcp" for word in held.replace(",", " ").split()]
    changed = set(map(name, changing))
    wanted = {word for word in kept if word not in changed} | set(map(name, noted))
    if wanted != set(kept):
        labels = ensure_member(spec, "Labels")
        labels.pop(label, None)
        if wanted:
            labels[label] = ",".join(sorted(wanted))


def _set_health(container: Document, flags: Flags) -> None:
    """Merge the health check flags into the current check. An empty or zero value unsets."""
    held = container.get("Healthcheck") or {}
    for name, key in {"health-cmd": "Test", **NUMBERS}.items():
        if flags.given(name):
            held.pop(key, None)
    check = read_healthcheck(flags)
    if check is None:
        return
    if check.get("Test") != ["NONE"] and held.get("Test") != ["NONE"]:
        check = {**held, **check}
    container["Healthcheck"] = check


def merge_capabilities(
    added: list[str], dropped: list[str], held: Document
) -> tuple[list[str], list[str]]:
    """Return the added and dropped capabilities of `container` after this change.

    As with Docker, a flag only cancels an opposite entry, and of two opposite flags adding wins.
    """
    to_add = set(map(normalise_capability, added))
    to_drop = set(map(normalise_capability, dropped))
    held_add = set() if _RESET in to_add else _reduce_capabilities(held.get("CapabilityAdd"))
    held_drop = set() if _RESET in to_drop else _reduce_capabilities(held.get("CapabilityDrop"))
    to_drop -= to_add
    add = (held_add - to_drop) | (to_add - held_drop)
    drop = (held_drop - to_add) | (to_drop - held_add)
    return sorted(_reduce_capabilities(add)), sorted(_reduce_capabilities(drop))


def _reduce_capabilities(names: list[str] | set[str] | None) -> set[str]:
    """Return the normalised names without RESET, or ALL alone if it is among them."""
    capabilities = set(map(normalise_capability, names or ())) - {_RESET}
    return {"ALL"} if "ALL" in capabilities else capabilities


def set_mode_numbers(mode: Document, flags: Flags) -> None:
    """Write --replicas and --max-concurrent into `mode`. Raises Exit if the mode disallows them."""
    if flags.given("replicas"):
        if mode.get("Replicated") is not None:
            mode["Replicated"]["Replicas"] = flags.number("replicas")
        elif mode.get("ReplicatedJob") is not None:
            mode["ReplicatedJob"]["TotalCompletions"] = flags.number("replicas")
        else:
            raise Exit(1, "replicas can only be used with replicated or replicated-job mode")
    if flags.given("max-concurrent"):
        if mode.get("ReplicatedJob") is None:
            raise Exit(1, "max-concurrent can only be used with replicated-job mode")
        mode["ReplicatedJob"]["MaxConcurrent"] = flags.number("max-concurrent")
