"""The completion scripts in the real shells, with a Tab pressed on a terminal where that counts."""

import os
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from integration.compose.terminals import Terminal


@pytest.fixture
def variables(engine, tmp_path):
    engine.on("GET", "/containers/json", [
        {"Names": [f"/{name}"], "Image": "busybox", "Status": "Up", "State": "running"}
        for name in ("web-one", "web-two", "db")
    ])  # fmt: skip
    engine.on("GET", "/images/json", [{"RepoTags": ["reg.test:5000/box:v1"]}])
    engine.on("GET", "/volumes", {"Volumes": []})
    (tmp_path / "settings.env").touch()
    return {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "HOME": str(tmp_path),
        "DOCKER_HOST": engine.address,
        "TERM": "dumb",
        "PS1": "ready> ",
        "LC_ALL": "C.UTF-8",
    }


@pytest.fixture
def terminal(variables, tmp_path):
    with ExitStack() as stack:
        yield lambda *argv: stack.enter_context(Terminal(argv, tmp_path, variables))


def run(argv, variables):
    options = {"input": "", "capture_output": True, "text": True, "start_new_session": True}
    return subprocess.run(argv, check=True, env=variables, cwd=variables["HOME"], **options)


def in_bash(line, variables):
    """What bash would offer for `line`, by `bash -ic`."""
    script = """
        source <(sampan completion bash)
        COMP_LINE="$LINE" COMP_POINT=${#LINE}
        IFS=$'\\n' COMP_WORDS=($PIECES) COMP_CWORD=$(( ${#COMP_WORDS[@]} - 1 )); unset IFS
        [[ "$LINE" == *" " ]] && COMP_WORDS+=("") && (( COMP_CWORD++ ))
        complete -p sampan >&2
        _sampan
        printf '%s\\n' "${COMPREPLY[@]}"
    """
    pieces = line.replace(":", "\n:\n").replace("=", "\n=\n").replace(" ", "\n").strip()
    done = run(["bash", "--norc", "-ic", script], {**variables, "LINE": line, "PIECES": pieces})
    assert "complete -F _sampan sampan" in done.stderr
    return done.stdout.split()


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("sampan vol", ["volume"]),
        ("sampan rm ", ["db", "web-one", "web-two"]),
        ("sampan stop web", ["web-one", "web-two"]),
        ("sampan rmi reg.test:", ["5000/box:v1"]),
        ("sampan rmi reg.test:5000/box:", ["v1"]),
        ("sampan run --pull=", ["always", "missing", "never"]),
        ("sampan run --pull=al", ["always"]),
        ("sampan cp d", ["db:"]),
        ("sampan nosuch ", []),
    ],
)
def test_bash_candidates_follow_bash_word_splitting(line, expected, variables):
    assert in_bash(line, variables) == expected


def test_bash_completes_on_tab(terminal):
    bash = terminal("bash", "--norc", "-i")
    bash.until("ready> ")
    bash.type("source <(sampan completion bash); PS1='on''> '\n")
    bash.until("on> ")
    bash.type("sampan vol\t")
    bash.until("sampan volume ")
    bash.type("\x15sampan stop web\t")
    bash.until("web")
    bash.until("-")  # what both have in common, after a bell
    bash.type("t\t")
    bash.until("two ")
    bash.type("\x15sampan run --env-file sett\t")
    bash.until("settings.env ")
    bash.type("\x15sampan rmi reg\t")
    bash.until("reg.test:5000/box:v1 ")


def test_zsh_completes_on_tab(terminal):
    zsh = terminal("zsh", "-f", "-i")
    zsh.until("ready> ")
    zsh.type("autoload -U compinit && compinit -u -D; PS1='on''> '\n")
    zsh.until("on> ")
    zsh.type("source <(sampan completion zsh); PS1='load''ed> '\n")
    zsh.until("loaded> ")
    for typed, completed in (
        ("vol", "volume "),
        ("stop web-t", "web-two "),
        ("rmi reg", "reg.test:5000/box:v1 "),
        ("cp d", "db:"),
    ):
        zsh.type("\x15sampan " + typed + "\t")
        zsh.until(typed)
        zsh.until(completed[len(typed.split()[-1]) :])


def test_fish_lists_the_same_candidates(variables):
    def offered(line):
        script = "sampan completion fish | source; complete -C $argv[1]"
        done = run(["fish", "--no-config", "-c", script, line], variables)
        assert done.stderr == ""
        return [row.partition("\t")[0] for row in done.stdout.splitlines()]

    assert offered("sampan vol") == ["volume"]
    assert sorted(offered("sampan stop web")) == ["web-one", "web-two"]
    assert offered("sampan rmi reg.test:") == ["reg.test:5000/box:v1"]
    assert offered("sampan run --env-file sett") == ["settings.env"]
    assert offered("sampan nosuch ") == []
