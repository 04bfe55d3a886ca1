"""Flags shared by `buildx` subcommands. They may come first: `buildx --builder x build .`"""

from sampan.cli.context import Context
from sampan.cli.type_hints import Sequence
from sampan.lib.text.flags import Flag, Flags, parse

DEBUG_FLAG = Flag("-D, --debug", "No effect: messages are always shown in full", hidden=True)
BUILDER_FLAG = Flag("--builder string", "Builder name (all names use the engine's builder)")
TIMEOUT_FLAG = Flag("--timeout duration", "No effect: the builder is in the engine", hidden=True)
COMMON_FLAGS = (BUILDER_FLAG, DEBUG_FLAG)


def check_builder(context: Context, flags: Flags) -> None:
    """Raise NotFound if the selected builder is unknown, because it may refer to another host.

    The name comes from --builder, else BUILDX_BUILDER. Without either, nothing is checked.
    """
    if name := flags.get_text("builder") or context.environment.get("BUILDX_BUILDER", ""):
        from sampan.cli.commands.buildx.instances import Builders

        Builders(context).check_exists(name)


def split_leading_flags(args: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return the subcommand with its arguments, and the flags before it. Raises FlagError."""
    _, rest = parse(COMMON_FLAGS, args, interspersed=False)
    return rest, list(args[: len(args) - len(rest)])
