"""`stack deploy`: makes or brings up to date what a stack's files ask for.

Networks first, then secrets and configs, then services: what refers comes after what it refers to.
Existing networks, secrets and configs are kept (the latter two can't change but for labels).
"""

from __future__ import annotations

from sampan.cli.command import Command, Exit
from sampan.cli.commands.services.verbs import path, post
from sampan.cli.commands.stacks.dry_run import show_plan
from sampan.cli.commands.stacks.files import FILES, load_stack
from sampan.cli.commands.stacks.objects import (
    files_of,
    missing_networks,
    unwanted_services,
    wanted_services,
)
from sampan.cli.flags import Flag
from sampan.client.exchange import quote
from sampan.compose.stack.container import stack_labels

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from sampan.cli.context import Context
    from sampan.cli.flags import Flags
    from sampan.compose.model.model import Network, Project

    Document = dict[str, Any]

POLICIES = ("always", "changed", "never")


def _check_name(name: str) -> None:
    if not name or name.strip("'\" ") != name:
        raise Exit(1, f"invalid stack name: {name!r}")


def run(context: Context, flags: Flags, words: list[str]) -> int:
    name = words[0]
    _check_name(name)
    policy = flags.text("resolve-image")
    if policy not in POLICIES:
        raise Exit(1, f"Invalid option {policy} for flag --resolve-image")
    project = load_stack(context, flags, name)
    if not (context.client.get("/info").get("Swarm") or {}).get("ControlAvailable"):
        raise Exit(
            1,
            'this node is not a swarm manager. Use "docker swarm init" or "docker swarm join" '
            "to connect this node to swarm and try again",
        )
    if flags.on("dry-run"):
        return show_plan(context, flags, project)
    if flags.on("prune"):
        _prune(context, project)
    _make_networks(context, project)
    for kind in ("secret", "config"):
        _make_files(context, project, kind)
    changed = _make_services(context, flags, project, policy)
    if not flags.on("detach"):
        from sampan.cli.commands.services.convergence import wait_until_converged

        for identifier in changed:
            wait_until_converged(context, identifier, quiet=flags.on("quiet"))
    return 0


def _prune(context: Context, project: Project) -> None:
    for service in unwanted_services(context, project):
        context.say(f"Removing service {service['Spec']['Name']}")
        context.client.delete(path(service["ID"]))


def _make_networks(context: Context, project: Project) -> None:
    for name, network in missing_networks(context, project).items():
        context.say(f"Creating network {name}")
        context.client.post("/networks/create", body=_network_body(project, network, name))


def _network_body(project: Project, network: Network, name: str) -> Document:
    body: Document = {
        "Name": name,
        "Driver": network.driver or "overlay",
        "Labels": stack_labels(project, network.labels),
        "Options": dict(network.driver_opts) or None,
        "Internal": network.internal,
        "Attachable": network.attachable,
    }
    if network.enable_ipv6 is not None:
        body["EnableIPv6"] = network.enable_ipv6
    if network.ipam.driver or network.ipam.config:
        body["IPAM"] = {
            "Driver": network.ipam.driver,
            "Config": [
                {"Subnet": pool.subnet, "Gateway": pool.gateway, "IPRange": pool.ip_range}
                for pool in network.ipam.config
            ],
        }
    return body


def _make_files(context: Context, project: Project, kind: str) -> None:
    for body, found in files_of(context, project, kind):
        if found is None:
            context.say(f"Creating {kind} {body['Name']}")
            context.client.post(f"/{kind}s/create", body=body)
            continue
        version = str(found["Version"]["Index"])
        context.client.post(f"/{kind}s/{found['ID']}/update", [("version", version)], body)


def _make_services(context: Context, flags: Flags, project: Project, policy: str) -> list[str]:
    """Ids of what was made or changed."""
    from sampan.cli.serviceflags.references import auth_headers

    identifiers: dict[tuple[str, str], str] = {}

    def identify(kind: str, name: str) -> str:
        key = (kind, name)
        if key not in identifiers:
            identifiers[key] = str(context.client.get(f"/{kind}s/{quote(name)}")["ID"])
        return identifiers[key]

    changed = []
    for spec, held, note in wanted_services(context, project, policy, identify):
        headers = auth_headers(context, spec, send=flags.on("with-registry-auth"))
        if held is None:
            context.say(f"Creating service {spec['Name']}")
            context.err(note)
            changed.append(post(context, "/services/create", spec, headers=headers)["ID"])
        else:
            context.say(f"Updating service {spec['Name']} (id: {held['ID']})")
            context.err(note)
            query = [("version", str(held["Version"]["Index"]))]
            if not headers:
                query.append(("registryAuthFrom", "spec"))
            post(context, path(held["ID"], "/update"), spec, query=query, headers=headers)
            changed.append(held["ID"])
    return changed


DEPLOY = Command(
    run,
    "[OPTIONS] STACK",
    flags=(
        FILES,
        Flag(
            "detach",
            "d",
            "bool",
            "Exit immediately instead of waiting for the services to converge",
            default=True,
            shown="true",
        ),
        Flag(
            "dry-run",
            "",
            "bool",
            "Show what would change, and why: exit status 0 for nothing, else 2",
        ),
        Flag("prune", "", "bool", "Prune services that are no longer referenced"),
        Flag("quiet", "q", "bool", "Suppress progress output"),
        Flag(
            "resolve-image",
            "",
            "string",
            'Query the registry to resolve image digest ("always", "changed", "never")',
            default="always",
        ),
        Flag("with-registry-auth", "", "bool", "Send registry authentication details to agents"),
    ),
    least=1,
    most=1,
)
