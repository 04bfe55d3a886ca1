"""`stack deploy`: create or update the objects that a stack's Compose files define.

Networks come first, then secrets and configs, then the services that refer to them. Existing
networks are kept. atomic.py has the deploy with `--atomic`.
"""

from collections.abc import Iterable
from functools import partial

from sampan.cli.command import Command, Exit
from sampan.cli.commands.services.subcommands import (
    REFRESH_IMAGE,
    REUSE_REGISTRY_AUTH,
    post_spec,
    post_update,
    service_path,
)
from sampan.cli.commands.stacks.context import StackContext
from sampan.cli.commands.stacks.files import COMPOSE_FILE_FLAG, load_stack
from sampan.cli.context import Context
from sampan.cli.serviceflags.references import make_auth_headers, pin_image
from sampan.client.exchange import quote
from sampan.compose.model.model import Project
from sampan.compose.stack.checks import check_stack, list_port_warnings, list_update_warnings
from sampan.compose.stack.objects import (
    list_missing_networks,
    list_orphaned_services,
    make_network_body,
    pair_files,
    pair_services,
)
from sampan.compose.stack.plan import KEEP, PlanRow, plan_stack
from sampan.lib.text.flags import Flag, Flags

RESOLVE_IMAGE_POLICIES = ("always", "changed", "never")
CHANGES_STATUS = 2


def _check_stack_name(name: str) -> None:
    """Raise Exit if the name is empty, or starts or ends with a quote or a space."""
    if not name or name.strip("'\" ") != name:
        raise Exit(1, f"invalid stack name: {name!r}")


def run_stack_deploy(context: Context, flags: Flags, args: list[str]) -> int:
    """Deploy a stack. --prune first removes services that are no longer in its files.

    With --detach=false, waits for each service to converge. A dry run prints the plan and returns 2
    if anything would change. Raises Exit for an invalid name or --resolve-image value, or unless
    this node is a swarm manager.
    """
    name = args[0]
    _check_stack_name(name)
    policy = flags.get_text("resolve-image")
    if policy not in RESOLVE_IMAGE_POLICIES:
        raise Exit(1, f"Invalid option {policy} for flag --resolve-image")
    if not (context.client.get("/info").get("Swarm") or {}).get("ControlAvailable"):
        raise Exit(
            1,
            'this node is not a swarm manager. Use "docker swarm init" or "docker swarm join" '
            "to connect this node to swarm and try again",
        )
    stack = StackContext(context, flags, name)
    was_atomic = stack.make_changes().find_stack() is not None
    if was_atomic and not flags.is_set("atomic"):
        context.err(f"Stack {name} stays atomic; --atomic=false leaves that mode\n")
    elif not flags.get_bool("atomic"):
        return _deploy_plain(stack, was_atomic=was_atomic)
    from sampan.cli.commands.stacks.atomic import AtomicDeploy

    deploy = AtomicDeploy(stack)
    if flags.get_bool("dry-run"):
        return _print_plan(context, deploy.plan().list_rows())
    deploy.run()
    return 0


def _print_plan(context: Context, rows: Iterable[PlanRow]) -> int:
    """Print a dry run's rows, and return 2 if anything would change, or else 0."""
    rows = list(rows)
    for action, kind, subject, reason in rows:
        context.println(f"{action:<8} {kind:<9} {subject}: {reason}")
    return CHANGES_STATUS if any(row[0] != KEEP for row in rows) else 0


def _deploy_plain(stack: StackContext, *, was_atomic: bool) -> int:
    """Deploy as Docker does, and return the exit status. An atomic stack loses its history."""
    context = stack.cli
    flags = stack.flags
    policy = flags.get_text("resolve-image")
    prune = flags.get_bool("prune")
    project = load_stack(context, flags, stack.name)
    if was_atomic:
        from sampan.compose.stack.atomic.leaving import check_data_stays

        check_data_stays(context.client, project)
    check_stack(context.client, project, prune=prune)
    for warning in (*list_port_warnings(project), *list_update_warnings(project)):
        context.err(f"{warning}\n")
    if flags.get_bool("dry-run"):
        pin = partial(pin_image, context)
        rows = list(plan_stack(context.client, project, policy, pin, prune=prune))
        if was_atomic:
            rows.insert(0, ("remove", "history", stack.name, "the stack leaves atomic mode"))
        return _print_plan(context, rows)
    if was_atomic:
        with stack.open_display("Waiting") as display:
            stack.make_changes(display).await_idle()
        stack.make_changes().remove_history()
        context.println(f"Stack {stack.name} is no longer atomic; its history was removed")
    if prune:
        _prune_services(context, project)
    _create_networks(context, project)
    for kind in ("secret", "config"):
        _deploy_files(context, project, kind)
    service_ids = _deploy_services(context, flags, project, policy)
    if not flags.get_bool("detach"):
        from sampan.cli.commands.services.convergence import wait_until_converged

        for identifier in service_ids:
            wait_until_converged(context, identifier, quiet=flags.get_bool("quiet"), is_update=True)
    return 0


