import re
import subprocess
import sys
from pathlib import Path

import pytest

from sampan.cli.command_table import ALIASES, GROUPS, map_names_to_rows, read_row
from sampan.cli.main import load_command

HEAVY = (
    "re", "json", "typing", "enum", "dataclasses", "socket", "asyncio", "msgspec", "argparse",
    "collections", "http", "sampan.cli.type_hints",
)  # fmt: skip


def test_every_subcommand_loads_and_has_a_summary():
    for words, row in map_names_to_rows().items():
        assert load_command(words).usage is not None
        assert list(map(bool, read_row(row))) == [True] * 3
        assert " " not in words or words.split()[0] in GROUPS
    assert set(ALIASES.values()) <= set(map_names_to_rows())


def test_importing_the_entry_point_loads_nothing_heavy():
    source = next(path for path in sys.path if path.endswith("src"))
    code = f"""
import sys
sys.path.insert(0, {source!r})
import sampan.cli.main, sampan.cli.commands.containers.listing, sampan.client.api
print([name for name in {HEAVY!r} if name in sys.modules])
"""
    done = subprocess.run(
        [sys.executable, "-I", "-S", "-c", code], capture_output=True, text=True, check=True
    )
    assert done.stdout == "[]\n"


@pytest.mark.parametrize("words", ["xyzzy", "container xyzzy"])
def test_unknown_subcommand_exits_1(sampan, words):
    said = sampan.refusal(words)
    assert said.startswith(f"sampan: unknown command: sampan {words}\n\n")
    assert "Did you mean" not in said


@pytest.mark.parametrize(
    ("words", "nearest"),
    [
        (["imags"], "sampan images"),
        (["netwrok", "ls"], "sampan network"),
        (["container", "strat"], "sampan container start"),
        (["hub", "usr"], "sampan hub user"),
        (["compose", "uup"], "sampan compose up"),
    ],
)
def test_an_unknown_command_suggests_the_closest_match(sampan, words, nearest):
    said = sampan.refusal(*words)
    assert said.startswith(("sampan: unknown command: sampan ", "unknown docker command: "))
    assert f"\nDid you mean '{nearest}'?\n" in said


def test_docker_only_command_groups_are_refused_by_name(sampan):
    for noun in ("checkpoint", "plugin", "trust"):
        assert sampan.refusal(noun, "create").startswith(f"sampan {noun}")


def test_compose_version_is_compatible_for_scripts_and_names_sampan_for_users(sampan, monkeypatch):
    line = sampan("compose", "version").out
    assert re.fullmatch(r"Docker Compose version v2\.\d+\.\d+\n", line)
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    assert sampan("compose", "version").out.startswith(f"{line}(Sampan ")


def test_symlinked_as_docker_the_cli_presents_itself_as_docker(tmp_path):
    program = tmp_path / "docker"
    program.symlink_to(Path(sys.executable).with_name("sampan"))

    def run(*words):
        variables = {"HOME": str(tmp_path), "DOCKER_HOST": "unix:///nosuch"}
        done = subprocess.run(
            [program, *words], env=variables, capture_output=True, text=True, check=False
        )
        return done.stdout + done.stderr

    assert re.match(r"Docker version \d\d\.\d+\.\d+\S*, build \w+\n$", run("--version"))
    assert "Cannot connect to the Docker daemon at unix:///nosuch. Is the docker" in run("ps")
    assert "\n\nUsage:  docker ps" in run("ps", "--nosuch")
    assert run("completion", "bash").endswith("complete -F _sampan docker\n")


def test_another_context_is_refused_before_this_engine_is_contacted(sampan, engine):
    outcome = sampan("--context", "production", "rm", "-f", "web")
    assert (outcome.status, engine.requests) == (1, [])
    assert outcome.err.startswith('context "production": context not found')


def test_an_invalid_log_level_is_refused(sampan, engine):
    assert sampan.refusal("--log-level", "loud", "ps") == ("unable to parse logging level: loud\n")
    assert engine.requests == []


@pytest.mark.parametrize("verb", [["pull", "x"], ["push", "x"], ["run", "x"], ["build", "."]])
def test_content_trust_is_refused_as_unsupported(sampan, engine, verb):
    outcome = sampan(*verb, DOCKER_CONTENT_TRUST="1")
    assert "content trust is not supported" in outcome.err
    assert sampan(verb[0], "--disable-content-trust=false", verb[1]).err == outcome.err
    assert (outcome.status > 0, engine.requests) == (True, [])
    outcome = sampan(verb[0], "--disable-content-trust", verb[1], DOCKER_CONTENT_TRUST="1")
    assert "trust" not in outcome.err


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["ps", "--nosuch"], "unknown flag: --nosuch"),
        (["ps", "-Z"], "unknown shorthand flag: 'Z' in -Z"),
        (["run", "--name"], "flag needs an argument: --name"),
        (["run", "-m"], "flag needs an argument: 'm' in -m"),
        (["run", "-l", "a b=c", "i"], "label 'a b' contains whitespaces"),
        (["ps", "-a=x"], 'for "-a, --all" flag: strconv.ParseBool: parsing "x": invalid syntax'),
        (["run", "-m", "1x", "b"], 'invalid argument "1x" for "-m, --memory" flag: invalid'),
        (["ps", "--filter", "x"], "bad format of filter (expected name=value)"),
        (["--nosuch", "ps"], "unknown flag: --nosuch"),
    ],
)
def test_broken_flag_grammar_exits_125_with_usage(sampan, words, message):
    said = sampan.refusal(*words, status=125)
    assert message in said
    assert "\n\nUsage:  sampan" in said


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["run"], "'sampan run' requires at least 1 argument"),
        (["tag", "a"], "'sampan tag' requires 2 arguments"),
        (["ps", "x"], "'sampan ps' accepts no arguments"),
        (["images", "a", "b"], "'sampan images' requires at most 1 argument"),
        (["commit"], "'sampan commit' requires at least 1 and at most 2 arguments"),
    ],
)
def test_wrong_number_of_arguments_exits_1(sampan, words, message):
    assert f"sampan: {message}\n" in sampan.refusal(*words)


def test_host_flag_wins_over_the_environment(sampan, engine):
    engine.on("GET", "/containers/json", [])
    outcome = sampan("-H", engine.address, "ps", "-q", DOCKER_HOST="unix:///nosuch")
    assert (outcome.status, outcome.out) == (0, "")


def test_an_unreachable_daemon_is_reported(sampan):
    said = sampan.refusal("ps", DOCKER_HOST="unix:///nosuch.sock")
    assert "Cannot connect to the Sampan daemon at unix:///nosuch.sock." in said


def test_engine_errors_are_shown_as_daemon_errors(sampan, engine):
    engine.on("GET", "/containers/json", {"message": "invalid filter 'x'"}, 400)
    said = sampan.refusal("ps", "--filter", "x=1")
    assert said == "Error response from daemon: invalid filter 'x'\n"


def test_pinned_api_version_prefixes_paths(sampan, engine):
    engine.on("GET", "/v1.41/containers/json", [])
    assert sampan("ps", DOCKER_API_VERSION="1.41").status == 0
