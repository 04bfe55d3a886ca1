"""Build the ServiceSpec for `service create`."""

from sampan.cli.command import Exit
from sampan.cli.runflags.body import list_ulimits
from sampan.cli.runflags.keyvalues import read_environment
from sampan.cli.serviceflags.references import resolve_files
from sampan.cli.serviceflags.shared import (
    apply_replica_flags,
    apply_shared_flags,
    ensure_object,
    merge_capabilities,
    update_port_labels,
)
from sampan.cli.type_hints import Document
from sampan.client.api import Client
from sampan.lib.text.flags import Flags

_MODES = {
    "replicated": "Replicated",
    "global": "Global",
    "replicated-job": "ReplicatedJob",
    "global-job": "GlobalJob",
}


def make_service_spec(client: Client, flags: Flags, args: list[str]) -> Document:
    """Return the spec for `service create`'s flags, image and command.

    Reads the --env-file files, and looks up secrets and configs on the engine. The endpoint mode
    defaults to "vip", and a job's restart condition to on-failure. Raises Exit for invalid or
    conflicting flags.
    """
    spec: Document = {
        "Name": flags.get_text("name"),
        "Labels": flags.get_map("label"),
        "TaskTemplate": {
            "ContainerSpec": _make_container_spec(flags, args),
            "Resources": {"Limits": {}, "Reservations": {}},
            "Placement": {},
            "ForceUpdate": 0,
        },
        "Mode": _make_mode(flags),
        "EndpointSpec": {"Mode": "vip"},
    }
    apply_shared_flags(spec, flags)
    task = spec["TaskTemplate"]
    container = task["ContainerSpec"]
    for kind, key in (("secret", "Secrets"), ("config", "Configs")):
        if references := resolve_files(client, kind, _list_objects(flags, kind)):
            container[key] = references
    if resources := flags.get_objects("generic-resource"):
        ensure_object(task, "Resources", "Reservations")["GenericResources"] = resources
    if constraints := flags.get_list("constraint"):
        ensure_object(task, "Placement")["Constraints"] = constraints
    if preferences := flags.get_objects("placement-pref"):
        ensure_object(task, "Placement")["Preferences"] = preferences
    if networks := flags.get_objects("network"):
        task["Networks"] = networks
    if ports := _list_ports(flags, "publish"):
        update_port_labels(spec, ports, [])
        spec["EndpointSpec"]["Ports"] = ports
    _apply_job_rules(spec)
    return spec


def _list_objects(flags: Flags, name: str) -> list[Document]:
    """Return the values of the repeatable flag `name` that were parsed to dicts."""
    return [value for value in flags.get_objects(name) if isinstance(value, dict)]


def _list_ports(flags: Flags, name: str) -> list[Document]:
    """Return the ports of all values of the flag `name`, as one flat list."""
    return [port for ports in flags.get_objects(name) if isinstance(ports, list) for port in ports]


def _make_mode(flags: Flags) -> Document:
    """Build a new service's mode (replicated, global or a job) from the flags.

    The default is replicated with one replica, or replicated-job with --schedule. A job's
    concurrency and total completions default to each other, or to 1. Raises Exit for an unknown
    mode or a flag that the mode does not allow.
    """
    default = "replicated-job" if flags.get_text("schedule") else "replicated"
    mode_name = flags.get_text("mode") if flags.is_set("mode") else default
    if mode_name not in _MODES:
        raise Exit(
            1,
            f"Unknown mode: {mode_name}, only replicated (default), global, replicated-job, and "
            "global-job are supported",
        )
    mode: Document = {_MODES[mode_name]: {}}
    if mode_name == "replicated":
        mode["Replicated"]["Replicas"] = 1
    if flags.is_set("replicas-max-per-node") and mode_name in {"global", "global-job"}:
        raise Exit(1, "replicas-max-per-node can only be used with replicated mode")
    apply_replica_flags(mode, flags)
    if mode_name == "replicated-job":
        job = mode["ReplicatedJob"]
        job.setdefault("MaxConcurrent", job.get("TotalCompletions", 1))
        job.setdefault("TotalCompletions", job["MaxConcurrent"] or 1)
    return mode


def _apply_job_rules(spec: Document) -> None:
    """Default a job's restart condition to on-failure, in place; ignore other modes.

    Raises Exit if a job has update or rollback settings, or the restart condition "any".
    """
    mode = spec["Mode"]
    if "ReplicatedJob" not in mode and "GlobalJob" not in mode:
        return
    if spec.pop("UpdateConfig", None) or spec.pop("RollbackConfig", None):
        raise Exit(1, "update and rollback configuration is not supported for jobs")
    policy = ensure_object(spec["TaskTemplate"], "RestartPolicy")
    condition = policy.setdefault("Condition", "on-failure")
    if condition == "any":
        raise Exit(1, "invalid restart condition (any) for mode replicated-job or global-job")


def _make_container_spec(flags: Flags, args: list[str]) -> Document:
    """Build a service's ContainerSpec from the flags, the image and its arguments.

    Reads the --env-file files; the last value of a variable wins. Empty fields are omitted, except
    `Init` (false) and `DNSConfig`.
    """
    added, dropped = merge_capabilities(flags.get_list("cap-add"), flags.get_list("cap-drop"), {})
    environment = read_environment(flags.get_list("env-file"), flags.get_list("env"))
    variables = {pair.partition("=")[0]: pair for pair in environment}
    dns = {
        "Nameservers": flags.get_list("dns"),
        "Search": flags.get_list("dns-search"),
        "Options": flags.get_list("dns-option"),
    }
    container: Document = {
        "Image": args[0],
        "Args": args[1:],
        "Labels": flags.get_map("container-label"),
        "Env": list(variables.values()),
        "Groups": flags.get_list("group"),
        "Mounts": flags.get_objects("mount"),
        "Hosts": flags.get_list("host"),
        "Sysctls": flags.get_map("sysctl"),
        "Ulimits": list_ulimits(flags),
        "Devices": flags.get_list("device"),
        "CapabilityAdd": added,
        "CapabilityDrop": dropped,
    }
    container = {key: value for key, value in container.items() if value}
    return container | {
        "Init": False,
        "DNSConfig": {key: value for key, value in dns.items() if value},
    }
