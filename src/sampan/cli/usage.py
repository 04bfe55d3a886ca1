"""Help pages generated from the command tables, and the error for an unknown command.

For a Docker command that Sampan does not support, the error says so instead of suggesting a typo.
"""

import sys

from sampan.cli.command import PROGRAM, Command
from sampan.cli.command_table import (
    ALIASES,
    EXTRA_NAMES,
    GROUPS,
    find_row,
    list_summaries,
    map_names_to_rows,
    read_row,
)
from sampan.cli.commands.help.sections import list_help_sections
from sampan.cli.type_hints import Iterable, Sequence
from sampan.lib.text.flags import Flag
from sampan.lib.text.optionlines import format_option, lay_out_options

COMMON_COMMANDS = (
    "compose status why ps logs exec run build pull push images "
    "domains updates backup restore undo alerts dashboard"
)
UNSUPPORTED_COMMANDS = {
    "backup restore": "restore is a top-level command: see 'sampan restore --help'",
    "buildx dap": "debugging builds is not supported",
    "buildx debug": "debugging builds is not supported",
    "buildx dial-stdio": "the builder is in the engine: see 'sampan system dial-stdio'",
    "buildx history import": "Docker Desktop shows builds: see 'sampan buildx history inspect'",
    "buildx history open": "Docker Desktop shows builds: see 'sampan buildx history inspect'",
    "buildx history trace": "builds have no traces: see 'sampan buildx history logs'",
    "buildx install": "not needed: 'sampan build' uses BuildKit already",
    "buildx policy": "build policies are not supported",
    "buildx stop": "the builder runs with the engine",
    "buildx uninstall": "'sampan build' always uses BuildKit's protocol",
    "checkpoint": "checkpoints of running containers are not supported",
    "compose alpha": "experimental commands are not supported",
    "compose bridge": "not supported: see 'sampan convert'",
    "compose publish": "not supported: see 'sampan compose push'",
    "domains add": "give the container the label org.sampan.domain=NAME",
    "domains rm": "to remove a domain, remove the label org.sampan.domain from its containers",
    "plugin": "managed plugins are not supported",
    "trash rm": "to delete permanently, use 'sampan trash empty NAME'",
    "trust": "content trust is not supported: signatures can't be checked",
    "updates add": "give the container a label such as org.sampan.update=patch",
}

# Commands known from other tools, mapped to their Sampan equivalents.
_EQUIVALENT_COMMANDS = {
    "deploy": "compose up -d",
    "rollback": "compose rollback",
    "registry": "hub",
}


def _format_flag_help(flag: Flag) -> str:
    """Return a flag's help text, followed by its default unless that is empty, false or zero.

    `shown_default` takes precedence over the real default. The default of a string flag is quoted.
    """
    if flag.shown_default:
        return f"{flag.help_text} (default {flag.shown_default})"
    if flag.default in (None, "", False, 0):
        return flag.help_text
    if flag.default is True:
        return f"{flag.help_text} (default true)"
    if flag.kind == "string":
        return f'{flag.help_text} (default "{flag.default}")'
    return f"{flag.help_text} (default {flag.default})"


def format_flags(flags: Sequence[Flag]) -> str:
    """Return the lines of help for the flags that aren't hidden, sorted by name."""
    rows = []
    for flag in sorted((flag for flag in flags if not flag.hidden), key=lambda flag: flag.name):
        kind = {"bool": "", "swap": "bytes"}.get(flag.kind, flag.kind)
        rows.append((format_option(flag.name, flag.short, kind), _format_flag_help(flag)))
    return "\n".join(lay_out_options(rows))


def format_help(usage: str, summary: str, *sections: tuple[str, str]) -> str:
    """Return a page of help; sections are a title and its lines, and empty ones are left out."""
    parts = [f"{title}:\n{lines}" for title, lines in sections if lines]
    return "\n\n".join([f"Usage:  {PROGRAM} {usage}".rstrip(), summary, *parts]) + "\n"


def format_commands(summaries: Iterable[tuple[str, str]], min_width: int = 11) -> str:
    """Return the aligned lines of help for pairs of name and summary."""
    pairs = list(summaries)
    width = max(min_width, *(len(name) + 1 for name, _ in pairs))
    return "\n".join(f"  {name.ljust(width)} {summary}" for name, summary in pairs)


def format_footer(prefix: str) -> str:
    """Return the footer of a help page that lists the subcommands of `prefix`."""
    return f"\nRun '{PROGRAM} {prefix}COMMAND --help' for more information on a command.\n"


def _list_names_of(row: str) -> list[str]:
    """Return all names of the command `row`: grouped names, then aliases, then top-level names."""
    names = [name for name, row_name in map_names_to_rows().items() if row_name == row]
    grouped = [name for name in names if " " in name]
    aliases = [name for name, target in ALIASES.items() if target in names]
    return grouped + aliases + [name for name in names if " " not in name]


