"""`service ps`, `node ps` and `stack ps`: tasks, newest first in each slot."""

import time

from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.human import SHORT_ID_LENGTH, make_natural_key, parse_seconds, shorten
from sampan.cli.output import Listing
from sampan.cli.type_hints import Any, Iterable
from sampan.client.api import Client, encode_filters
from sampan.client.errors import EngineError
from sampan.client.exchange import quote
from sampan.lib.text.flags import Flag, Flags
from sampan.lib.units import format_human_duration

Task = dict[str, Any]


TYPE_NAME = "*task.taskContext"
DEFAULT_COLUMNS = ("ID", "Name", "Image", "Node", "DesiredState", "CurrentState", "Error", "Ports")
ERROR_WIDTH = 30


class IdResolver:
    """A cache of service and node names by ID. An unknown ID is returned unchanged."""

    def __init__(self, client: Client, *, enabled: bool) -> None:
        self._client = client
        self._is_enabled = enabled
        self._names: dict[tuple[str, str], str] = {}

    def resolve_service(self, identifier: str) -> str:
        return self._resolve("services", identifier)

    def resolve_node(self, identifier: str) -> str:
        return self._resolve("nodes", identifier)

    def _resolve(self, kind: str, identifier: str) -> str:
        """Return the cached name of a service or node; its id if resolving is off."""
        if not identifier or not self._is_enabled:
            return identifier
        key = (kind, identifier)
        if key not in self._names:
            self._names[key] = self._fetch_name(kind, identifier)
        return self._names[key]

    def _fetch_name(self, kind: str, identifier: str) -> str:
        """Fetch a service's or node's name from the engine, falling back to its id.

        A node without a name uses its hostname.
        """
        query = [("insertDefaults", "false")] if kind == "services" else []
        try:
            document = self._client.get(f"/{kind}/{quote(identifier)}", query)
        except EngineError:
            return identifier
        name = document["Spec"].get("Name", "")
        if kind == "nodes" and not name:
            name = document["Description"].get("Hostname", "")
        return str(name or identifier)


def format_task_name(task: Task, resolver: IdResolver) -> str:
    """Return a task's name: `service.slot`, or `service.node` if it has no slot.

    A task without a service is named by its ID.
    """
    service = resolver.resolve_service(task.get("ServiceID", ""))
    slot = task.get("Slot") or task.get("NodeID", "")
    return f"{service}.{slot}" if service else str(task["ID"])


def _format_error(task: Task, *, no_trunc: bool) -> str:
    """Return the task's error in quotes, shortened unless `no_trunc`; "" if it has none."""
    error = task["Status"].get("Err", "").partition("\n")[0]  # log lines may follow
    if not error:
        return ""
    return f'"{error if no_trunc else shorten(error, ERROR_WIDTH)}"'


def _format_image(task: Task, *, no_trunc: bool) -> str:
    """Return the image without `docker.io/` and `library/`; only `no_trunc` keeps its digest."""
    image = str((task["Spec"].get("ContainerSpec") or {}).get("Image", ""))
    image = image.removeprefix("docker.io/").removeprefix("library/")
    return image if no_trunc else image.partition("@")[0]


def _format_state(task: Task) -> str:
    """Return the task's state and its age, such as "Running 5 minutes ago"."""
    status = task["Status"]
    since = format_human_duration(
        max(0.0, time.time() - parse_seconds(status.get("Timestamp", "")))
    )
    return f"{status.get('State', '').capitalize()} {since.lower()} ago"


def _format_ports(task: Task) -> str:
    """Join the task's published ports with commas, each as `*:80->8080/tcp`."""
    ports = (task["Status"].get("PortStatus") or {}).get("Ports") or ()
    return ",".join(
        f"*:{port.get('PublishedPort', 0)}->{port.get('TargetPort', 0)}/{port.get('Protocol', '')}"
        for port in ports
    )


def make_listing(names: dict[str, str], nodes: dict[str, str], *, no_trunc: bool) -> Listing:
    """Define the table of tasks; `names` and `nodes` map task IDs to those cells."""
    columns: dict[str, Any] = {
        "ID": ("ID", lambda task: task["ID"] if no_trunc else task["ID"][:SHORT_ID_LENGTH]),
        "Name": ("NAME", lambda task: names[task["ID"]]),
        "Image": ("IMAGE", lambda task: _format_image(task, no_trunc=no_trunc)),
        "Node": ("NODE", lambda task: nodes[task["ID"]]),
        "DesiredState": ("DESIRED STATE", lambda task: task["DesiredState"].capitalize()),
        "CurrentState": ("CURRENT STATE", _format_state),
        "Error": ("ERROR", lambda task: _format_error(task, no_trunc=no_trunc)),
        "Ports": ("PORTS", _format_ports),
    }
    return Listing(TYPE_NAME, columns, DEFAULT_COLUMNS)


