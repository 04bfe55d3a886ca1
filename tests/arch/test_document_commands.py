"""Documents as tests: every `sampan` or `docker` command that they show is one that there is.

Fenced blocks marked `sh` or not at all are shell. Our own command lines parse their verbs, flags
and arguments here; acceptance/test_manual.py runs them.
"""

import argparse
import re
import shlex
from pathlib import Path

import pytest

from sampan.cli import main as cli
from sampan.cli.commands.compose import main as compose
from sampan.cli.flags import FlagError, parse
from sampan.daemon.configuration.flags import parse_arguments as parse_daemon
from sampan.errors import SampanError
from sampan.hub import config as hub
from sampan.hub.commands import accounts, audit, copies, gc, logins, tag_rules

ROOT = Path(__file__).parents[2]
DOCUMENTS = [
    ROOT / "README.md",
    *sorted((ROOT / "docs").rglob("*.md")),
    *sorted((ROOT / "examples").glob("*/README.md")),
]
PROGRAMS = {"sampan", "docker"}
BEFORE = {"do", "then", "else", "if", "while", "!", "yes", "sudo", "xargs", "-r"}

_FENCE = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_HERE = re.compile(r"<<(\w+)\n.*?^\1$", re.MULTILINE | re.DOTALL)
_DRAWING = re.compile(r"->|'--|^ {2,}\S+ {3,}", re.MULTILINE)
_NUMBERED = re.compile(r"\s\d(?=[<>])")  # of 2>&1
_SET = re.compile(r"\w+=")


class Wrong(Exception):
    """The words of a command don't fit."""


def shell(path):
    for language, block in _FENCE.findall(path.read_text()):
        if language in {"", "sh"} and not _DRAWING.search(block):
            yield block


def commands(block):
    """Words of each command of a block of shell; redirections are left out."""
    for line in _HERE.sub("", block).replace("\\\n", " ").splitlines():
        lexer = shlex.shlex(_NUMBERED.sub(" ", line), posix=True, punctuation_chars=True)
        lexer.whitespace_split = True
        words: list[str] = []
        tokens = iter(lexer)
        for token in tokens:
            if token and set(token) <= set("<>") | {"&"} and set(token) & set("<>"):
                next(tokens, None)
            elif token and set(token) <= set("();|&"):
                yield words
                words = []
            else:
                words.append(token)
        yield words


def ours(words):
    """What follows the program's name, if the command is one of ours."""
    rest = [*words, "INPUT"] if "xargs" in words else [*words]
    while rest and (rest[0] in BEFORE or _SET.match(rest[0])):
        rest.pop(0)
    return rest[1:] if rest and rest[0].rpartition("/")[2] in PROGRAMS else None


def check(words):
    """Raises what the program itself would complain with."""
    _, words = parse(cli.GLOBAL_FLAGS, words, interspersed=False)
    if not words or words[0] == "help":
        return
    verb, taken = cli.find_verb(words)
    if not verb:
        raise Wrong(f"no such command: {' '.join(words[:2])}")
    rest = words[taken:]
    if verb in OTHERS:
        OTHERS[verb](rest)
        return
    command = cli.load(verb)
    flags, arguments = parse(command.flags, rest, interspersed=command.interspersed)
    if not flags.on("help") and (complaint := command.count_complaint(len(arguments))):
        raise Wrong(f"{verb} {complaint}")


def check_compose(words):
    _, rest = parse(compose.GLOBAL_FLAGS, words, interspersed=False)
    if not rest or rest[0] not in compose.VERBS:
        raise Wrong(f"no such verb of compose: {rest[:1]}")
    verb = compose.load(rest[0])
    _, arguments = parse(verb.flags, rest[1:], interspersed=verb.interspersed)
    if complaint := verb.count_complaint(len(arguments)):
        raise Wrong(complaint)


def check_daemon(words):
    if "--help" not in words:
        parse_daemon(words)


OTHERS = {
    "compose": check_compose,
    "daemon": check_daemon,
    "hub": hub.load,
    "hub user": accounts.user_entry,
    "hub org": accounts.organisation_entry,
    "hub rules": tag_rules.rules_entry,
    "hub copy": copies.copy_entry,
    "hub audit": audit.audit_entry,
    "hub logins": logins.logins_entry,
    "hub gc": gc.entry,
}


@pytest.fixture(autouse=True)
def _parse_only(monkeypatch):
    """The hub's own commands parse and act in one go: leave the acting out."""

    def only_parse(parser: argparse.ArgumentParser, words: list[str]) -> int:
        parser.parse_args(words)
        return 0

    monkeypatch.setattr(accounts, "run", only_parse)


@pytest.fixture(autouse=True)
def _files(monkeypatch, tmp_path):
    """What the pages name and a flag reads at once."""
    for name in ("ca.pem", "ca-key.pem"):
        (tmp_path / name).touch()
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("path", DOCUMENTS, ids=lambda path: str(path.relative_to(ROOT)))
def test_commands_are_there(path):
    wrong = []
    for block in shell(path):
        for words in commands(block):
            rest = ours(words)
            try:
                if rest is not None:
                    check(rest)
            except (SampanError, FlagError, Wrong) as error:
                wrong.append(f"{' '.join(words)}\n    {error}")
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize(
    "line",
    [
        "sampan cruise",
        "docker run --sail busybox",
        "PORT=1 sampan compose up --sail",
        "sampan pull a b | tail -1",
        "sampan ps -q | xargs -r docker rm --sail",
        "sampan inspect $(docker ps --sail)",
        "sampan daemon --sail &",
        "sampan hub user sail",
        "sampan hub --root /x --listen nowhere",
    ],
)
def test_a_wrong_command_is_found(line):
    with pytest.raises((SampanError, FlagError, Wrong)):
        for words in commands(line):
            if (rest := ours(words)) is not None:
                check(rest)


def test_the_tutorials_are_read():
    """Not one big drawing: as many commands as a tutorial has."""
    for name in ("microblog", "cloud-native-app"):
        blocks = shell(ROOT / "examples" / name / "README.md")
        found = [each for block in blocks for each in commands(block) if ours(each)]
        assert len(found) > 35, f"{name}: {len(found)}"
