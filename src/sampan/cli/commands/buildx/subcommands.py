"""`buildx create|rm|use|version`. See instances.py for how Sampan represents builders."""

import os

from sampan.cli.batch import for_each
from sampan.cli.command import Command, Exit
from sampan.cli.commands.buildx.common import COMMON_FLAGS, TIMEOUT_FLAG
from sampan.cli.commands.buildx.instances import Builders
from sampan.cli.context import Context
from sampan.lib.release import RELEASE
from sampan.lib.text.flags import Flag, Flags

BUILDX_VERSION = "v0.29.1"  # the release with these commands and flags; scripts compare it
DRIVERS = ("docker", "docker-container")
IGNORED_FLAGS = ("buildkitd-config", "buildkitd-flags", "driver-opt", "node", "platform")
MULTI_NODE_FLAGS = ("append", "leave")


def run_buildx_version(context: Context, _flags: Flags, _arguments: list[str]) -> None:
    """Print the buildx version that Sampan emulates, and Sampan's release."""
    context.println(f"github.com/docker/buildx {BUILDX_VERSION} sampan-{RELEASE}")


def run_buildx_create(context: Context, flags: Flags, arguments: list[str]) -> None:
    """Register another name for the engine's builder, and print the name.

    The default name is random. --use also selects it, and flags without effect print a warning.
    Raises Exit for an unsupported driver, node option or endpoint, or if the name exists.
    """
    driver = flags.get_text("driver") or "docker-container"
    if driver not in DRIVERS:
        raise Exit(1, f"ERROR: driver {driver} is not supported: builds run in the engine itself")
    for name in MULTI_NODE_FLAGS:
        if flags.get_bool(name):
            raise Exit(1, f"ERROR: --{name} is not supported: the engine is a builder's only node")
    address = context.get_endpoint().address
    if arguments and arguments[0] not in {address, context.context_name}:
        raise Exit(
            1,
            f"ERROR: {arguments[0]}: a builder always uses the current engine; "
            "select another with --context",
        )
    for name in IGNORED_FLAGS:
        if flags.is_set(name):
            context.err(f"WARNING: --{name} has no effect: builds run in the engine itself\n")
    builders = Builders(context)
    name = flags.get_text("name") or _generate_builder_name()
    if name in builders.list_all() and flags.get_text("name"):
        raise Exit(1, f'ERROR: existing instance for "{name}" but no append mode')
    builders.create(name, driver, address)
    if flags.get_bool("use"):
        builders.use(name, address)
    context.println(name)


def _generate_builder_name() -> str:
    return f"builder-{os.urandom(4).hex()}"


def run_buildx_use(context: Context, _flags: Flags, names: list[str]) -> None:
    """Save the named builder as the current one, printing nothing. Raises NotFound."""
    Builders(context).use(names[0], context.get_endpoint().address)


def run_buildx_rm(context: Context, flags: Flags, names: list[str]) -> int:
    """Remove the named builders, by default the selected one; return 1 if any removal fails.

    --all-inactive does nothing.
    """
    builders = Builders(context)
    if flags.get_bool("all-inactive"):
        return 0  # builders are never inactive
    return for_each(
        context,
        names or [flags.get_text("builder") or builders.current],
        lambda name: _remove_builder(builders, name, flags),
    )


def _remove_builder(builders: Builders, name: str, flags: Flags) -> str:
    """Remove a builder and return the line to print; `--force` allows a missing one."""
    if not (flags.get_bool("force") and name not in builders.list_all()):
        builders.remove(name)
    return f"{name} removed"


VERSION = Command(run_buildx_version, "", flags=COMMON_FLAGS)
CREATE = Command(
    run_buildx_create,
    "[OPTIONS] [CONTEXT|ENDPOINT]",
    flags=(
        *(*COMMON_FLAGS, TIMEOUT_FLAG),
        Flag("--append", "Append a node to a builder (not supported)", hidden=True),
        Flag("--bootstrap", "No effect: the builder runs with the engine"),
        Flag("--buildkitd-config string", "No effect", hidden=True),
        Flag("--buildkitd-flags string", "No effect", hidden=True),
        Flag("--driver string", "docker or docker-container: both are the engine's builder"),
        Flag("--driver-opt list", "No effect", hidden=True),
        Flag("--leave", "Remove a node from a builder (not supported)", hidden=True),
        Flag("--name string", "Builder instance name"),
        Flag("--node string", "No effect", hidden=True),
        Flag("--platform list", "No effect", hidden=True),
        Flag("--use", "Set the current builder instance"),
    ),
)
USE = Command(
    run_buildx_use,
    "[OPTIONS] NAME",
    flags=(
        *COMMON_FLAGS,
        Flag("--default", "No effect: there is one engine", hidden=True),
        Flag("--global", "No effect: there is one engine", hidden=True),
    ),
)
RM = Command(
    run_buildx_rm,
    "[OPTIONS] [NAME...]",
    flags=(
        *(*COMMON_FLAGS, TIMEOUT_FLAG),
        Flag("--all-inactive", "Remove all inactive builders"),
        Flag("-f, --force", "Do not error if the builder does not exist"),
        Flag("--keep-daemon", "No effect", hidden=True),
        Flag("--keep-state", "No effect", hidden=True),
    ),
)
