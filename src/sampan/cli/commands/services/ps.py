"""`service ps`, `node ps` and `stack ps`: tasks, newest first in each slot."""

import time

from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.hints import Any, Iterable
from sampan.cli.human import SHORT_ID, make_natural_key, parse_seconds, shorten
from sampan.cli.output import Listing
from sampan.client.api import Client, encode_filters
from sampan.client.errors import EngineError
from sampan.client.exchange import quote
from sampan.lib.text.flags import Flag, Flags
from sampan.lib.units import human_duration

Task = dict[str, Any]


TYPE_NAME = "*task.taskContext"
FIELDS = ("ID", "Name", "Image", "Node", "DesiredState", "CurrentState", "Error", "Ports")
ERROR_WIDTH = 30


class IdResolver:
    """A cache of service and node names by ID. An unknown ID is returned unchanged."""

    def __init__(self, client: Client, *, resolves: bool) -> None:
        self._client = client
        self._resolves = resolves
        self._names: dict[tuple[str, str], str] = {}

    def service(self, identifier: str) -> str:
        return self._resolve("services", identifier)

    def node(self, identifier: str) -> str:
        return self._resolve("nodes", identifier)

    def _resolve(self, kind: str, identifier: str) -> str:
        """Return the cached name of a service or node; its id if resolving is off."""
        if not identifier or not self._resolves:
            return identifier
        key = (kind, identifier)
        if key not in self._names:
            self._names[key] = self._ask(kind, identifier)
        return self._names[key]

    def _ask(self, kind: str, identifier: str) -> str:
        """Fetch a service's or node's name from the engine, falling back to its id."""
        query = [("insertDefaults", "false")] if kind == "services" else []
        try:
            document = self._client.get(f"/{kind}/{quote(identifier)}", query)
        except EngineError:
            return identifier
        name = document["Spec"].get("Name", "")
        if kind == "nodes" and not name:
            name = document["Description"].get("Hostname", "")
        return str(name or identifier)


def name_task(task: Task, resolver: IdResolver) -> str:
    """Return a task's name: `service.slot`, or `service.node` if it has no slot."""
    service = resolver.service(task.get("ServiceID", ""))
    place = task.get("Slot") or task.get("NodeID", "")
    return f"{service}.{place}" if service else str(task["ID"])


def _format_error(task: Task, *, full: bool) -> str:
    error = task["Status"].get("Err", "")
    if not error:
        return ""
    return f'"{error if full else shorten(error, ERROR_WIDTH)}"'


def _format_image(task: Task, *, full: bool) -> str:
    image = str((task["Spec"].get("ContainerSpec") or {}).get("Image", ""))
    image = image.removeprefix("docker.io/").removeprefix("library/")
    return image if full else image.partition("@")[0]


def _format_state(task: Task) -> str:
    status = task["Status"]
    since = human_duration(max(0.0, time.time() - parse_seconds(status.get("Timestamp", ""))))
    return f"{status.get('State', '').capitalize()} {since.lower()} ago"


def _format_ports(task: Task) -> str:
    ports = (task["Status"].get("PortStatus") or {}).get("Ports") or ()
    return ",".join(
        f"*:{port.get('PublishedPort', 0)}->{port.get('TargetPort', 0)}/{port.get('Protocol', '')}"
        for port in ports
    )


def make_listing(names: dict[str, str], nodes: dict[str, str], *, full: bool) -> Listing:
    """Define the table of tasks; `names` and `nodes` map task IDs to those cells."""
    columns: dict[str, Any] = {
        "ID": ("ID", lambda task: task["ID"] if full else task["ID"][:SHORT_ID]),
        "Name": ("NAME", lambda task: names[task["ID"]]),
        "Image": ("IMAGE", lambda task: _format_image(task, full=full)),
        "Node": ("NODE", lambda task: nodes[task["ID"]]),
        "DesiredState": ("DESIRED STATE", lambda task: task["DesiredState"].capitalize()),
        "CurrentState": ("CURRENT STATE", _format_state),
        "Error": ("ERROR", lambda task: _format_error(task, full=full)),
        "Ports": ("PORTS", _format_ports),
    }
    return Listing(TYPE_NAME, columns, FIELDS)


