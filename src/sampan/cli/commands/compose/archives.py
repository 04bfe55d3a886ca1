"""`commit`, `export` and `cp`: an image, a tar archive or files from a service's container."""

import sys

from sampan.cli.archive import save_body
from sampan.cli.command import Exit
from sampan.cli.commands.compose.context import ComposeContext
from sampan.cli.commands.compose.main import INDEX_FLAG, ComposeSubcommand
from sampan.cli.commands.compose.selection import list_service_containers
from sampan.cli.commands.containers.cp import CP as CONTAINER_CP
from sampan.cli.commands.containers.cp_paths import split_spec
from sampan.compose.apply.progress import StepReporter
from sampan.compose.plan.observe import ObservedContainer
from sampan.lib.text.flags import Flag, Flags


def _get_container(context: ComposeContext, service: str, index: int) -> ObservedContainer:
    """Return the service's container `index` (0: the first), running or not. Raises Exit."""
    containers = list_service_containers(context, [service])
    for container in containers:
        if container.number == index or not index:
            return container
    number = f" #{index}" if index else ""
    raise Exit(1, f'service "{service}" has no container{number}')


def run_compose_commit(context: ComposeContext, flags: Flags, args: list[str]) -> None:
    """Commit a service's container as an image, and show its ID in the progress display.

    The default tag is `latest`. Raises Exit if there is no such container.
    """
    from sampan.cli.references import split_reference

    container = _get_container(context, args[0], flags.get_int("index"))
    query = [
        ("author", flags.get_text("author")),
        ("comment", flags.get_text("message")),
        ("container", container.id),
        *(("changes", change) for change in flags.get_list("change")),
    ]
    if not flags.get_bool("pause"):
        query.append(("pause", "0"))
    if len(args) > 1:
        name, tag = split_reference(args[1])
        query += [("repo", name), ("tag", tag or "latest")]
    with context.open_display("Committing") as display:
        reporter = StepReporter(display, container.name)
        reporter.working(f"Commit {container.name} Committing")
        image_id = context.cli.client.post("/commit", query)["Id"]
        reporter.done(f"Commit {container.name} Committed as {image_id}")


def run_compose_export(context: ComposeContext, flags: Flags, args: list[str]) -> None:
    """Write the file system of a service's container as a tar archive to --output or stdout.

    Raises Exit if there is no such container, or if the archive would go to a terminal.
    """

    container = _get_container(context, args[0], flags.get_int("index"))
    output = flags.get_text("output")
    if not output and sys.stdout.isatty():
        raise Exit(1, "output option is required when exporting to terminal")
    response = context.cli.client.call("GET", f"/containers/{container.id}/export")
    save_body(response, output)


COMMIT = ComposeSubcommand(
    run_compose_commit,
    "[OPTIONS] SERVICE [REPOSITORY[:TAG]]",
    flags=(
        Flag("-a, --author string", 'Author (e.g., "Ada <ada@example.com>")'),
        Flag("-c, --change list", "Apply Dockerfile instruction to the created image"),
        INDEX_FLAG,
        Flag("-m, --message string", "Commit message"),
        Flag("-p, --pause", "Pause container during commit", default=True),
    ),
    min_args=1,
    max_args=2,
)
EXPORT = ComposeSubcommand(
    run_compose_export,
    "[OPTIONS] SERVICE",
    flags=(INDEX_FLAG, Flag("-o, --output string", "Write to a file, instead of STDOUT")),
    min_args=1,
    max_args=1,
)


def _list_copy_containers(
    context: ComposeContext, service: str, flags: Flags, *, is_upload: bool
) -> list[ObservedContainer]:
    """Return the containers to copy to (all) or from (the first); --index selects one.

    Raises Exit if there is none.
    """
    containers = list_service_containers(context, [service], oneoff=flags.get_bool("all"))
    if index := flags.get_int("index"):
        containers = [container for container in containers if container.number == index]
    if not containers:
        raise Exit(1, f'no container found for service "{service}"')
    return containers if is_upload else containers[:1]


def run_compose_cp(context: ComposeContext, flags: Flags, args: list[str]) -> None:
    """Copy files to all containers of a service, or from the first; --index selects one.

    Shows progress unless an argument is "-". Raises Exit unless exactly one of the two arguments
    names a service, or if there is no container.
    """
    source, target = args
    from_service, from_path = split_spec(source)
    to_service, to_path = split_spec(target)
    if from_service and to_service:
        raise Exit(1, "copying between services is not supported")
    if not (from_service or to_service):
        raise Exit(1, "unknown copy direction")
    is_upload = bool(to_service)
    service = to_service or from_service
    with context.open_display("Copying") as display:
        for container in _list_copy_containers(context, service, flags, is_upload=is_upload):
            container_path = f"{container.name}:{to_path if is_upload else from_path}"
            cp_args = [source, container_path] if is_upload else [container_path, target]
            text = f"copy {cp_args[0]} to {cp_args[1]}"
            reporter = StepReporter(display, container.name)
            if "-" not in args:
                reporter.working(f"{text} Copying")
            CONTAINER_CP.run(context.cli, flags, cp_args)
            if "-" not in args:
                reporter.done(f"{text} Copied")


CP = ComposeSubcommand(
    run_compose_cp,
    "[OPTIONS] SERVICE:SRC_PATH DEST_PATH|-\n\tsampan compose cp [OPTIONS] SRC_PATH|- "
    "SERVICE:DEST_PATH",
    flags=(
        Flag("--all", "Include containers created by the run command"),
        Flag("-a, --archive", "Archive mode (copy all uid/gid information)"),
        Flag("-L, --follow-link", "Always follow symbol link in SRC_PATH"),
        INDEX_FLAG,
        Flag("--quiet", "Never report", default=True, hidden=True),
    ),
    min_args=2,
    max_args=2,
)
