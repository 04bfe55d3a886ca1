"""The Compose files of a stack, and `stack config`, which prints them merged and interpolated."""

import sys

from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.compose.load.environment import list_interpreted_variables
from sampan.compose.load.load import LoadOptions, load_project, load_tree
from sampan.compose.load.text import decode_yaml_text
from sampan.compose.model.encode import to_yaml
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.stack.config import render_stack
from sampan.compose.stack.spec import find_unsupported_key
from sampan.lib.records import replace
from sampan.lib.text.flags import Flag, Flags

COMPOSE_FILE_FLAG = Flag(
    "-c, --compose-file strings", 'Path to a Compose file, or "-" to read from stdin'
)
PLACEHOLDER_NAME = "stack"  # placeholder: a stack file does not define a project name


def make_load_options(context: Context, flags: Flags, name: str) -> LoadOptions:
    """Build the load options for --compose-file, reading stdin for "-".

    Raises Exit if no file is given.
    """
    files = flags.get_list("compose-file")
    if not files:
        raise Exit(1, "Please specify a Compose file (with --compose-file)")
    return LoadOptions(
        files=files,
        project_name=name,
        environment=context.environment,
        stdin=decode_yaml_text(sys.stdin.buffer.read(), "-") if "-" in files else None,
        all_resources=True,
        is_stack=True,
    )


def load_stack(context: Context, flags: Flags, name: str, *, normalise: bool = True) -> Project:
    """Load a stack's files, and print their warnings.

    With several files, the last entry for a published port replaces earlier ones. Raises Exit if no
    file is given, and ComposeError for keys that a swarm doesn't support.
    """
    options = make_load_options(context, flags, name)
    loaded = load_tree(replace(options, normalise=False))
    if (unsupported := find_unsupported_key(loaded.tree)) is not None:
        error = loaded.diagnostics.locate_error(unsupported)
        error.hint = "to deploy a file that was written for Compose, use `stack deploy --atomic`"
        raise error
    project = load_project(replace(options, normalise=normalise))
    for warning in project.warnings:
        if "`version` is obsolete" not in warning:  # it is not obsolete for stacks
            context.err(f"{warning}\n")
    _warn_of_env_files(context, replace(options, normalise=normalise))
    if len(options.files) > 1:
        services = {key: _override_ports(service) for key, service in project.services.items()}
        project = replace(project, services=services)
    return project


def _warn_of_env_files(context: Context, options: LoadOptions) -> None:
    """Warn about variables whose values differ from `docker stack`, which reads env files raw."""
    project = load_project(replace(options, resolve_environment=False))
    for service in project.services.values():
        if names := list_interpreted_variables(service, project.environment):
            context.err(
                f'Warning: service "{service.name}": '
                f"env_file gives {', '.join(names)} different values"
                " than with `docker stack`, which keeps quotes, $ and #. For Docker's values, write"
                " `env_file: [{path: FILE, format: raw}]`; for the current ones, `format: .env`\n"
            )


def _override_ports(service: ComposeService) -> ComposeService:
    """Keep the last entry for each published port and protocol, as `docker stack` merges files.

    Entries without a fixed published port are all kept.
    """
    last = {(port.published, port.protocol or "tcp"): port for port in service.ports}
    ports = tuple(
        port
        for port in service.ports
        if port.published in {"", "0"} or port is last[port.published, port.protocol or "tcp"]
    )
    return replace(service, ports=ports)


def run_stack_config(context: Context, flags: Flags, _args: list[str]) -> None:
    """Print the merged files in the stack format; --skip-interpolation prints the merged tree."""
    if flags.get_bool("skip-interpolation"):
        options = replace(
            make_load_options(context, flags, PLACEHOLDER_NAME), interpolate=False, normalise=False
        )
        context.out(to_yaml(load_tree(options).tree))
        return
    project = load_stack(context, flags, PLACEHOLDER_NAME, normalise=False)
    context.out(to_yaml(render_stack(project, project.version)))


CONFIG = Command(
    run_stack_config,
    "[OPTIONS]",
    flags=(
        COMPOSE_FILE_FLAG,
        Flag("--skip-interpolation", "Skip interpolation and output only merged config"),
    ),
)