def _prune_services(context: Context, project: Project) -> None:
    """Remove the stack's services that its Compose files no longer define, printing each one."""
    for service in list_orphaned_services(context.client, project):
        context.println(f"Removing service {service['Spec']['Name']}")
        context.client.delete(service_path(service["ID"]))


def _create_networks(context: Context, project: Project) -> None:
    """Create the stack's used networks that don't exist yet, printing each one.

    Raises InvalidArgument if an external network is missing or not swarm-scoped.
    """
    for name, network in list_missing_networks(context.client, project).items():
        context.println(f"Creating network {name}")
        context.client.post("/networks/create", body=make_network_body(project, network, name))


def _deploy_files(context: Context, project: Project, kind: str) -> None:
    """Create or update the stack's secrets or configs; `kind` is "secret" or "config".

    Existing ones are always updated, and only creations are printed.
    """
    for body, existing in pair_files(context.client, project, kind):
        if existing is None:
            context.println(f"Creating {kind} {body['Name']}")
            context.client.post(f"/{kind}s/create", body=body)
            continue
        version = str(existing["Version"]["Index"])
        context.client.post(f"/{kind}s/{existing['ID']}/update", [("version", version)], body)


def _deploy_services(context: Context, flags: Flags, project: Project, policy: str) -> list[str]:
    """Create or update the stack's services, and return their ids.

    Prints each action and any image warning. Unchanged services are updated too.
    """
    identifiers: dict[tuple[str, str], str] = {}

    def get_file_id(kind: str, name: str) -> str:
        key = (kind, name)
        if key not in identifiers:
            identifiers[key] = str(context.client.get(f"/{kind}s/{quote(name)}")["ID"])
        return identifiers[key]

    service_ids = []
    for spec, existing, warning in pair_services(
        context.client, project, policy, get_file_id, partial(pin_image, context)
    ):
        headers = make_auth_headers(context, spec, send=flags.get_bool("with-registry-auth"))
        if existing is None:
            context.println(f"Creating service {spec['Name']}")
            context.err(warning)
            service_ids.append(post_spec(context, "/services/create", spec, headers)["ID"])
        else:
            context.println(f"Updating service {spec['Name']} (id: {existing['ID']})")
            context.err(warning)
            query = [REFRESH_IMAGE] if headers else [REFRESH_IMAGE, REUSE_REGISTRY_AUTH]
            post_update(context, existing | {"Spec": spec}, headers, *query)
            service_ids.append(existing["ID"])
    return service_ids


DEPLOY = Command(
    run_stack_deploy,
    "[OPTIONS] STACK",
    flags=(
        Flag(
            "--atomic",
            "Deploy as Compose does on one server: build, follow depends_on, pin volumes, "
            "wait, and roll back on failure",
        ),
        COMPOSE_FILE_FLAG,
        Flag(
            "-d, --detach",
            "Exit immediately instead of waiting for the services to converge",
            default=True,
            shown_default="true",
        ),
        Flag(
            "--dry-run",
            "Show what would change, and why: exit status 2 if anything would change, otherwise 0",
        ),
        Flag("--prune", "Prune services that are no longer referenced"),
        Flag("-q, --quiet", "Suppress progress output"),
        Flag(
            "--resolve-image string",
            'Query the registry to resolve image digest ("always", "changed", "never")',
            default="always",
        ),
        Flag("--with-registry-auth", "Send registry authentication details to agents"),
        Flag("-y, --yes", "With --atomic, don't ask before adopting a Compose project"),
    ),
)
