"""Shell completion for `compose`: options, subcommands and the project's services.

The project is loaded, with all profiles, from the files named on the command line or from the
default files. If loading fails, no services are offered.
"""

from sampan.cli.commands.compose.main import ALIASES, GLOBAL_FLAGS, VERBS, load
from sampan.cli.completion.kinds import get_value_kind
from sampan.cli.completion.words import (
    Completion,
    WordScan,
    complete_command,
    complete_kind,
    list_flags,
)
from sampan.cli.context import Context
from sampan.cli.hints import Sequence
from sampan.errors import SampanError
from sampan.lib.text.flags import parse

# Subcommand -> argument kinds. The default is any number of services. `=` and `:` mean a service
# name followed by that character.
ARGUMENTS = {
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
    """Return the candidates for the word `current`, which follows `compose` and `words`."""
    scan = WordScan(GLOBAL_FLAGS, interspersed=False)
    for word in words:
        scan.take(word)
    if scan.waiting is not None:
        return complete_kind(context, get_value_kind("compose", scan.waiting.name))
    if not scan.arguments:
        if current.startswith("-"):
            return list_flags(GLOBAL_FLAGS)
        return Completion((name, summary) for name, (_, summary) in VERBS.items())
    name = ALIASES.get(scan.arguments[0], scan.arguments[0])
    if name not in VERBS:
        return Completion()
    completion = complete_command(
        context, f"compose {name}", load(name), scan.arguments[1:], current
    )
    if isinstance(completion, Completion):
        return completion
    kinds = ARGUMENTS.get(name, ("service",))
    kind = kinds[min(completion, len(kinds) - 1)]
    if kind in {"", "files"}:
        return complete_kind(context, kind)
    behind = kind if kind in ":=" else ""
    options = words[: len(words) - len(scan.arguments)]
    also = {":": "files", "=": "nospace"}.get(behind, "none")
    return Completion(
        ((service + behind, "") for service in _list_services(context, options)), also
    )


def _list_services(context: Context, options: Sequence[str]) -> list[str]:
    """Return the services of the project that the options select; empty on an error."""
    from sampan.cli.commands.compose.context import ComposeContext
    from sampan.compose.load.load import load_project

    try:
        given, _ = parse(GLOBAL_FLAGS, options, interspersed=False)
        return list(load_project(ComposeContext(context, given).load_options()).all_services())
    except SampanError:
        return []
