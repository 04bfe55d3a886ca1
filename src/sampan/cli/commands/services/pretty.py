"""`service inspect` and its human-readable format (`--pretty`)."""

from sampan.cli.command import Command
from sampan.cli.commands.inspect import PRETTY_FLAGS, print_objects_or_pretty
from sampan.cli.commands.services.subcommands import service_path
from sampan.cli.context import Context
from sampan.cli.human import format_age, parse_seconds
from sampan.cli.type_hints import Any, Document
from sampan.client.api import Client
from sampan.client.errors import EngineError
from sampan.client.exchange import quote
from sampan.errors import SampanError
from sampan.lib.go.goduration import format_duration
from sampan.lib.text.flags import Flags
from sampan.lib.units import format_binary_size

MODES = ("Replicated", "Global", "ReplicatedJob", "GlobalJob")


def format_service(client: Client, service: Document) -> str:
    """Format a service for --pretty, looking up its network names on the engine."""
    spec = service["Spec"]
    task = spec["TaskTemplate"]
    text = f"\nID:\t\t{service['ID']}\nName:\t\t{spec['Name']}\n"
    if labels := spec.get("Labels"):
        text += "Labels:\n"
        text += "".join(f" {key}{value and '='}{value}\n" for key, value in sorted(labels.items()))
    return (
        text
        + _format_service_mode(spec["Mode"])
        + _format_scaling(service.get("Scaling") or {})
        + (f" Load:\t{service['Load']}\n" if "Load" in service else "")
        + _format_schedule(service.get("JobStatus") or {})
        + _format_update_status(service.get("UpdateStatus") or {})
        + _format_placement(task.get("Placement") or {})
        + _format_policy("UpdateConfig", spec.get("UpdateConfig"))
        + _format_policy("RollbackConfig", spec.get("RollbackConfig"))
        + _format_container(task.get("ContainerSpec") or {})
        + _format_log_driver(task.get("LogDriver"))
        + _format_resources(task.get("Resources") or {})
        + _format_networks(client, task.get("Networks") or ())
        + f"Endpoint Mode:\t{(spec.get('EndpointSpec') or {}).get('Mode', 'vip')}\n"
        + _format_ports((service.get("Endpoint") or {}).get("Ports") or ())
        + _format_health((task.get("ContainerSpec") or {}).get("Healthcheck"))
        + "\n"
    )


def _format_service_mode(mode: Document) -> str:
    """Format the mode's name, with the replica count or a replicated job's limits."""
    name = next((name for name in MODES if mode.get(name) is not None), "")
    text = f"Service Mode:\t{name}\n"
    if (replicated := mode.get("Replicated")) is not None:
        text += f" Replicas:\t{replicated.get('Replicas', 0)}\n"
    if (job := mode.get("ReplicatedJob")) is not None:
        text += f" Max Concurrent:\t{job.get('MaxConcurrent', 0)}\n"
        text += f" Total Completions:\t{job.get('TotalCompletions', 0)}\n"
    return text


def _format_scaling(scaling: Document) -> str:
    """Format a service's scaling status as a "Scaled:" line, or "" if it has none."""
    return f" Scaled:\t{describe_scaling(scaling)}\n" if scaling else ""


def describe_scaling(scaling: Document) -> str:
    """Return the autoscaler's last change, such as "2 -> 4 5 minutes ago: REASON"."""
    age = format_age(parse_seconds(scaling["ChangedAt"])).lower()
    return f"{scaling['Before']} -> {scaling['After']} {age}: {scaling['Reason']}"


def _format_schedule(job: Document) -> str:
    """Return the last, next and skipped runs of a scheduled job, or ""."""
    if not job.get("NextExecution"):
        return ""
    titles = {"Last Run": "LastExecution", "Next Run": "NextExecution", "Skipped": "LastSkipped"}
    return "".join(f" {title}:\t{job[key]}\n" for title, key in titles.items() if job.get(key))


