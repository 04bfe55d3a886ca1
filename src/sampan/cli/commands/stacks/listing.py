"""`stack ls`, `stack ps` and `stack services`."""

from sampan.cli.command import Command, Exit
from sampan.cli.commands.services.listing import LIST_FLAGS, print_services
from sampan.cli.commands.services.ps import TASK_FLAGS, list_tasks, print_tasks
from sampan.cli.context import Context
from sampan.cli.human import make_natural_key
from sampan.cli.output import Listing
from sampan.cli.type_hints import Any
from sampan.client.api import encode_filters
from sampan.compose.stack.container import NAMESPACE_LABEL
from sampan.compose.stack.objects import list_stack_objects
from sampan.lib.text.flags import Flag, Flags


def run_stack_ls(context: Context, flags: Flags, _args: list[str]) -> None:
    """List the stacks that have services, by name, with their service counts."""
    query = encode_filters({"label": [NAMESPACE_LABEL]})
    counts: dict[str, int] = {}
    for service in context.client.get("/services", query):
        name = service["Spec"]["Labels"][NAMESPACE_LABEL]
        counts[name] = counts.get(name, 0) + 1
    rows = sorted(counts.items(), key=lambda row: make_natural_key(row[0]))
    columns: dict[str, Any] = {
        "Name": ("NAME", lambda row: row[0]),
        "Services": ("SERVICES", lambda row: str(row[1])),
    }
    table = Listing("*stack.stackContext", columns, ("Name", "Services"))
    context.out(table.render(rows, flags.get_text("format")))


def _add_stack_filter(flags: Flags, name: str) -> dict[str, list[str]]:
    """Return the --filter values plus a label filter for the named stack."""
    filters = flags.get_filters()
    filters["label"] = [*filters.get("label", ()), f"{NAMESPACE_LABEL}={name}"]
    return filters


def run_stack_ps(context: Context, flags: Flags, args: list[str]) -> None:
    """List a stack's tasks. Raises Exit if none match."""
    tasks = list_tasks(context, _add_stack_filter(flags, args[0]))
    if not tasks:
        raise Exit(1, f"nothing found in stack: {args[0]}")
    print_tasks(context, tasks, flags)


def run_stack_services(context: Context, flags: Flags, args: list[str]) -> None:
    """List a stack's services; if it has none, only print a notice to stderr."""
    if list_stack_objects(context.client, "services", args[0]):
        print_services(context, flags, _add_stack_filter(flags, args[0]))
    else:
        context.err(f"Nothing found in stack: {args[0]}\n")


LS = Command(
    run_stack_ls,
    "[OPTIONS]",
    flags=(Flag("--format string", "Format output: table, json, or a Go template"),),
)
PS = Command(run_stack_ps, "[OPTIONS] STACK", flags=TASK_FLAGS)
SERVICES = Command(run_stack_services, "[OPTIONS] STACK", flags=LIST_FLAGS)
