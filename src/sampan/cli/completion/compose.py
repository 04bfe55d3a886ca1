"""Shell completion for `compose`: options, subcommands and the project's services.

The project is loaded, with all profiles, from the files named on the command line or from the
default files. If loading fails, no services are offered.
"""

from sampan.cli.commands.compose.main import ALIASES, GLOBAL_FLAGS, SUBCOMMANDS, load_subcommand
from sampan.cli.completion.kinds import get_value_kind
from sampan.cli.completion.words import (
    Completion,
    WordScanner,
    complete_command,
    complete_kind,
    list_flags,
)
from sampan.cli.context import Context
from sampan.cli.type_hints import Sequence
from sampan.errors import SampanError
from sampan.lib.text.flags import parse

# Subcommand -> argument kinds. The default is any number of services. `=` and `:` mean a service
# name followed by that character.
ARGUMENT_KINDS = {
    "attach": ("service", ""),
    "commit": ("service", ""),
    "cp": (":", ":", ""),
    "exec": ("service", "files"),
    "export": ("service", ""),
    "ls": ("",),
    "port": ("service", ""),
    "run": ("service", "files"),
    "scale": ("=",),
    "version": ("",),
}


def complete_compose(context: Context, words: Sequence[str], current: str) -> Completion:
    """Return the candidates for the word `current`, which follows `compose` and `words`.

    They are a flag's values, flags, subcommands, or the arguments in `ARGUMENT_KINDS`, by default
    the project's services. An unknown subcommand has none.
    """
    scan = WordScanner(GLOBAL_FLAGS, interspersed=False)
    for word in words:
        scan.feed(word)
    if scan.pending_flag is not None:
        return complete_kind(context, get_value_kind("compose", scan.pending_flag.name))
    if not scan.arguments:
        if current.startswith("-"):
            return list_flags(GLOBAL_FLAGS)
        return Completion((name, summary) for name, (_, summary) in SUBCOMMANDS.items())
    name = ALIASES.get(scan.arguments[0], scan.arguments[0])
    if name not in SUBCOMMANDS:
        return Completion()
    completion = complete_command(
        context, f"compose {name}", load_subcommand(name), scan.arguments[1:], current
    )
    if isinstance(completion, Completion):
        return completion
    kinds = ARGUMENT_KINDS.get(name, ("service",))
    kind = kinds[min(completion, len(kinds) - 1)]
    if kind in {"", "files"}:
        return complete_kind(context, kind)
    suffix = kind if kind in ":=" else ""
    options = words[: len(words) - len(scan.arguments)]
    directive = {":": "files", "=": "nospace"}.get(suffix, "none")
    return Completion(
        ((service + suffix, "") for service in _list_services(context, options)), directive
    )


def _list_services(context: Context, options: Sequence[str]) -> list[str]:
    """Return the services of the project that the options select; empty on an error."""
    from sampan.cli.commands.compose.context import ComposeContext
    from sampan.compose.load.load import load_project

    try:
        global_flags, _ = parse(GLOBAL_FLAGS, options, interspersed=False)
        return list(
            load_project(
                ComposeContext(context, global_flags).make_load_options()
            ).get_all_services()
        )
    except SampanError:
        return []
