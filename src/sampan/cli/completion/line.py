"""Complete the last word of a command line, using the subcommands' flag tables.

`sampan __complete WORDS..` prints the candidates for the shells:

    <word>[TAB<description>]      one line for each candidate
    :none | :nospace | :files | :directories

The last line is a directive to the shell: offer nothing else, also omit the trailing space, offer
file names, or offer directory names.
"""

from sampan.cli.command_table import (
    ALIASES,
    GROUPS,
    MAX_COMMAND_WORDS,
    find_row,
    list_summaries,
    read_row,
)
from sampan.cli.completion.words import (
    Completion,
    WordScanner,
    complete_command,
    complete_kind,
    complete_value,
    list_flags,
)
from sampan.cli.context import Context
from sampan.cli.main import load_command
from sampan.cli.type_hints import Sequence
from sampan.lib.text.flags import Flag, FlagError, parse


def _complete_subcommands(group: str = "") -> Completion:
    """Return the subcommands of `group`, or the top-level commands, as completions.

    Groups are included; aliases and names that start with `_` are not.
    """
    summaries = list_summaries() | GROUPS
    subcommands = [
        (*words.rpartition(" "), text) for words, text in summaries.items() if words[0] != "_"
    ]
    return Completion([(word, text) for parent, _, word, text in subcommands if parent == group])


def complete(context: Context, flags: Sequence[Flag], words: Sequence[str]) -> Completion:
    """Return the candidates for the last of `words`; `flags` are the global flags.

    They are a global flag's values, flags, subcommands, or whatever the longest matching command
    accepts. An unknown command has none.
    """
    *finished, current = words
    scan = WordScanner(flags, interspersed=False)
    for word in finished:
        scan.feed(word)
    if scan.pending_flag is not None:
        return complete_value(context, scan.pending_flag)
    positionals = scan.arguments
    if not positionals:
        return list_flags(flags) if current.startswith("-") else _complete_subcommands()
    if " ".join(positionals) in GROUPS and not current.startswith("-"):
        return _complete_subcommands(" ".join(positionals))
    for count in range(MAX_COMMAND_WORDS, 0, -1):
        spelling = " ".join(positionals[:count])
        command_name = (
            find_row(ALIASES.get(spelling, spelling)) if len(positionals) >= count else ""
        )
        if command_name:
            return _complete_in_subcommand(context, command_name, positionals[count:], current)
    return Completion()


def _complete_in_subcommand(
    context: Context, command_name: str, words: Sequence[str], current: str
) -> Completion:
    """Complete the word `current` as a flag, value or argument of a subcommand."""
    if command_name == "compose":
        from sampan.cli.completion.compose import complete_compose

        return complete_compose(context, words, current)
    if command_name.startswith("hub") and current.startswith("-"):
        return Completion(list_hub_flags([*command_name.split()[1:], *words]))
    completion = complete_command(context, command_name, load_command(command_name), words, current)
    if isinstance(completion, Completion):
        return completion
    kinds = read_row(command_name)[1].split()
    kind = kinds[min(completion, len(kinds) - 1)]
    return complete_kind(context, kind.removeprefix("-"))


def extract_global_flags(flags: Sequence[Flag], words: Sequence[str]) -> list[str]:
    """Return the leading global flags with their values, or [] if they can't be parsed."""
    try:
        _, rest = parse(flags, words, interspersed=False)
    except FlagError:
        return []
    return list(words[: len(words) - len(rest)])


def list_hub_flags(words: Sequence[str]) -> list[tuple[str, str]]:
    """Return flags and help texts of `hub` or of its command in `words`; [] without a hub."""
    try:
        module = __import__("sampan.hub.commands.completion", fromlist=["list_flags"])
    except ModuleNotFoundError:  # the extra `hub` isn't installed
        return []
    hub_flags: list[tuple[str, str]] = module.list_flags(list(words))
    return hub_flags
