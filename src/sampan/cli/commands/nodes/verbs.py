"""`node promote`, `demote`, `update` and `rm`."""

from __future__ import annotations

from sampan.cli.command import Command
from sampan.cli.context import Context
from sampan.cli.each import for_each
from sampan.cli.flags import Flag, Flags
from sampan.cli.hints import Any, Callable
from sampan.cli.runflags.checks import parse_label
from sampan.client.api import Client
from sampan.client.exchange import quote


def node_path(name: str, act: str = "") -> str:
    """Return the API path of a node, followed by `act`, such as "/update"."""
    return f"/nodes/{quote(name)}{act}"


def resolve_self(client: Client, name: str) -> str:
    """Return this node's id for `self`, and any other name unchanged."""
    if name != "self":
        return name
    return str(client.get("/info")["Swarm"]["NodeID"]) or name


def _change(client: Client, name: str, change: Callable[[dict[str, Any]], bool]) -> bool:
    """Let `change` edit the node's spec; if it returns true, post the spec. Return whether it
    did.
    """
    node = client.get(node_path(resolve_self(client, name)))
    spec = node["Spec"]
    if not change(spec):
        return False
    version = str(node["Version"]["Index"])
    client.post(node_path(node["ID"], "/update"), [("version", version)], spec)
    return True


def _make_role_setter(role: str) -> Callable[[dict[str, Any]], bool]:
    """Return a function that sets a node spec's role and tells whether it changed."""

    def change(spec: dict[str, Any]) -> bool:
        if spec.get("Role") == role:
            return False
        spec["Role"] = role
        return True

    return change


def run_node_promote(context: Context, _flags: Flags, names: list[str]) -> int:
    def act(name: str) -> str:
        if _change(context.client, name, _make_role_setter("manager")):
            return f"Node {name} promoted to a manager in the swarm."
        return f"Node {name} is already a manager."

    return for_each(context, names, act)


def run_node_demote(context: Context, _flags: Flags, names: list[str]) -> int:
    def act(name: str) -> str:
        if _change(context.client, name, _make_role_setter("worker")):
            return f"Manager {name} demoted in the swarm."
        return f"Node {name} is already a worker."

    return for_each(context, names, act)


def run_node_update(context: Context, flags: Flags, names: list[str]) -> None:
    def change(spec: dict[str, Any]) -> bool:
        for name, key in (("role", "Role"), ("availability", "Availability")):
            if flags.given(name):
                spec[key] = flags.text(name)
        labels = spec.get("Labels") or {}
        labels.update(flags.mapping("label-add"))
        for key in flags.items("label-rm"):
            labels.pop(key, None)
        spec["Labels"] = labels
        return True

    _change(context.client, names[0], change)
    context.say(names[0])


def run_node_rm(context: Context, flags: Flags, names: list[str]) -> int:
    query = [("force", "1")] if flags.on("force") else []
    return for_each(
        context, names, lambda name: context.client.delete(node_path(name), query) or name
    )


PROMOTE = Command(run_node_promote, "NODE [NODE...]")
DEMOTE = Command(run_node_demote, "NODE [NODE...]")
UPDATE = Command(
    run_node_update,
    "[OPTIONS] NODE",
    flags=(
        Flag("availability", "", "string", 'Availability ("active", "pause", "drain")'),
        Flag(
            "label-add", "", "list", 'Add or update a node label ("key=value")', check=parse_label
        ),
        Flag("label-rm", "", "list", "Remove a node label if exists"),
        Flag("role", "", "string", 'Role of the node ("worker", "manager")'),
    ),
)
RM = Command(
    run_node_rm,
    "[OPTIONS] NODE [NODE...]",
    flags=(Flag("force", "f", "bool", "Force remove a node from the swarm"),),
)