def print_tasks(
    context: Context, tasks: list[Task], flags: Flags, *, full_ids: bool = False
) -> None:
    """Sort `tasks` in place, and print them for `service ps`, `node ps` or `stack ps`.

    They are sorted by name, newest first within a slot. --quiet prints only IDs, unless there is a
    custom --format. The default format is the client config's `tasksFormat`.
    """
    no_trunc = full_ids or flags.get_bool("no-trunc")
    format_text = flags.get_text("format")
    resolver = IdResolver(context.client, enabled=not flags.get_bool("no-resolve"))
    base_names = {task["ID"]: format_task_name(task, resolver) for task in tasks}
    # Sort twice, because names are ascending but tasks within a slot are newest first.
    tasks.sort(key=lambda task: str(task["CreatedAt"]), reverse=True)
    tasks.sort(key=lambda task: make_natural_key(base_names[task["ID"]]))
    if flags.get_bool("quiet") and format_text in {"", "table"}:
        ids = (task["ID"] if no_trunc else task["ID"][:SHORT_ID_LENGTH] for task in tasks)
        context.out("".join(f"{identifier}\n" for identifier in ids))
        return
    format_text = format_text or context.config.get_string("tasksFormat")
    names = _indent_older_tasks(tasks, base_names, is_table=format_text in {"", "table"})
    nodes = {task["ID"]: resolver.resolve_node(task.get("NodeID", "")) for task in tasks}
    context.out(make_listing(names, nodes, no_trunc=no_trunc).render(tasks, format_text))


def _indent_older_tasks(
    tasks: Iterable[Task], base_names: dict[str, str], *, is_table: bool
) -> dict[str, str]:
    """Return the tasks' names by id; in a table, a slot's older tasks are indented."""
    names = {}
    previous = ""
    for task in tasks:
        name = base_names[task["ID"]]
        names[task["ID"]] = f" \\_ {name}" if is_table and name == previous else name
        previous = name
    return names


def list_tasks(context: Context, filters: dict[str, list[str]]) -> list[Task]:
    query = encode_filters(filters)
    tasks: list[Task] = context.client.get("/tasks", query)
    return tasks


def run_service_ps(context: Context, flags: Flags, names: list[str]) -> None:
    """List the tasks of services given by ID, name or ID prefix; --quiet prints full IDs.

    With the default table, autoscaling details go to stderr. Raises Exit afterwards if a service
    was not found.
    """
    client = context.client
    services = []
    missing = []
    services_by_id: dict[str, dict[str, Any]] = {}
    for key in ("id", "name"):
        for service in client.get("/services", encode_filters({key: names})):
            services_by_id[service["ID"]] = service
    for name in names:
        identifier = _find_service_id(name, list(services_by_id.values()))
        if identifier:
            services.append(identifier)
        else:
            missing.append(f"no such service: {name}")
    if services:
        filters = {**_resolve_self_filter(context, flags.get_filters()), "service": services}
        tasks = list_tasks(context, filters)
        print_tasks(context, tasks, flags, full_ids=flags.get_bool("quiet"))
        if not flags.get_bool("quiet") and flags.get_text("format") in {"", "table"}:
            _print_scaling(context, [services_by_id[identifier] for identifier in services])
    if missing:
        raise Exit(1, "\n".join(missing))


def _print_scaling(context: Context, services: list[dict[str, Any]]) -> None:
    """Print the services' load and last autoscaling to standard error, apart from the table."""
    for service in services:
        if load := service.get("Load"):
            context.err(f"{service['Spec']['Name']} load: {load}\n")
        if scaling := service.get("Scaling"):
            from sampan.cli.commands.services.pretty import describe_scaling

            context.err(f"{service['Spec']['Name']} scaled {describe_scaling(scaling)}\n")


def _find_service_id(name: str, services: list[dict[str, Any]]) -> str:
    """Return the id of the service with this id, name or id prefix, or "".

    Raises Exit if the prefix is ambiguous.
    """
    for service in services:
        if service["ID"] == name:
            return name
    for service in services:
        if service["Spec"]["Name"] == name:
            return str(service["ID"])
    matches = [service["ID"] for service in services if service["ID"].startswith(name)]
    if len(matches) > 1:
        raise Exit(1, f"ambiguous service: {name} ({len(matches)} matches found)")
    return matches[0] if matches else ""


def _resolve_self_filter(context: Context, filters: dict[str, list[str]]) -> dict[str, list[str]]:
    """Replace "self" in the node filter with this node's id, in place."""
    if "self" in filters.get("node", ()):
        node_id = context.client.get("/info")["Swarm"]["NodeID"]
        filters["node"] = [node_id if name == "self" else name for name in filters["node"]]
    return filters


def run_node_ps(context: Context, flags: Flags, names: list[str]) -> None:
    """List the tasks of nodes, by default this one; raise Exit afterwards for unknown nodes."""
    from sampan.cli.commands.nodes.subcommands import node_path, resolve_self

    tasks: list[Task] = []
    failures = []
    for name in names or ["self"]:
        try:
            node = context.client.get(node_path(resolve_self(context.client, name)))
        except EngineError as error:
            failures.append(error.message)
            continue
        tasks += list_tasks(context, {**flags.get_filters(), "node": [node["ID"]]})
    if tasks or not failures:
        print_tasks(context, tasks, flags)
    if failures:
        raise Exit(1, "\n".join(failures))


TASK_FLAGS = (
    Flag("-f, --filter filter", "Filter output based on conditions provided"),
    Flag("--format string", "Format output: table, json, or a Go template"),
    Flag("--no-resolve", "Do not map IDs to Names"),
    Flag("--no-trunc", "Do not truncate output"),
    Flag("-q, --quiet", "Only display task IDs"),
)
PS = Command(run_service_ps, "[OPTIONS] SERVICE [SERVICE...]", flags=TASK_FLAGS)
NODE_PS = Command(run_node_ps, "[OPTIONS] [NODE...]", flags=TASK_FLAGS)
