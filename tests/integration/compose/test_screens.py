"""What the live displays of Compose and of builds leave on a terminal."""

import json
import os
import re

import pytest

from integration.harness import BUSYBOX, SAMPAN
from integration.updates.released_shop import Shop
from support.screens import WIDTHS, EmulatedTerminal

pytestmark = pytest.mark.timeout(300)

PIPED_WARNING = re.compile(r'time="\S+" level=warning msg=(".*")')
PIPED_ROW = re.compile(r" ((?:Container|Network|Project) \S+)  (.*)")


@pytest.fixture(params=WIDTHS)
def open_terminal(request, engine, tmp_path):
    def open_with(command, version=""):
        environment = {**os.environ, "DOCKER_HOST": engine.host, "V": str(version)}
        environment["DOCKER_CONFIG"] = str(tmp_path / "client")
        return EmulatedTerminal([SAMPAN, *command.split()], environment, request.param, tmp_path)

    return open_with


@pytest.fixture
def shop(engine, tmp_path):
    shop = Shop(engine, tmp_path)
    shop.update = "atomic"
    del shop.services["worker"]
    yield shop
    shop.run("down", "-t", "0")
    shop.await_idle()


def assert_shows_piped_results(terminal, piped):
    """Check every warning, message and evidence line, and the last state of each row.

    The two outputs come from different runs, so numbers are not compared.
    """
    results = []
    last_states = {}
    for line in piped.splitlines():
        if warning := PIPED_WARNING.fullmatch(line):
            results.append("WARN[] " + json.loads(warning[1]))
        elif row := PIPED_ROW.fullmatch(line):
            last_states[row[1]] = line
            if row[2].startswith("Ready: "):
                results.append(row[2])
        else:
            results.append(line)
    results += last_states.values()
    assert results
    screen = re.sub(r"[\s\d]", "", terminal.text)
    missing = [result for result in results if re.sub(r"[\s\d]", "", result) not in screen]
    assert missing == [], terminal.text


def test_a_deploy_and_a_rollback_leave_their_warnings_and_evidence(shop, open_terminal):
    shop.services["web"] |= {"stop_signal": "TERM", "stop_grace_period": "1s"}
    shop.up(1)
    piped = shop.up(2)
    with open_terminal("compose up -d", 3) as terminal:
        assert terminal.wait() == 0
        assert_shows_piped_results(terminal, piped)
        terminal.assert_shows("was killed: set `init: true`", "Ready: it is healthy")
        assert terminal.text.count("[+]") == 1, terminal.text
    with open_terminal("compose rollback") as terminal:
        assert terminal.wait() == 0
        terminal.assert_shows("Rolling back shop from release", "shop-web-1 Rolled back")


def test_a_failed_or_interrupted_deploy_ends_as_rolled_back(shop, open_terminal):
    shop.up(1)
    piped = shop.fail("web", 2)
    (shop.flags / "fail-web-3").touch()
    with open_terminal("compose up -d", 3) as terminal:
        assert terminal.wait() == 1
        assert_shows_piped_results(terminal, piped)
        terminal.assert_shows("shop-api-1 Rolled back", "shop is back at release")
        assert not terminal.shows("Replaced"), terminal.text

    hold = shop.flags / "hold-web-4"
    hold.touch()
    with open_terminal("compose up -d", 4) as terminal:
        terminal.await_text("shop-web-1 Waiting")
        terminal.press_ctrl_c()
        terminal.await_text("press Ctrl+C again")
        hold.unlink()
        assert terminal.wait() == 130
        terminal.assert_shows("shop-web-1 Rolled back", "shop is back at release")
        assert not terminal.shows("Replaced"), terminal.text
    assert shop.read_versions() == "1 1"


def test_the_other_compose_commands_leave_their_results(shop, open_terminal, tmp_path):
    shop.update = ""
    shop.services = {"api": shop.define("api", labels={"note": "$UNSET_IN_THIS_TEST"})}
    commands = ["create", "start", "pause", "unpause", "restart", "scale api=2", "scale api=1"]
    commands += [
        f"cp api:/etc/passwd {tmp_path}",
        "kill",
        "start",
        "stop",
        "rm -f",
        "up -d",
        "down",
    ]
    outputs = [shop.run(*command.split()) for command in commands]
    for command, piped in zip(commands, outputs, strict=True):
        with open_terminal(f"compose {command}") as terminal:
            assert terminal.wait() == 0, terminal.text
            assert_shows_piped_results(terminal, re.sub(r".* Copying *\n", "", piped))


def test_a_failed_pull_leaves_its_whole_error(shop, open_terminal):
    shop.services = {"api": {"image": "127.0.0.1:1/missing"}}
    piped = shop.run("pull", status=1)
    with open_terminal("compose pull") as terminal:
        assert terminal.wait() == 1
        terminal.assert_shows("✘ api Error", piped.splitlines()[-1])


def test_container_output_survives_the_displays_of_an_attached_up(shop, open_terminal):
    script = "say() { for n in 1 2 3; do echo $$1$$n; sleep 0.1; done; }; "
    script += "trap 'say bye; exit' TERM; say hello; while :; do sleep 0.1; done"
    shop.update = ""
    shop.services = {"api": {"image": BUSYBOX, "command": ["sh", "-c", script]}}
    shop.run("config")
    with open_terminal("compose up") as terminal:
        terminal.await_text("hello3")
        terminal.press_ctrl_c()
        assert terminal.wait() == 130
        lines = [f"api-1 | {word}{number}" for word in ("hello", "bye") for number in (1, 2, 3)]
        terminal.assert_shows(*lines, "Gracefully Stopping", "shop-api-1 Stopped")


def test_stats_keeps_earlier_warnings_in_the_scrollback(shop, open_terminal):
    shop.services = {"api": shop.define("api", labels={"note": "$UNSET_IN_THIS_TEST"})}
    shop.up(1)
    with open_terminal("compose stats") as terminal:
        terminal.await_text("CONTAINER ID")
        terminal.press_ctrl_c()
        terminal.wait()
        terminal.assert_shows('The "UNSET_IN_THIS_TEST" variable is not set')


@pytest.mark.parametrize("command", ["build -t app .", "compose build", "buildx bake"])
def test_a_build_says_how_it_ended(open_terminal, tmp_path, command):
    (tmp_path / "compose.yaml").write_text("services: {app: {build: ., image: app}}")
    dockerfile = tmp_path / "Dockerfile"

    dockerfile.write_text(f"FROM {BUSYBOX}\nENV legacy format\n")
    with open_terminal(command) as terminal:
        assert terminal.wait() == 0
        terminal.assert_shows("FINISHED", "naming to docker.io/library/app", "LegacyKeyValueFormat")

    dockerfile.write_text(f"FROM {BUSYBOX}\nRUN echo the rea''son; exit 3\n")
    with open_terminal(command) as terminal:
        assert terminal.wait() == 1
        terminal.assert_shows("FAILED", "the reason", "exit code: 3")
        assert not terminal.shows("FINISHED")

    dockerfile.write_text(f"FROM {BUSYBOX}\nRUN echo sleep''ing; sleep 600\n")
    with open_terminal(command) as terminal:
        terminal.await_text("sleeping")
        terminal.press_ctrl_c()
        assert terminal.wait() == 130
        terminal.assert_shows(") CANCELED", "=> CANCELED")
        assert not terminal.shows("FINISHED")
