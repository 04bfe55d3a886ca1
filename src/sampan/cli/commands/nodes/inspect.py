"""`node inspect`."""

from sampan.cli.command import Command
from sampan.cli.commands.inspect import PRETTY_FLAGS, print_objects_or_pretty
from sampan.cli.commands.nodes.subcommands import node_path, resolve_self
from sampan.cli.context import Context
from sampan.cli.human import format_label_lines, format_utc
from sampan.cli.type_hints import Any
from sampan.lib.text.flags import Flags
from sampan.lib.units import format_binary_size


def run_node_inspect(context: Context, flags: Flags, names: list[str]) -> int:
    """Print nodes as JSON or with --pretty as text; `self` is this node. Returns the status."""
    client = context.client

    def get(name: str) -> Any:
        return client.get(node_path(resolve_self(client, name)))

    return print_objects_or_pretty(context, flags, get, names, format_node)


def format_node(node: dict[str, Any]) -> str:
    """Format a node as `node inspect --pretty` prints it, omitting unset optional sections."""
    spec = node["Spec"]
    status = node["Status"]
    description = node["Description"]
    text = f"ID:\t\t\t{node['ID']}\n"
    if spec.get("Name"):
        text += f"Name:\t\t\t{spec['Name']}\n"
    text += format_label_lines("Labels", spec.get("Labels"))
    text += (
        f"Hostname:              \t{description.get('Hostname', '')}\n"
        f"Joined at:             \t{format_utc(node['CreatedAt'])}\n"
        "Status:\n"
        f" State:\t\t\t{status.get('State', '').capitalize()}\n"
    )
    if status.get("Message"):
        text += f" Message:\t\t{status['Message']}\n"
    text += f" Availability:         \t{spec.get('Availability', '').capitalize()}\n"
    if status.get("Addr"):
        text += f" Address:\t\t{status['Addr']}\n"
    if manager := node.get("ManagerStatus"):
        text += (
            "Manager Status:\n"
            f" Address:\t\t{manager.get('Addr', '')}\n"
            f" Raft Status:\t\t{str(manager.get('Reachability', '')).capitalize()}\n"
            f" Leader:\t\t{'Yes' if manager.get('Leader') else 'No'}\n"
        )
    return text + _format_description(description)


def _format_description(description: dict[str, Any]) -> str:
    """Format a node's platform, resources, plugins, engine and TLS details as text."""
    platform = description.get("Platform") or {}
    resources = description.get("Resources") or {}
    engine = description.get("Engine") or {}
    text = (
        "Platform:\n"
        f" Operating System:\t{platform.get('OS', '')}\n"
        f" Architecture:\t\t{platform.get('Architecture', '')}\n"
        "Resources:\n"
        f" CPUs:\t\t\t{resources.get('NanoCPUs', 0) // 10**9}\n"
        f" Memory:\t\t{format_binary_size(resources.get('MemoryBytes', 0))}\n"
    )
    plugins_by_type: dict[str, list[str]] = {}
    for plugin in engine.get("Plugins") or ():
        plugins_by_type.setdefault(plugin.get("Type", ""), []).append(plugin.get("Name", ""))
    if plugins_by_type:
        text += "Plugins:\n"
        text += "".join(
            f" {kind}:\t\t{', '.join(names)}\n" for kind, names in plugins_by_type.items()
        )
    text += f"Engine Version:\t\t{engine.get('EngineVersion', '')}\n"
    text += format_label_lines("Engine Labels", engine.get("Labels"))
    tls = description.get("TLSInfo") or {}
    if tls:
        text += (
            f"TLS Info:\n TrustRoot:\n{tls.get('TrustRoot', '')}\n"
            f" Issuer Subject:\t{tls.get('CertIssuerSubject', '')}\n"
            f" Issuer Public Key:\t{tls.get('CertIssuerPublicKey', '')}\n"
        )
    return text


INSPECT = Command(run_node_inspect, "[OPTIONS] self|NODE [NODE...]", flags=PRETTY_FLAGS)
