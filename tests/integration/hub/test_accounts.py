"""Accounts from outside: the docker CLI with our engine, skopeo, a browser, the command line."""

import json
import subprocess
import time

import pytest

from integration.harness import BUSYBOX, Engine, busybox_rootfs, docker_cli
from integration.hub.browser import Browser
from integration.hub.hubs import running_hub
from integration.hub.layouts import make_layout
from unit.hub.running import PASSWORD
from unit.hub.whole import Tool


@pytest.fixture(scope="module")
def port(tmp_path_factory):
    """A hub with accounts; users are made while it runs."""
    with running_hub(tmp_path_factory.mktemp("hub"), "--public-by-default") as found:
        for words in ("--admin harbour-master", "alice", "bob"):
            found.add_user(*words.split())
        yield found


def test_skopeo_with_credentials(port, tmp_path):
    make_layout(tmp_path / "image", busybox_rootfs(), tag="v1")
    target = f"docker://{port.address}/alice/by-skopeo:v1"
    copy = ("copy", "--dest-tls-verify=false", f"oci:{tmp_path / 'image'}:v1", target)
    port.skopeo(*copy, "--dest-creds", f"alice:{PASSWORD}")
    found = port.skopeo("inspect", "--tls-verify=false", "--creds", f"bob:{PASSWORD}", target)
    assert len(json.loads(found)["Layers"]) == 1
    refused = port.skopeo(*copy, "--dest-creds", f"bob:{PASSWORD}", fails=True)
    assert "denied" in refused or "unauthorized" in refused


def test_the_tutorial_s_steps_with_docker(port, tmp_path):
    """login, tag, push, a private repository, pull by another, search, logout."""
    engine = Engine()
    try:
        engine.start()
        engine.import_busybox()

        def docker(*words: str, stdin: str = "", home: str = "alice"):
            return subprocess.run(
                [docker_cli(), "--config", str(tmp_path / home), "-H", engine.host, *words],
                input=stdin, capture_output=True, text=True, check=False, timeout=60,
            )  # fmt: skip

        hub = port.address
        wrong = docker("login", hub, "-u", "alice", "--password-stdin", stdin="wrong-one")
        refusal = f'Get "http://{hub}/v2/": unauthorized: incorrect username or password'
        assert refusal in wrong.stderr
        image = f"{hub}/alice/boat:1.0"
        docker("tag", BUSYBOX, image)
        assert "denied: requested access to the resource is denied" in docker("push", image).stderr
        right = docker("login", hub, "-u", "alice", "--password-stdin", stdin=PASSWORD)
        assert "Login Succeeded" in right.stdout
        pushed = docker("push", image)
        assert "1.0: digest: sha256:" in pushed.stdout, pushed.stderr
        again = f"{hub}/alice/dinghy"
        docker("tag", BUSYBOX, again)
        assert "Mounted from alice/boat" in docker("push", again).stdout

        path = "/v2/repositories/alice/boat"
        alice = Tool(port, "alice")
        assert alice.patch(path, description="A small boat").status == 200
        assert "A small boat" in docker("search", f"{hub}/boat", home="bob").stdout
        assert alice.patch(path + "/privacy/", is_private=True).status == 200

        docker("rmi", image)
        docker("login", hub, "-u", "bob", "--password-stdin", stdin=PASSWORD, home="bob")
        for home in ("bob", "nobody"):
            hidden = docker("pull", image, home=home).stderr
            assert f"pull access denied for {hub}/alice/boat, repository does not exist" in hidden
            assert "boat" not in docker("search", f"{hub}/boat", home=home).stdout
        assert docker("pull", image).returncode == 0
        assert "Removing login credentials" in docker("logout", hub).stdout
        docker("rmi", image)
        assert "pull access denied" in docker("pull", image).stderr
        assert docker("pull", again).returncode == 0, "public images need no login"
        ours = engine.sampan("pull", again)
        assert ours.returncode == 0
    finally:
        engine.destroy()


def test_in_a_browser_without_javascript(port):
    home = f"http://{port.address}"
    with Browser() as browser:
        browser.look()
        browser.open(home)
        assert "Your images" in browser.text()
        browser.open(home + "/signup")
        name = f"gwen{int(time.time()) % 10000}"
        browser.submit("main form", name=name, password=PASSWORD)
        assert "Welcome aboard" in browser.text()
        browser.open(home + "/new")
        browser.submit("main form", name="chart", description="Sea charts")
        assert "Sea charts" in browser.text()
        assert f"docker push {port.address}/{name}/chart" in browser.text()
        for path in ("/", "/explore", f"/r/{name}/chart/settings", "/settings", "/settings/tokens"):
            for width in (1280, 390):
                for dark in (False, True):
                    browser.look(width=width, dark=dark)
                    browser.open(home + path)
                    assert browser.complaints() == [], path
                    page = browser.evaluate("document.documentElement.scrollWidth")
                    assert page <= width, f"{path} is wider than its window"
                    shade = browser.evaluate("getComputedStyle(document.body).backgroundColor")
                    assert shade == ("rgb(13, 21, 28)" if dark else "rgb(244, 246, 248)")
        browser.open(f"{home}/r/{name}/chart/settings")
        browser.look(width=390)
        right = "document.querySelector('.tabs a[aria-current]').getBoundingClientRect().right"
        assert browser.evaluate(right) <= 390, "the last tab is in sight on a phone"
        browser.open(home + "/settings/tokens")
        browser.submit("form[action='/settings/tokens']", label="laptop")
        right = "document.querySelector('.stack [popovertarget]').getBoundingClientRect().right"
        assert browser.evaluate(right) <= 390, "and so are a row's buttons"
        shown = "document.querySelector('.stack .button.bad').checkVisibility()"
        assert not browser.evaluate(shown), "red stands behind a question"
        browser.evaluate("document.querySelector('.stack [popovertarget]').click()")
        assert browser.evaluate(shown)
        browser.press(".stack .button.bad")
        assert "The token is revoked" in browser.text()
        browser.evaluate("document.querySelector('[popovertarget=menu]').click()")
        assert "Sign out" in browser.text()
        browser.send(
            "Input.dispatchKeyEvent", type="keyDown", key="Escape", windowsVirtualKeyCode=27
        )
        assert "Sign out" not in browser.text()
        browser.look(dark=False)
        browser.open(home + "/explore")
        browser.press("footer button[value=dark]")
        browser.open(home + "/explore")
        shade = browser.evaluate("getComputedStyle(document.body).backgroundColor")
        assert shade == "rgb(13, 21, 28)", "the visitor's choice is stronger than the system's"
        assert browser.picture().startswith(b"\x89PNG")