def _format_subcommands(group: str) -> str:
    """Return the help lines of the group's direct subcommands and subgroups, sorted by name."""
    summaries = GROUPS | list_summaries()
    return format_commands(
        (name.removeprefix(f"{group} "), summary)
        for name, summary in sorted(summaries.items())
        if name.rpartition(" ")[0] == group
    )


def format_command_help(name: str, command: Command) -> str:
    """Return a command's help page: usage, description, aliases, options and extra sections.

    A group such as `backup` also lists its subcommands and ends with the footer.
    """
    row = find_row(name)
    aliases = [f"{PROGRAM} {alias}" for alias in _list_names_of(row)]
    is_group = name in GROUPS
    page = format_help(
        f"{name} {command.usage}",
        command.description or read_row(row)[2],
        ("Aliases", f"  {', '.join(aliases)}" if aliases[1:] else ""),
        ("Commands", _format_subcommands(name) if is_group else ""),
        ("Options", format_flags(command.flags)),
        *list_help_sections(row),
    )
    return page + format_footer(f"{name} ") if is_group else page


def format_group_help(group: str) -> str:
    """Return a group's help page: usage, summary, subcommands, extra sections and footer."""
    sections = [("Commands", _format_subcommands(group)), *list_help_sections(group)]
    return format_help(f"{group} COMMAND", GROUPS[group], *sections) + format_footer(f"{group} ")


def format_root_help(flags: Sequence[Flag]) -> str:
    """Return the top-level help page: common, management and other commands, then `flags`.

    EXTRA_NAMES and names that are not purely alphabetic are not listed.
    """
    summaries = GROUPS | list_summaries()
    common = COMMON_COMMANDS.split()
    rest = sorted(name for name in summaries.keys() - {*common, *EXTRA_NAMES} if name.isalpha())
    groups = [(name, GROUPS[name]) for name in rest if name in GROUPS]
    others = [(name, summaries[name]) for name in rest if name not in GROUPS]
    page = format_help(
        "[OPTIONS] COMMAND",
        "A Docker-compatible container platform",
        ("Common Commands", format_commands((name, summaries[name]) for name in common)),
        ("Management Commands", format_commands(groups)),
        ("Commands", format_commands(others)),
        ("Global Options", format_flags(flags)),
    )
    return page + format_footer("")


def format_suggestion(path: str, word: str, candidates: Iterable[str]) -> str:
    """Return a "Did you mean" line after an empty line, or "" if no command is similar.

    An anagram of `word` is preferred to the closest match.
    """
    from difflib import get_close_matches

    candidates = list(candidates)
    anagrams = [name for name in candidates if sorted(name) == sorted(word)]
    nearest = anagrams or get_close_matches(word, candidates, n=1, cutoff=0.6)
    return f"\nDid you mean '{path} {nearest[0]}'?\n" if nearest else ""


def _list_subcommands(group: str) -> list[str]:
    """Return the names that may follow `group` ("" for top level), without internal commands."""
    names = [*GROUPS, *map_names_to_rows(), *ALIASES]
    split_names = [name.rpartition(" ") for name in names if name[0] != "_"]
    return [subcommand for parent, _, subcommand in split_names if parent == group]


def report_unknown_command(group: str, word: str) -> int:
    """Print an error for the unknown command `word` in `group` ("" for top level); return 1.

    For an unsupported command the error gives the reason, and for a path or URL after `backup` it
    advises `--to`. Otherwise it suggests an equivalent or similar command, if there is one.
    """
    name = f"{group} {word}".lstrip()
    if reason := UNSUPPORTED_COMMANDS.get(name) or UNSUPPORTED_COMMANDS.get(group):
        sys.stderr.write(f"{PROGRAM} {name}: {reason}\n")
        return 1
    if group == "backup" and set(word) & set("/:."):
        from shlex import quote

        advice = f"specify the repository with --to: {PROGRAM} backup --to {quote(word)}"
        sys.stderr.write(f"{PROGRAM} backup takes no argument; {advice}\n")
        return 1
    path = f"{PROGRAM} {group}".rstrip()
    usage = f"\nUsage:  {path}\n" if group else ""
    suggestion = format_suggestion(path, word, _list_subcommands(group))
    if name in _EQUIVALENT_COMMANDS:
        suggestion = f"\nDid you mean '{PROGRAM} {_EQUIVALENT_COMMANDS[name]}'?\n"
    sys.stderr.write(
        f"{PROGRAM}: unknown command: {path} {word}\n{suggestion}"
        f"{usage}\nRun '{path} --help' for more information\n"
    )
    return 1
