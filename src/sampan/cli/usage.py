"""Help pages generated from the command tables, and the error for an unknown command.

For a Docker command that Sampan does not support, the error says so instead of suggesting a typo.
"""

import sys

from sampan.cli.command import PROGRAM, Command
from sampan.cli.commands.help.lessons import list_lessons
from sampan.cli.hints import Iterable, Sequence
from sampan.cli.verbs import (
    ALIASES,
    GROUPS,
    MORE,
    find_row,
    list_spellings,
    list_summaries,
    read_row,
)
from sampan.lib.text.flags import Flag
from sampan.lib.text.optionlines import format_option, lay_out_options

COMMON = (
    "compose status why ps logs exec run build pull push images "
    "domains updates backup restore undo alerts dashboard"
)
NOT_BUILT = {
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
_ELSEWHERE = {"deploy": "compose up -d", "rollback": "compose rollback", "registry": "hub"}


def _format_explanation(flag: Flag) -> str:
    """Return a flag's help text, followed by its default if it has one."""
    if flag.shown:
        return f"{flag.text} (default {flag.shown})"
    if flag.default in (None, "", False, 0):
        return flag.text
    if flag.default is True:
        return f"{flag.text} (default true)"
    if flag.kind == "string":
        return f'{flag.text} (default "{flag.default}")'
    return f"{flag.text} (default {flag.default})"


def format_flags(flags: Sequence[Flag]) -> str:
    """Return the lines of help for the flags that aren't hidden, sorted by name."""
    rows = []
    for flag in sorted((flag for flag in flags if not flag.hidden), key=lambda flag: flag.name):
        kind = {"bool": "", "swap": "bytes"}.get(flag.kind, flag.kind)
        rows.append((format_option(flag.name, flag.short, kind), _format_explanation(flag)))
    return "\n".join(lay_out_options(rows))


def format_help(usage: str, summary: str, *sections: tuple[str, str]) -> str:
    """Return a page of help; sections are a title and its lines, and empty ones are left out."""
    parts = [f"{title}:\n{lines}" for title, lines in sections if lines]
    return "\n\n".join([f"Usage:  {PROGRAM} {usage}".rstrip(), summary, *parts]) + "\n"


def format_commands(summaries: Iterable[tuple[str, str]], least: int = 11) -> str:
    """Return the aligned lines of help for pairs of name and summary."""
    pairs = list(summaries)
    width = max(least, *(len(name) + 1 for name, _ in pairs))
    return "\n".join(f"  {name.ljust(width)} {summary}" for name, summary in pairs)


def format_more(words: str) -> str:
    """Return the footer of a help page that lists the subcommands of `words`."""
    return f"\nRun '{PROGRAM} {words}COMMAND --help' for more information on a command.\n"


def _list_spellings_of(row: str) -> list[str]:
    """Return all names by which the command `row` can be called, aliases included."""
    mains = [words for words, verb in list_spellings().items() if verb == row]
    managed = [words for words in mains if " " in words]
    aliases = [words for words, main in ALIASES.items() if main in mains]
    return managed + aliases + [words for words in mains if " " not in words]


def _format_verbs(group: str) -> str:
    known = GROUPS | list_summaries()
    return format_commands(
        (words.removeprefix(f"{group} "), summary)
        for words, summary in sorted(known.items())
        if words.rpartition(" ")[0] == group
    )


def format_verb_help(words: str, command: Command) -> str:
    """Return a command's help page, including its subcommands if it is a group such as `backup`."""
    row = find_row(words)
    spellings = [f"{PROGRAM} {spelling}" for spelling in _list_spellings_of(row)]
    is_group = words in GROUPS
    page = format_help(
        f"{words} {command.usage}",
        command.description or read_row(row)[2],
        ("Aliases", f"  {', '.join(spellings)}" if spellings[1:] else ""),
        ("Commands", _format_verbs(words) if is_group else ""),
        ("Options", format_flags(command.flags)),
        *list_lessons(row),
    )
    return page + format_more(f"{words} ") if is_group else page


def format_group_help(group: str) -> str:
    sections = [("Commands", _format_verbs(group)), *list_lessons(group)]
    return format_help(f"{group} COMMAND", GROUPS[group], *sections) + format_more(f"{group} ")


def format_root_help(flags: Sequence[Flag]) -> str:
    known = GROUPS | list_summaries()
    common = COMMON.split()
    rest = sorted(words for words in known.keys() - {*common, *MORE} if words.isalpha())
    groups = [(words, GROUPS[words]) for words in rest if words in GROUPS]
    others = [(words, known[words]) for words in rest if words not in GROUPS]
    page = format_help(
        "[OPTIONS] COMMAND",
        "A Docker-compatible container platform",
        ("Common Commands", format_commands((words, known[words]) for words in common)),
        ("Management Commands", format_commands(groups)),
        ("Commands", format_commands(others)),
        ("Global Options", format_flags(flags)),
    )
    return page + format_more("")


def suggest(path: str, word: str, known: Iterable[str]) -> str:
    """Return a "Did you mean" line after an empty line, or "" if no command is similar."""
    from difflib import get_close_matches

    known = list(known)
    swapped = [name for name in known if sorted(name) == sorted(word)]
    nearest = swapped or get_close_matches(word, known, n=1, cutoff=0.6)
    return f"\nDid you mean '{path} {nearest[0]}'?\n" if nearest else ""


def _list_words(group: str) -> list[str]:
    """Return the commands that may follow the program's name, or a group's."""
    spellings = [*GROUPS, *list_spellings(), *ALIASES]
    split_spellings = [words.rpartition(" ") for words in spellings if words[0] != "_"]
    return [word for before, _, word in split_spellings if before == group]


def complain(group: str, word: str) -> int:
    """Print an error for the unknown command `word` in `group` ("" for top level); return 1."""
    words = f"{group} {word}".lstrip()
    if reason := NOT_BUILT.get(words) or NOT_BUILT.get(group):
        sys.stderr.write(f"{PROGRAM} {words}: {reason}\n")
        return 1
    if group == "backup" and set(word) & set("/:."):
        from shlex import quote

        advice = f"specify the repository with --to: {PROGRAM} backup --to {quote(word)}"
        sys.stderr.write(f"{PROGRAM} backup takes no argument; {advice}\n")
        return 1
    path = f"{PROGRAM} {group}".rstrip()
    usage = f"\nUsage:  {path}\n" if group else ""
    guess = suggest(path, word, _list_words(group))
    if words in _ELSEWHERE:
        guess = f"\nDid you mean '{PROGRAM} {_ELSEWHERE[words]}'?\n"
    sys.stderr.write(
        f"{PROGRAM}: unknown command: {path} {word}\n{guess}"
        f"{usage}\nRun '{path} --help' for more information\n"
    )
    return 1
