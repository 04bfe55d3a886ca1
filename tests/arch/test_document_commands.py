"""Documents as tests: every `sampan` or `docker` command that they show is one that there is.

Fenced blocks marked `sh` or not at all are shell. Our own command lines parse their verbs, flags
and arguments here; acceptance/test_manual.py runs them.
"""

import re
import shlex
from itertools import chain

import pytest

from arch.test_documents import DOCUMENTS, ROOT
from sampan.cli import main as cli
from sampan.cli.commands.compose import main as compose
from sampan.daemon.configuration.flags import parse_arguments as parse_daemon
from sampan.errors import SampanError
from sampan.hub import config as hub
from sampan.hub.commands import accounts, audit, copies, gc, logins, tag_rules
from sampan.lib.text.flags import FlagError, parse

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


def list_ours(*blocks):
    """Yield what follows the program's name in each command that is one of ours."""
    for words in chain.from_iterable(map(commands, blocks)):
        rest = [*words, "INPUT"] if "xargs" in words else [*words]
        while rest and (rest[0] in BEFORE or _SET.match(rest[0])):
            rest.pop(0)
        if rest and rest[0].rpartition("/")[2] in PROGRAMS:
            yield rest[1:]


def list_complaints(*blocks):
    for words in list_ours(*blocks):
        try:
            check(words)
        except (SampanError, FlagError, Wrong) as error:
            yield f"{' '.join(words)}: {error}"


def check(words):
    """Raises what the program itself would complain with."""
    _, words = parse(cli.GLOBAL_FLAGS, words, interspersed=False)
    if not words or words[0] == "help":
        return
    verb, taken = cli.find_subcommand(words)
    if not verb:
        raise Wrong(f"no such command: {' '.join(words[:2])}")
    rest = words[taken:]
    if verb in OTHERS:
        OTHERS[verb](rest)
        return
    command = cli.load_command(verb)
    flags, arguments = parse(command.flags, rest, interspersed=command.interspersed)
    if not flags.get_bool("help") and (complaint := command.find_arg_count_error(len(arguments))):
        raise Wrong(f"{verb} {complaint}")


def check_compose(words):
    _, rest = parse(compose.GLOBAL_FLAGS, words, interspersed=False)
    if not rest or rest[0] not in compose.SUBCOMMANDS:
        raise Wrong(f"no such verb of compose: {rest[:1]}")
    verb = compose.load_subcommand(rest[0])
    _, arguments = parse(verb.flags, rest[1:], interspersed=verb.interspersed)
    if complaint := verb.find_arg_count_error(len(arguments)):
        raise Wrong(complaint)


OTHERS = {
    "compose": check_compose,
    "daemon": lambda words: "--help" in words or parse_daemon(words),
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
def _parse_only(monkeypatch, tmp_path):
    """Keep the hub's commands from acting, and make the files that a flag reads at once."""
    monkeypatch.setattr(accounts, "run", lambda parser, words: parser.parse_args(words))
    for name in ("ca.pem", "ca-key.pem"):
        (tmp_path / name).touch()
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("path", DOCUMENTS, ids=lambda path: str(path.relative_to(ROOT)))
def test_documented_commands_exist(path):
    assert [*list_complaints(*shell(path))] == []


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
    assert [*list_complaints(line)]


def test_the_tutorials_are_read():
    """Not one big drawing: as many commands as a tutorial has."""
    for name in ("microblog", "cloud-native-app"):
        commands = [*filter(None, list_ours(*shell(ROOT / "examples" / name / "README.md")))]
        assert len(commands) > 35, name
