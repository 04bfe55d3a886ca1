"""`stack rm`: remove a stack's services, then its secrets, configs and networks."""

import time

from sampan.cli.command import Command
from sampan.cli.commands.stacks.context import StackContext
from sampan.cli.context import Context
from sampan.cli.type_hints import Any
from sampan.client.api import encode_filters
from sampan.client.exchange import quote
from sampan.compose.stack.atomic.volumes import map_generated_volumes
from sampan.compose.stack.container import NAMESPACE_LABEL
from sampan.compose.stack.objects import list_stack_objects
from sampan.errors import SampanError
from sampan.lib.text.flags import Flag, Flags
from sampan.wire.extensions.stack_labels import ATOMIC_TASK

REMOVAL_ORDER = ("services", "secrets", "configs", "networks")
MAX_NETWORK_ATTEMPTS = 25
POLL_INTERVAL_S = 0.2
TERMINAL_STATES = frozenset({"complete", "shutdown", "failed", "rejected", "remove", "orphaned"})


def run_stack_rm(context: Context, flags: Flags, names: list[str]) -> int:
    """Remove each stack's objects, and return 1 if any removal fails.

    An empty stack only prints a notice. With --detach=false, waits for the stack's tasks to
    terminate.
    """
    status = 0
    for name in names:
        changes = StackContext(context, flags, name).make_changes()
        is_atomic = changes.find_stack() is not None
        if is_atomic:
            changes.remove_history()  # it protects the stack's secrets, configs and networks
        objects = {kind: list_stack_objects(context.client, kind, name) for kind in REMOVAL_ORDER}
        if not any(objects.values()):
            context.err(f"Nothing found in stack: {name}\n")
            continue
        for kind in REMOVAL_ORDER:
            for item in objects[kind]:
                if not _remove_object(context, kind, item):
                    status = 1
        if is_atomic:
            _warn_of_generated_volumes(context, name, objects["services"])
        if not flags.get_bool("detach"):
            _wait_for_tasks(context, name)
            if is_atomic and not status:
                _wait_for_local_objects(context, name, objects["networks"])
    return status


def _warn_of_generated_volumes(context: Context, name: str, services: list[dict[str, Any]]) -> None:
    """Say how to keep the data of anonymous volumes, which `compose up` would create again."""
    for service in services:
        for path, volume in map_generated_volumes(name, service["Spec"]).items():
            context.err(
                f"Warning: the data of {service['Spec']['Name']} at {path} remains in the volume "
                f"{volume}. Before `compose up`, mount a volume with `name: {volume}` at that "
                "path, or the service starts without that data\n"
            )


def _remove_object(context: Context, kind: str, item: dict[str, Any]) -> bool:
    """Announce and remove one object, print any error, and return whether it was removed.

    A network is retried for about five seconds, because containers may still be disconnecting.
    """
    is_network = kind == "networks"
    identifier = item["Id"] if is_network else item["ID"]
    name = item["Name"] if is_network else item["Spec"]["Name"]
    context.println(f"Removing {kind[:-1]} {name}")
    for attempt in range(MAX_NETWORK_ATTEMPTS if is_network else 1):
        try:
            context.client.delete(f"/{kind}/{quote(identifier)}")
        except SampanError as error:
            failure = error
            if is_network and attempt < MAX_NETWORK_ATTEMPTS - 1:
                time.sleep(POLL_INTERVAL_S)
        else:
            return True
    context.err(f"Failed to remove {kind[:-1]} {identifier}: {failure.message}\n")
    return False


def _wait_for_tasks(context: Context, name: str) -> None:
    """Poll until all tasks of the named stack have terminated; there is no timeout."""
    query = encode_filters({"label": [f"{NAMESPACE_LABEL}={name}"]})
    while any(
        task["Status"].get("State") not in TERMINAL_STATES
        for task in context.client.get("/tasks", query)
    ):
        time.sleep(POLL_INTERVAL_S)


def _wait_for_local_objects(context: Context, name: str, networks: list[dict[str, Any]]) -> None:
    """Poll until this node has no container or network of the stack, so `compose up` can follow."""
    query = [("all", "1"), *encode_filters({"label": [f"{NAMESPACE_LABEL}={name}", ATOMIC_TASK]})]
    while context.client.get("/containers/json", query):
        time.sleep(POLL_INTERVAL_S)
    while any(context.client.find(f"/networks/{network['Id']}") for network in networks):
        time.sleep(POLL_INTERVAL_S)


RM = Command(
    run_stack_rm,
    "[OPTIONS] STACK [STACK...]",
    flags=(
        Flag("-d, --detach", "Do not wait for stack removal", default=True, shown_default="true"),
    ),
)
