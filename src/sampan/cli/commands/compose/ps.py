"""`ps` and `port`: a project's containers in Docker Compose's formats, and their ports."""

from typing import Any

from sampan.cli.command import Exit
from sampan.cli.commands.compose.context import ComposeContext
from sampan.cli.commands.compose.main import INDEX_FLAG, ComposeSubcommand
from sampan.cli.commands.compose.selection import check_services, get_running_container
from sampan.cli.commands.containers.listing import (
    count_local_volumes,
    format_binding,
    format_command,
    format_mounts,
    format_networks,
    format_ports,
)
from sampan.cli.human import format_age, format_labels, format_local_time, format_size, shorten_id
from sampan.cli.output import Listing
from sampan.compose.model.labels import ENGINE, HOOK, ONEOFF, PROJECT, SERVICE
from sampan.compose.plan.observe import read_container
from sampan.errors import InvalidArgument
from sampan.lib.text.flags import Flag, Flags

ContainerJson = dict[str, Any]

DEFAULT_COLUMNS = ("Name", "Image", "Command", "Service", "RunningFor", "Status", "Ports")
STATES = ("paused", "restarting", "removing", "running", "dead", "created", "exited")


def _get_label(item: ContainerJson, name: str) -> str:
    return str((item.get("Labels") or {}).get(name, ""))


def _get_container_name(item: ContainerJson) -> str:
    return read_container(item).name


def list_publishers(item: ContainerJson) -> list[dict[str, object]]:
    """Return a container's ports in Compose's JSON form, sorted by target port."""
    return [
        {
            "URL": port.get("IP", ""),
            "TargetPort": port.get("PrivatePort", 0),
            "PublishedPort": port.get("PublicPort", 0),
            "Protocol": port.get("Type", ""),
        }
        for port in sorted(
            item.get("Ports") or (),
            key=lambda port: (port.get("PrivatePort", 0), port.get("IP", "")),
        )
    ]


def parse_exit_code(item: ContainerJson) -> int:
    """Return the code in a status text such as "Exited (137) 2 seconds ago", else 0."""
    text = str(item.get("Status", ""))
    if not text.startswith("Exited ("):
        return 0
    number = text.removeprefix("Exited (").partition(")")[0]
    return int(number) if number.lstrip("-").isdecimal() else 0


def parse_health(item: ContainerJson) -> str:
    """Extract "healthy", "unhealthy", "starting" or "" from a container's status text."""
    text = str(item.get("Status", ""))
    markers = {"(healthy)": "healthy", "(unhealthy)": "unhealthy", "(health: starting)": "starting"}
    return next((name for marker, name in markers.items() if marker in text), "")


def make_listing(*, no_trunc: bool, show_engine: bool = False) -> Listing:
    """Return the listing of containers, with its columns in the order of their JSON.

    `show_engine` adds an ENGINE column, also to the default table.
    """
    columns: dict[str, Any] = {
        "Command": ("COMMAND", lambda item: format_command(item, no_trunc=no_trunc)),
        "CreatedAt": ("CREATED AT", lambda item: format_local_time(item["Created"])),
        "ExitCode": ("EXIT CODE", parse_exit_code),
        "Health": ("HEALTH", parse_health),
        "ID": ("CONTAINER ID", lambda item: item["Id"] if no_trunc else shorten_id(item["Id"])),
        "Image": ("IMAGE", lambda item: item.get("Image", "")),
        "Labels": ("LABELS", lambda item: format_labels(item.get("Labels"))),
        "LocalVolumes": ("LOCAL VOLUMES", count_local_volumes),
        "Mounts": ("MOUNTS", lambda item: format_mounts(item, no_trunc=no_trunc)),
        "Name": ("NAME", _get_container_name),
        "Names": ("NAMES", _get_container_name),
        "Networks": ("NETWORKS", format_networks),
        "Ports": ("PORTS", lambda item: format_ports(item.get("Ports") or [])),
        "Project": ("PROJECT", lambda item: _get_label(item, PROJECT)),
        "Publishers": ("PUBLISHERS", list_publishers),
        "RunningFor": ("CREATED", lambda item: format_age(item["Created"])),
        "Service": ("SERVICE", lambda item: _get_label(item, SERVICE)),
        "Size": ("SIZE", lambda item: format_size(item.get("SizeRw") or 0)),
        "State": ("STATE", lambda item: item.get("State", "")),
        "Status": ("STATUS", lambda item: item.get("Status", "")),
    }
    if show_engine:
        columns["Engine"] = ("ENGINE", lambda item: _get_label(item, ENGINE))
    return Listing(
        "*formatter.ContainerContext", columns, DEFAULT_COLUMNS + ("Engine",) * show_engine
    )


