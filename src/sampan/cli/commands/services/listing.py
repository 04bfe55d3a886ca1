"""`service ls`, also for `stack services`."""

from sampan.cli.command import Command
from sampan.cli.context import Context
from sampan.cli.human import SHORT_ID_LENGTH, make_natural_key
from sampan.cli.output import Listing
from sampan.cli.type_hints import Any
from sampan.client.api import encode_filters
from sampan.lib.text.flags import Flag, Flags

Service = dict[str, Any]


TYPE_NAME = "*service.serviceContext"
DEFAULT_COLUMNS = ("ID", "Name", "Mode", "Replicas", "Image", "Ports")
MODE_NAMES = {
    "Replicated": "replicated",
    "Global": "global",
    "ReplicatedJob": "replicated job",
    "GlobalJob": "global job",
}


def format_mode(service: Service) -> str:
    """Return the mode's display name, such as "replicated job", or "" if it is unknown."""
    mode = service["Spec"].get("Mode") or {}
    return next((name for key, name in MODE_NAMES.items() if mode.get(key) is not None), "")


def format_replicas(service: Service) -> str:
    """Return "running/desired", plus a job's completions or a replica limit per node."""
    status = service.get("ServiceStatus") or {}
    running = status.get("RunningTasks", 0)
    desired = status.get("DesiredTasks", 0)
    completed = status.get("CompletedTasks", 0)
    mode = service["Spec"].get("Mode") or {}
    text = f"{running}/{desired}"
    if (job := mode.get("ReplicatedJob")) is not None:
        return f"{text} ({completed}/{job.get('TotalCompletions', 0)} completed)"
    if mode.get("GlobalJob") is not None:
        return f"{text} ({completed}/{desired + completed} completed)"
    placement = service["Spec"]["TaskTemplate"].get("Placement") or {}
    if mode.get("Replicated") is not None and placement.get("MaxReplicas"):
        return f"{text} (max {placement['MaxReplicas']} per node)"
    return text


def shorten_image(image: str) -> str:
    """Return an image's name without digest, `docker.io/` and `library/`."""
    return image.partition("@")[0].removeprefix("docker.io/").removeprefix("library/")


def format_ports(service: Service) -> str:
    """Format the ingress ports, merging consecutive ports into ranges: "*:80-81->80-81/tcp"."""
    ports = (service.get("Endpoint") or {}).get("Ports") or ()
    numbers = sorted(
        (port.get("Protocol", "tcp"), port.get("PublishedPort", 0), port.get("TargetPort", 0))
        for port in ports
        if port.get("PublishMode") == "ingress"
    )
    ranges: list[list[Any]] = []
    for protocol, published, target in numbers:
        last = ranges[-1] if ranges else None
        if (
            last is not None
            and last[0] == protocol
            and (last[2] + 1, last[4] + 1) == (published, target)
        ):
            last[2] = published
            last[4] = target
        else:
            ranges.append([protocol, published, published, target, target])
    return ", ".join(
        f"*:{_format_range(first, end)}->{_format_range(target, target_end)}/{protocol}"
        for protocol, first, end, target, target_end in ranges
    )


def _format_range(first: int, last: int) -> str:
    return str(first) if first == last else f"{first}-{last}"


def _get_image(service: Service) -> str:
    """Return the service's image without digest, `docker.io/` and `library/`, or ""."""
    container = service["Spec"]["TaskTemplate"].get("ContainerSpec") or {}
    return shorten_image(container.get("Image", ""))


def make_listing() -> Listing:
    """Define the table of `service ls`."""
    columns: dict[str, Any] = {
        "ID": ("ID", lambda service: service["ID"][:SHORT_ID_LENGTH]),
        "Name": ("NAME", lambda service: service["Spec"]["Name"]),
        "Mode": ("MODE", format_mode),
        "Replicas": ("REPLICAS", format_replicas),
        "Image": ("IMAGE", _get_image),
        "Ports": ("PORTS", format_ports),
    }
    return Listing(TYPE_NAME, columns, DEFAULT_COLUMNS)


def print_services(context: Context, flags: Flags, filters: dict[str, list[str]]) -> None:
    """Print the matching services by name; the default format is `servicesFormat`."""
    services = context.client.get("/services", [*encode_filters(filters), ("status", "true")])
    services.sort(key=lambda service: make_natural_key(service["Spec"]["Name"]))
    make_listing().print_items(context, flags, services, "servicesFormat")


def run_service_ls(context: Context, flags: Flags, _args: list[str]) -> None:
    print_services(context, flags, flags.get_filters())


LIST_FLAGS = (
    Flag("-f, --filter filter", "Filter output based on conditions provided"),
    Flag("--format string", "Format output: table, json, or a Go template"),
    Flag("-q, --quiet", "Only display IDs"),
)
LS = Command(run_service_ls, "[OPTIONS]", flags=LIST_FLAGS)
