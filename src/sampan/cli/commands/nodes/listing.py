"""`node ls`."""

from sampan.cli.command import Command
from sampan.cli.context import Context
from sampan.cli.human import make_natural_key
from sampan.cli.output import Listing
from sampan.cli.type_hints import Any
from sampan.client.api import encode_filters
from sampan.lib.text.flags import Flag, Flags

TYPE_NAME = "*node.nodeContext"
DEFAULT_COLUMNS = ("Marked", "Hostname", "Status", "Availability", "ManagerStatus", "EngineVersion")


def format_manager_status(node: dict[str, Any]) -> str:
    """Return "Leader", a manager's capitalized reachability, or "" for a worker."""
    manager = node.get("ManagerStatus")
    if not manager:
        return ""
    return "Leader" if manager.get("Leader") else str(manager.get("Reachability", "")).capitalize()


def _format_tls_status(node: dict[str, Any], trust_root: str) -> str:
    """Return "Ready" if the node trusts `trust_root`, "Needs Rotation" or "Unknown"."""
    if not trust_root:
        return "Unknown"
    return (
        "Ready"
        if node["Description"]["TLSInfo"].get("TrustRoot") == trust_root
        else "Needs Rotation"
    )


def make_listing(self_id: str, trust_root: str, *, mark_self: bool) -> Listing:
    """Return the listing of nodes; `mark_self` adds a star after this node's ID."""
    columns: dict[str, Any] = {
        "ID": ("ID", lambda node: node["ID"]),
        "Self": ("", lambda node: node["ID"] == self_id),
        "Marked": ("ID", lambda node: node["ID"] + (" *" if node["ID"] == self_id else "  ")),
        "Hostname": ("HOSTNAME", lambda node: node["Description"].get("Hostname", "")),
        "Status": ("STATUS", lambda node: node["Status"].get("State", "").capitalize()),
        "Availability": (
            "AVAILABILITY",
            lambda node: node["Spec"].get("Availability", "").capitalize(),
        ),
        "ManagerStatus": ("MANAGER STATUS", format_manager_status),
        "EngineVersion": (
            "ENGINE VERSION",
            lambda node: node["Description"]["Engine"].get("EngineVersion", ""),
        ),
        "TLSStatus": ("TLS STATUS", lambda node: _format_tls_status(node, trust_root)),
    }
    if not mark_self:
        del columns["Marked"]
    return Listing(TYPE_NAME, columns, DEFAULT_COLUMNS)


def run_node_ls(context: Context, flags: Flags, _args: list[str]) -> None:
    """List nodes by hostname; the default table marks this node with a star.

    --quiet prints the IDs in the engine's order. The default format is the client config's
    `nodesFormat`.
    """
    query = encode_filters(flags.get_filters())
    nodes = context.client.get("/nodes", query)
    if flags.get_bool("quiet"):
        context.out("".join(node["ID"] + "\n" for node in nodes))
        return
    nodes.sort(key=lambda node: make_natural_key(node["Description"].get("Hostname", "")))
    swarm = context.client.get("/info").get("Swarm") or {} if nodes else {}
    cluster = swarm.get("Cluster") or {}
    trust_root = (cluster.get("TLSInfo") or {}).get("TrustRoot", "")
    format_text = flags.get_text("format") or context.config.get_string("nodesFormat")
    table = make_listing(
        swarm.get("NodeID", ""), trust_root, mark_self=format_text in {"", "table"}
    )
    context.out(table.render(nodes, format_text))


LS = Command(
    run_node_ls,
    "[OPTIONS]",
    flags=(
        Flag("-f, --filter filter", "Filter output based on conditions provided"),
        Flag("--format string", "Format output: table, json, or a Go template"),
        Flag("-q, --quiet", "Only display IDs"),
    ),
)