def _read_statuses(flags: Flags) -> list[str]:
    """Return the container states that `--status` and `--filter` select.

    Raises InvalidArgument for an unknown filter or state.
    """
    statuses = flags.get_list("status")
    if text := flags.get_text("filter"):
        key, equals, value = text.partition("=")
        if key == "source":
            raise InvalidArgument("filter source is not supported")
        if key != "status" or not equals:
            raise InvalidArgument(f"unknown filter {key}")
        statuses = [*statuses, value]
    for state in statuses:
        if state not in STATES:
            raise InvalidArgument(f"unknown status {state}")
    return statuses


def _list_containers(
    context: ComposeContext, flags: Flags, names: list[str]
) -> list[ContainerJson]:
    """Fetch the containers that `compose ps` shows, sorted by name.

    Stopped and one-off containers need --all or a status filter. Hook containers are never shown.
    Without `names`, `--orphans=false` limits them to the enabled services. Raises InvalidArgument
    for an unknown filter, and NoSuchService.
    """
    statuses = _read_statuses(flags)
    check_services(context, names)
    project = context.find_project()
    all_states = flags.get_bool("all") or bool(statuses)
    labels = [f"{PROJECT}={context.get_project_name()}"]
    if not all_states:
        labels.append(f"{ONEOFF}=False")
    items = context.api.list_containers(labels, all_states=all_states)
    items = [item for item in items if not _get_label(item, HOOK)]
    if names:
        items = [item for item in items if _get_label(item, SERVICE) in names]
    elif project is not None and not flags.get_bool("orphans"):
        items = [item for item in items if _get_label(item, SERVICE) in project.services]
    if statuses:
        items = [item for item in items if item.get("State") in statuses]
    return sorted(items, key=_get_container_name)


def run_compose_ps(context: ComposeContext, flags: Flags, names: list[str]) -> None:
    """List the project's containers; --quiet prints full IDs, and --services service names.

    The default format is the client config's `psFormat`. An ENGINE column appears if a container
    has that label.
    """
    items = _list_containers(context, flags, names)
    if flags.get_bool("quiet"):
        for item in items:
            context.println(item["Id"])
        return
    if flags.get_bool("services"):
        for service in dict.fromkeys(_get_label(item, SERVICE) for item in items):
            context.println(service)
        return
    format_text = flags.get_text("format") or context.cli.config.get_string("psFormat")
    show_engine = any(_get_label(item, ENGINE) for item in items)
    context.cli.out(
        make_listing(no_trunc=flags.get_bool("no-trunc"), show_engine=show_engine).render(
            items, format_text
        )
    )


PS = ComposeSubcommand(
    run_compose_ps,
    flags=(
        Flag("-a, --all", "Show all stopped containers (including run command's)"),
        Flag("--filter string", "Filter services by a property (supported filters: status)"),
        Flag("--format string", "Format output: table, json, or a Go template"),
        Flag("--no-trunc", "Don't truncate output"),
        Flag("--orphans", "Include orphaned services", default=True),
        Flag("-q, --quiet", "Only display IDs"),
        Flag("--services", "Display services"),
        Flag("--status stringArray", "Filter services by status"),
    ),
)


def run_compose_port(context: ComposeContext, flags: Flags, args: list[str]) -> None:
    """Print the host address of a service's private port, or all its port bindings.

    Raises Exit if the service is not running or the port is not published.
    """
    service, text = (*args, "")[:2]
    if args[1:] and (not text.isdecimal() or int(text) > 65535):
        raise Exit(1, f'strconv.ParseUint: parsing "{text}": invalid syntax')
    protocol = flags.get_text("protocol").lower()
    container = get_running_container(context, service, flags.get_int("index"))
    ports = context.api.inspect_container(container.id)["NetworkSettings"]["Ports"] or {}
    if not text:
        for key, bound in sorted(ports.items(), key=lambda item: (len(item[0]), item[0])):
            if key.endswith(f"/{protocol}") or not flags.is_set("protocol"):
                context.cli.out(
                    "".join(f"{key} -> {format_binding(binding)}\n" for binding in bound or ())
                )
        return
    bindings = ports.get(f"{text}/{protocol}")
    if not bindings:
        published = ", ".join(sorted(key for key, value in ports.items() if value)) or "<none>"
        raise Exit(1, f"no port {text}/{protocol} for container {container.name}: {published}")
    context.println(format_binding(bindings[0]))


PORT = ComposeSubcommand(
    run_compose_port,
    "[OPTIONS] SERVICE [PRIVATE_PORT]",
    flags=(
        INDEX_FLAG,
        Flag("--protocol string", "tcp or udp", default="tcp"),
    ),
    min_args=1,
    max_args=2,
)