def _format_update_status(status: Document) -> str:
    """Format an update's state, relative times and message; "" if there is no state."""
    if not status.get("State"):
        return ""
    text = f"UpdateStatus:\n State:\t\t{status['State']}\n"
    if status.get("StartedAt"):
        text += f" Started:\t{format_age(parse_seconds(status['StartedAt'])).lower()}\n"
    if status.get("CompletedAt"):
        text += f" Completed:\t{format_age(parse_seconds(status['CompletedAt'])).lower()}\n"
    return text + f" Message:\t{status.get('Message', '')}\n"


def _format_placement(placement: Document) -> str:
    """Format constraints, preferences and the per-node limit; the heading is always included."""
    text = "Placement:\n"
    if constraints := placement.get("Constraints"):
        text += f" Constraints:\t[{' '.join(constraints)}]\n"
    if preferences := placement.get("Preferences"):
        spread = (preference.get("Spread") or {} for preference in preferences)
        entries = (f"spread={preference.get('SpreadDescriptor', '')}" for preference in spread)
        text += f" Preferences:   [{' '.join(entries)}]\n"
    if placement.get("MaxReplicas"):
        text += f" Max Replicas Per Node:   {placement['MaxReplicas']}\n"
    return text


def _format_policy(title: str, policy: Document | None) -> str:
    """Format a service's update or rollback settings under the heading `title`.

    Returns "" without a policy. A zero delay or monitoring period is omitted.
    """
    if not policy:
        return ""
    text = f"{title}:\n Parallelism:\t{policy.get('Parallelism', 0)}\n"
    if policy.get("Delay"):
        text += f" Delay:\t\t{format_duration(policy['Delay'])}\n"
    text += f" On failure:\t{policy.get('FailureAction', '')}\n"
    if policy.get("Monitor"):
        text += f" Monitoring Period: {format_duration(policy['Monitor'])}\n"
    ratio = policy.get("MaxFailureRatio", 0)
    text += f" Max failure ratio: {ratio:g}\n"
    label = "Update order:" if title == "UpdateConfig" else "Rollback order:"
    return text + f" {label:18} {policy.get('Order', '')}\n"


def _format_container(container: Document) -> str:
    """Format the image and any args, env, dir, init, user, privileges, mounts and files.

    Files are the configs and secrets.
    """
    text = f"ContainerSpec:\n Image:\t\t{container.get('Image', '')}\n"
    if container.get("Args"):
        text += f" Args:\t\t{' '.join(container['Args'])} \n"
    if env := container.get("Env"):
        text += f" Env:\t\t{' '.join(env)} \n"
    if container.get("Dir"):
        text += f" Dir:\t\t{container['Dir']}\n"
    if "Init" in container:
        text += f" Init:\t\t{'true' if container['Init'] else 'false'}\n"
    if container.get("User"):
        text += f" User: {container['User']}\n"
    text += _format_privileges(container)
    if mounts := container.get("Mounts"):
        text += "Mounts:\n"
        for mount in mounts:
            text += f" Target:\t{mount.get('Target', '')}\n  Source:\t{mount.get('Source', '')}\n"
            text += f"  ReadOnly:\t{'true' if mount.get('ReadOnly') else 'false'}\n"
            text += f"  Type:\t\t{mount.get('Type', '')}\n"
    for key in ("Configs", "Secrets"):
        if files := container.get(key):
            text += f"{key}:\n"
            for file in files:
                target = (file.get("File") or {}).get("Name", "")
                text += f" Target:\t{target}\n  Source:\t{file.get(f'{key[:-1]}Name', '')}\n"
    return text


