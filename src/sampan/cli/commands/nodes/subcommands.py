"""`node promote`, `demote`, `update` and `rm`."""

from sampan.cli.batch import for_each
from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.runflags.checks import parse_label
from sampan.cli.type_hints import Document
from sampan.client.api import Client
from sampan.client.exchange import quote
from sampan.lib.text.flags import Flag, Flags


def node_path(name: str, suffix: str = "") -> str:
    """Return the API path of a node, followed by `suffix`, such as "/update"."""
    return f"/nodes/{quote(name)}{suffix}"


def resolve_self(client: Client, name: str) -> str:
    """Return this node's id for `self`, and any other name unchanged.

    Outside a swarm, `self` is returned too.
    """
    if name != "self":
        return name
    return str(client.get("/info")["Swarm"]["NodeID"]) or name


def _post_spec(client: Client, node: Document) -> None:
    """Update the node with its `Spec`, at the version that was read."""
    query = [("version", str(node["Version"]["Index"]))]
    client.post(node_path(node["ID"], "/update"), query, node["Spec"])


def _set_role(client: Client, name: str, role: str) -> bool:
    """Set the node's role, and return whether the role changed."""
    node = client.get(node_path(resolve_self(client, name)))
    if node["Spec"].get("Role") == role:
        return False
    node["Spec"]["Role"] = role
    _post_spec(client, node)
    return True


def run_node_promote(context: Context, _flags: Flags, names: list[str]) -> int:
    """Make each node a manager and print the outcome; return 1 if any update fails."""

    def promote(name: str) -> str:
        if _set_role(context.client, name, "manager"):
            return f"Node {name} promoted to a manager in the swarm."
        return f"Node {name} is already a manager."

    return for_each(context, names, promote)


def run_node_demote(context: Context, _flags: Flags, names: list[str]) -> int:
    """Make each node a worker and print the outcome; return 1 if any update fails."""

    def demote(name: str) -> str:
        if _set_role(context.client, name, "worker"):
            return f"Manager {name} demoted in the swarm."
        return f"Node {name} is already a worker."

    return for_each(context, names, demote)


def run_node_update(context: Context, flags: Flags, names: list[str]) -> None:
    """Change a node's role, availability and labels, and print its name.

    Labels are added before they are removed. Raises Exit if a label to remove does not exist.
    """
    node = context.client.get(node_path(resolve_self(context.client, names[0])))
    spec = node["Spec"]
    for name, key in (("role", "Role"), ("availability", "Availability")):
        if flags.is_set(name):
            spec[key] = flags.get_text(name)
    spec["Labels"] = (spec.get("Labels") or {}) | flags.get_map("label-add")
    for key in flags.get_list("label-rm"):
        if key not in spec["Labels"]:
            advice = ": specify the key without a value" if "=" in key else ""
            raise Exit(1, f"key {key} doesn't exist in node's labels{advice}")
        del spec["Labels"][key]
    _post_spec(context.client, node)
    context.println(names[0])


def run_node_rm(context: Context, flags: Flags, names: list[str]) -> int:
    """Remove nodes from the swarm and print each name or error; return 1 if any removal fails."""
    query = [("force", "1")] if flags.get_bool("force") else []
    return for_each(
        context, names, lambda name: context.client.delete(node_path(name), query) or name
    )


PROMOTE = Command(run_node_promote, "NODE [NODE...]")
DEMOTE = Command(run_node_demote, "NODE [NODE...]")
UPDATE = Command(
    run_node_update,
    "[OPTIONS] NODE",
    flags=(
        Flag("--availability string", 'Availability ("active", "pause", "drain")'),
        Flag("--label-add list", 'Add or update a node label ("key=value")', check=parse_label),
        Flag("--label-rm list", "Remove a node label"),
        Flag("--role string", 'Role of the node ("worker", "manager")'),
    ),
)
RM = Command(
    run_node_rm,
    "[OPTIONS] NODE [NODE...]",
    flags=(Flag("-f, --force", "Force remove a node from the swarm"),),
)