def show_tasks(
    context: Context, tasks: list[Task], flags: Flags, *, full_ids: bool = False
) -> None:
    """Sort `tasks` in place, and print them for `service ps`, `node ps` or `stack ps`."""
    full = full_ids or flags.on("no-trunc")
    format_text = flags.text("format")
    resolver = IdResolver(context.client, resolves=not flags.on("no-resolve"))
    plain = {task["ID"]: name_task(task, resolver) for task in tasks}
    # Sort twice, because names are ascending but tasks within a slot are newest first.
    tasks.sort(key=lambda task: str(task["CreatedAt"]), reverse=True)
    tasks.sort(key=lambda task: make_natural_key(plain[task["ID"]]))
    if flags.on("quiet") and format_text in {"", "table"}:
        ids = (task["ID"] if full else task["ID"][:SHORT_ID] for task in tasks)
        context.out("".join(f"{identifier}\n" for identifier in ids))
        return
    format_text = format_text or context.config.text("tasksFormat")
    names = _indent_older_tasks(tasks, plain, is_table=format_text in {"", "table"})
    nodes = {task["ID"]: resolver.node(task.get("NodeID", "")) for task in tasks}
    context.out(make_listing(names, nodes, full=full).text(tasks, format_text))


def _indent_older_tasks(
    tasks: Iterable[Task], plain: dict[str, str], *, is_table: bool
) -> dict[str, str]:
    """Return the tasks' names by id; in a table, a slot's older tasks are indented."""
    names = {}
    before = ""
    for task in tasks:
        name = plain[task["ID"]]
        names[task["ID"]] = f" \\_ {name}" if is_table and name == before else name
        before = name
    return names


def list_tasks(context: Context, filters: dict[str, list[str]]) -> list[Task]:
    query = encode_filters(filters)
    tasks: list[Task] = context.client.get("/tasks", query)
    return tasks


def run_service_ps(context: Context, flags: Flags, names: list[str]) -> None:
    client = context.client
    services = []
    missing = []
    known: dict[str, dict[str, Any]] = {}
    for key in ("id", "name"):
        for service in client.get("/services", encode_filters({key: names})):
            known[service["ID"]] = service
    for name in names:
        identifier = _find_service_id(name, list(known.values()))
        if identifier:
            services.append(identifier)
        else:
            missing.append(f"no such service: {name}")
    if services:
        filters = {**_resolve_self_filter(context, flags.filters()), "service": services}
        tasks = list_tasks(context, filters)
        show_tasks(context, tasks, flags, full_ids=flags.on("quiet"))
        if not flags.on("quiet") and flags.text("format") in {"", "table"}:
            _print_scaling(context, [known[identifier] for identifier in services])
    if missing:
        raise Exit(1, "\n".join(missing))


def _print_scaling(context: Context, services: list[dict[str, Any]]) -> None:
    """Print the services' last autoscaling to standard error, apart from the table."""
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
    begun = [service["ID"] for service in services if service["ID"].startswith(name)]
    if len(begun) > 1:
        raise Exit(1, f"ambiguous service: {name} ({len(begun)} matches found)")
    return begun[0] if begun else ""


def _resolve_self_filter(context: Context, filters: dict[str, list[str]]) -> dict[str, list[str]]:
    """Replace "self" in the node filter with this node's id, in place."""
    if "self" in filters.get("node", ()):
        own = context.client.get("/info")["Swarm"]["NodeID"]
        filters["node"] = [own if name == "self" else name for name in filters["node"]]
    return filters


def run_node_ps(context: Context, flags: Flags, names: list[str]) -> None:
    from sampan.cli.commands.nodes.verbs import node_path, resolve_self

    tasks: list[Task] = []
    failures = []
    for name in names or ["self"]:
        try:
            node = context.client.get(node_path(resolve_self(context.client, name)))
        except EngineError as error:
            failures.append(error.message)
            continue
        tasks += list_tasks(context, {**flags.filters(), "node": [node["ID"]]})
    if tasks or not failures:
        show_tasks(context, tasks, flags)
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