def _format_privileges(container: Document) -> str:
    """Format the container's capabilities, sysctls and ulimits."""
    capabilities = {
        action: container.get(f"Capability{action}") or () for action in ("Add", "Drop")
    }
    sysctls = container.get("Sysctls") or {}
    ulimits = container.get("Ulimits") or ()
    sections = {
        "Capabilities": [
            f"{action}: {', '.join(names)}" for action, names in capabilities.items() if names
        ],
        "SysCtls": [f"{key}: {value}" if value else key for key, value in sorted(sysctls.items())],
        "Ulimits": sorted(f"{limit['Name']}: {limit['Soft']}:{limit['Hard']}" for limit in ulimits),
    }
    text = ""
    for title, lines in sections.items():
        if lines:
            text += f"{title}:\n" + "".join(f" {line}\n" for line in lines)
    return text


def _format_log_driver(driver: Document | None) -> str:
    """Format the log driver and its sorted options, then a blank line; "" for None."""
    if driver is None:
        return ""
    text = f"Log Driver:\n Name:\t\t{driver.get('Name', '')}\n"
    if options := driver.get("Options"):
        text += " LogOpts:\n"
        text += "".join(f"  {key}:       {value}\n" for key, value in sorted(options.items()))
    return f"{text}\n"


def _format_resources(resources: Document) -> str:
    """Format the nonzero CPU, memory and PID reservations and limits, always with a heading."""
    text = ""
    for key in ("Reservations", "Limits"):
        amounts = resources.get(key) or {}
        lines = ""
        if amounts.get("NanoCPUs"):
            lines += f"  CPU:\t\t{amounts['NanoCPUs'] / 1e9:g}\n"
        if amounts.get("MemoryBytes"):
            lines += f"  Memory:\t{format_binary_size(amounts['MemoryBytes'])}\n"
        if amounts.get("Pids"):
            lines += f"  PIDs:\t\t{amounts['Pids']}\n"
        if lines:
            text += f" {key}:\n{lines}"
    return f"Resources:\n{text}"


def _format_networks(client: Client, networks: Any) -> str:
    """Return a line with the networks' names, fetched from the engine; "" if there are none.

    A network that cannot be fetched is shown by its ID.
    """
    if not networks:
        return ""
    names = []
    for network in networks:
        try:
            names.append(client.get(f"/networks/{quote(network['Target'])}")["Name"])
        except EngineError:
            names.append(network["Target"])
    return f"Networks: {' '.join(names)} \n"


def _format_ports(ports: Any) -> str:
    """Format each port's published port, protocol, target and mode; "" if there are none."""
    if not ports:
        return ""
    text = "Ports:\n"
    for port in ports:
        text += (
            f" PublishedPort = {port.get('PublishedPort', 0)}\n"
            f"  Protocol = {port.get('Protocol', '')}\n"
            f"  TargetPort = {port.get('TargetPort', 0)}\n"
            f"  PublishMode = {port.get('PublishMode', '')}\n"
        )
    return text[:-1] + " \n"


def _format_health(health: Document | None) -> str:
    """Format a health check's timings, retries and test; "" for None."""
    if health is None:
        return ""
    interval, start, timeout = (
        format_duration(health.get(key, 0)) for key in ("Interval", "StartPeriod", "Timeout")
    )
    text = (
        f" Healthcheck:\n  Interval = {interval}\n  Retries = {health.get('Retries', 0)}\n"
        f"  StartPeriod =\t{start}\n  Timeout =\t{timeout}\n"
    )
    if test := health.get("Test"):
        text += "  Tests:\n" + "\n".join(f"\t Test = {arg}" for arg in test) + " \n"
    return text


def run_service_inspect(context: Context, flags: Flags, names: list[str]) -> int:
    """Print services with their defaults, as JSON or with --pretty as text; return the status."""

    def get(name: str) -> Any:
        if (
            service := context.client.find(service_path(name), [("insertDefaults", "true")])
        ) is None:
            raise SampanError(f"Error: no such service: {name}")
        return service

    return print_objects_or_pretty(
        context, flags, get, names, lambda service: format_service(context.client, service)
    )


INSPECT = Command(run_service_inspect, "[OPTIONS] SERVICE [SERVICE...]", flags=PRETTY_FLAGS)
