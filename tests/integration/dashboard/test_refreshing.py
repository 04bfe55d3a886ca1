"""A service's page in Chromium, which refreshes itself, and the backups' place on Safety."""

import pytest

from integration.dashboard.served import Served
from integration.harness import BUSYBOX, eventually, running_engine
from integration.hub.browser import Browser

pytestmark = pytest.mark.timeout(120)

PAGE = "service?name=talker"
LOG = "document.querySelector('#logs .roll')"


@pytest.fixture(scope="module")
def engine():
    with running_engine() as running:
        yield running


@pytest.fixture(scope="module")
def served(engine):
    with Served(engine.host, engine.home) as running:
        yield running


def test_the_safety_page_shows_the_backup_destination(engine, served, tmp_path):
    engine.sampan("backup", "--to", tmp_path / "backups")
    assert f"Backups go to {tmp_path}/backups" in served.read("safety")


def test_a_service_s_page_follows_its_service_and_shows_more_lines_on_request(engine, served):
    with Browser() as browser:
        script = "seq 300 | sed 's/.*/line &./'; sleep 600"
        engine.docker("run", "-d", "--name=talker", BUSYBOX, "sh", "-c", script)
        eventually(lambda: "line 300." in served.read(PAGE))
        assert "line 1." not in served.read(PAGE)
        assert 'class="sign end"' not in served.get(PAGE)[1], "a start has no sign of a stop"
        assert "lines=more" in served.get(PAGE)[1]
        assert "line 1." in served.read(f"{PAGE}&lines=more")
        assert "refresh.js" not in served.get(f"{PAGE}&q=line")[1]

        browser.send("Emulation.setScriptExecutionDisabled", value=False)
        browser.open(served.address)
        browser.open(served.home + PAGE)
        engine.docker("exec", "talker", "sh", "-c", "echo news >/proc/1/fd/1")
        eventually(lambda: browser.evaluate("refresh()") or "news" in browser.text())

        browser.evaluate(f"{LOG}.scrollTo({{top: -500, behavior: 'instant'}})")
        engine.docker("pause", "talker")
        browser.evaluate("refresh()")
        assert "(Paused)" in browser.text()
        assert browser.evaluate(f"{LOG}.scrollTop") == -500
        engine.remove_containers()
