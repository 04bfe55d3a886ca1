"""The dashboard of a real engine, after a short night: read plainly, and in Chromium."""

import html
import os
import re
import socket
import subprocess
from types import SimpleNamespace
from urllib.parse import quote

import pytest

from integration.backup.scenes import choose_far_schedule, make_repository
from integration.dashboard.served import Served
from integration.harness import BUSYBOX, SAMPAN, eventually, running_engine
from integration.hub.browser import Browser
from integration.updates.test_automatic import Releasing
from support.programs import program

pytestmark = pytest.mark.timeout(300)

SECRET = "hunter2-in-the-environment"
MARKUP = "<img src=x onerror=alert(1)>"
ODD_PROJECT = f"-f {MARKUP} \\'; touch pwned; $(touch pwned) #"
ODD = f"{ODD_PROJECT}/a&b"
COMPOSE = "--label=com.docker.compose."
AGE = re.compile(r"\d+ (s|min) ago")
IDLE = "exec sleep 3600"
PAGES = ("", "service?name=shop/web", "safety", f"service?name={quote(ODD)}")


@pytest.fixture(scope="module")
def night(tmp_path_factory):
    folder = tmp_path_factory.mktemp("dashboard")
    options = ("--recorder", "calm=4s", "--update-interval", "1s")
    with (
        running_engine(*options) as engine,
        Releasing() as registry,
        Served(engine.host, folder) as served,
    ):
        empty = served.read() + served.read("safety")
        live_night(engine, registry, folder)
        eventually(lambda: "it recovered" in engine.sampan("status", check=False).stdout)
        yield SimpleNamespace(engine=engine, registry=registry, served=served, empty=empty)


def live_night(engine, registry, folder):
    def run(name, *words, image=BUSYBOX, script="sh /main"):
        flags = ("-d", "--name", name, "-e", f"TOKEN={SECRET}", "--stop-signal=KILL", *words)
        engine.sampan("run", *flags, image, "sh", "-c", script)

    follows = ("-l", "org.sampan.update=minor", "-l", "org.sampan.update.monitor=1m")
    shop = (f"{COMPOSE}project=shop", f"{COMPOSE}service=web", "-m", "64m", *follows)
    run("shop-web-1", *shop, image=registry.release("web:1.4.1", "serving 1.4.1"))
    registry.release("web:1.5.0", "ERROR no such column", "exit 3")
    waits = (*follows, "-l", "org.sampan.cooldown=3d", "-v", "saved:/data", "-t")
    run("wiki", *waits, image=registry.release("wiki:2.0.0", r"-e '\033[31mred\033[0m ink'"))
    registry.release("wiki:2.1.0", "new")
    odd = (f"{COMPOSE}project={ODD_PROJECT}", f"{COMPOSE}service=a&b")
    run("odd", *odd, script=f"echo '{MARKUP}'; seq 20; echo '{MARKUP}'; exit 4")
    run("gone", script="echo last words")
    engine.sampan("volume", "create", "scratch")
    settings = ("--exclude", "scratch", "--schedule", choose_far_schedule())
    engine.sampan("backup", "--to", *make_repository(folder), *settings)
    run("late", "-v", "unsaved:/data", "-v", "scratch:/scratch", script=IDLE)
    engine.sampan("rm", "-f", "gone")
    engine.sampan("volume", "snapshot", "saved", "before-lunch")
    nightly = ("--schedule", "0 0 29 2 *", "-e", f"TOKEN={SECRET}", "nightly", BUSYBOX, "true")
    engine.sampan("job", "create", *nightly)
    engine.sampan("job", "run", "nightly")


def list_commands(page):
    return [html.unescape(text) for text in re.findall('<code class="command">(.*?)</code>', page)]


def list_said(night, *words):
    """Return the lines of a command as a page has them: without marks, and with the engine."""
    text = night.engine.sampan(*words, check=False).stdout
    lines = (line.lstrip(" ✗✓↑!→│") for line in text.splitlines())
    named = (re.sub("^sampan ", f"sampan -H {night.engine.host} ", line) for line in lines)
    return [" ".join(line.split()) for line in named if line]


def test_an_empty_engine_shows_how_to_begin(night):
    for text in ("All is well.", "Nothing is running yet", "compose up -d", "No backup is set up"):
        assert text in night.empty


def test_the_overview_matches_the_status_command(night):
    *lines, containers, _machine, _memory, _disk, _backup = list_said(night, "status")
    sentences = [line for line in lines if " why " not in line]  # the page has links for these
    page = AGE.sub("", night.served.read())
    assert sentences[0] == "1 problem"
    assert [line for line in sentences if AGE.sub("", line) not in page] == []
    assert containers.removeprefix("Containers ") in page
    assert re.search(r"shop web running web 1\.4\.1 [\d.]+ % [\d.]+ [kM]B", page)
    assert "Removed, with history gone" in page
    assert re.search(r"Disk usage by type Images.*Trash", page)


def test_a_banner_is_red_only_while_its_problem_is_open(night):
    recovered, crashed = (night.served.get(path)[1] for path in (PAGES[1], PAGES[3]))
    assert 'class="card verdict well"' in recovered
    assert "Resolved since " in recovered
    assert 'class="card verdict fault"' in crashed


def test_the_overview_is_filtered_and_sorted(night):
    def list_names(query):
        return re.findall(r'scope="row"><a [^>]*>([^<]*)<', night.served.get(query)[1])

    assert list_names("") == ["a&amp;b", "web", "late", "wiki"]
    assert list_names("?q=WIKI&page=99") == list_names("?q=2.0.0&page=x") == ["wiki"]
    eventually(lambda: list_names("?sort=memory")[-1].endswith("a&amp;b"))  # all are measured
    assert "Look for it in the history" in night.served.read("?q=nothing")


def test_the_service_page_matches_the_why_command(night):
    first, now, *rest = list_said(night, "why", "shop/web")
    page = night.served.read("service?name=shop-web-1")
    assert "failed to update from 1.4.1 to 1.5.0" in first
    assert now.startswith("Now: Up ")
    assert [line for line in (first, *rest) if line not in page] == []
    assert "64 MB limit" in page
    marks = re.findall(r'aria-label="([^"]*)" transform', night.served.get(PAGES[1])[1])
    assert any(text.startswith("failed to update") for text in marks)
    for span in ("day", "month", "hour&until=1700000000"):
        assert "What happened" in night.served.read(f"{PAGES[1]}&span={span}")


def test_logs_are_searched_in_this_run_and_in_earlier_ones(night):
    def read_logs(query):
        return night.served.get(f"service?name={query}")[1].partition('id="logs"')[2]

    assert "serving 1.4.1" in read_logs("shop/web")
    assert "(removed) </i>ERROR no such column" in read_logs("shop/web")
    assert "ERROR no <mark>such</mark> column" in read_logs("shop/web&q=SUCH")
    assert "<mark>" not in read_logs("shop/web&q=.*(")
    (number,) = re.findall(r'<option value="(\d+)"', read_logs("shop/web"))
    assert "no such column" in read_logs(f"shop/web&run={number}")
    assert ">red ink<" in read_logs("wiki"), "of a terminal, without its colours"
    assert "last words" in read_logs("gone")


@pytest.mark.parametrize(
    ("query", "status", "said"),
    [
        ("", 400, "needs a name"),
        ("name=nobody", 404, "nothing is recorded about nobody"),
        ("name=wiki&span=year", 400, "hour, day or month"),
        ("name=wiki&until=-1", 400, "must be a number"),
        ("name=wiki&run=999999", 400, "no longer kept"),
    ],
)
def test_a_wrong_address_is_explained(night, query, status, said):
    assert said in night.served.read(f"service?{query}", status)


def test_the_safety_page_shows_backups_updates_jobs_snapshots_and_the_trash(night):
    page = night.served.read("safety")
    for pattern in (
        "Some data is not backed up A restore recovers the state of",
        "1 volume or directory is not backed up",
        "backup complete",
        "unsaved ?late no backup has it yet scratch",
        r"web:1\.4\.1 → 1\.5\.0 failed, not tried again",
        r"wiki:2\.0\.0 → 2\.1\.0 waits: the cooldown ends in",
        "nightly succeeded",
        "volume rollback saved before-lunch",
        "gone container",
    ):
        assert re.search(pattern, page), page


def test_the_pages_change_nothing_and_show_no_environment(night):
    before = night.engine.log.read_text()
    pages = [night.served.get(path) for path in (*PAGES, "service?name=job+nightly")]
    assert [(status, SECRET in text) for status, text in pages] == [(200, False)] * 5

    def list_changing():  # a connection is logged at its end, which may follow the page
        asked = night.engine.log.read_text().removeprefix(before)
        return set(re.findall(r"(?:POST|PUT|DELETE) [^']*", asked))

    assert eventually(list_changing) == {"POST /grpc"}, "the list of jobs"


@pytest.mark.parametrize("shell", ["sh", "bash", "zsh", "fish"])
def test_a_command_can_be_pasted_whatever_a_name_holds(night, shell, tmp_path):
    command = list_commands(night.served.get(PAGES[3])[1])[0]
    environment = {"PATH": f"{SAMPAN.parent}:{os.environ['PATH']}", "HOME": str(tmp_path)}
    words = [program(shell), *["--no-config"] * (shell == "fish"), "-c", command]
    said = subprocess.check_output(words, env=environment, cwd=tmp_path, text=True)
    assert said.endswith(f"20\n{MARKUP}\n")
    assert not (tmp_path / "pwned").exists()


def test_access_requires_the_key_and_the_dashboard_address(night):
    served = night.served
    place = served.place
    entry = served.entry
    key = entry.partition("=")[2]
    own = {"Cookie": served.cookie}
    status, headers, _ = served.ask(entry)
    assert (status, headers["Location"], headers["Referrer-Policy"]) == (303, place, "no-referrer")
    assert {"HttpOnly", f"Path={place}", "SameSite=Lax"} <= set(headers["Set-Cookie"].split("; "))
    assert key not in str(headers)
    for target in ("/", "/?key=", "/?key=%C3%A4", place, f"{place}safety?key={key}", "/nowhere"):
        status, _, text = served.ask(target)
        assert (status, place in text) == (403, False), target
    assert served.ask(place, Cookie=f"sampan_dashboard={key}")[0] == 403
    for host, status in (("localhost:1", 200), ("[::1]", 200), ("shop.test", 403), ("a:b", 403)):
        assert served.ask(place, Host=host, **own)[0] == status, host
    for origin in ("http://127.0.0.1:1", "null"):
        assert served.ask(place, Origin=origin, **own)[0] == 403
    assert served.ask(place, "POST", **own)[0] == 405
    assert served.ask("/static/..%2Fsite.py")[0] == 404
    with socket.create_connection(("127.0.0.1", served.port)) as raw:
        raw.sendall(f"GET {entry} NONSENSE\r\n\r\n".encode())
        assert b" 400 " in raw.recv(100)
    assert served.log.read_text() == f"{served.address}\n"


@pytest.fixture(scope="module")
def browser(night):
    with Browser() as opened:
        opened.look(width=390, height=780, dark=True)
        opened.open(night.served.address)
        yield opened


def test_chromium_shows_each_page_on_a_phone_without_scripts(night, browser):
    assert browser.evaluate("location.href + document.referrer") == night.served.home
    assert browser.evaluate("document.querySelector('meta[http-equiv=refresh]').content") == "30"
    for path in PAGES:
        browser.open(night.served.home + path)
        assert browser.complaints() == []
        assert browser.evaluate("document.documentElement.scrollWidth") == 390, path
        assert browser.evaluate("document.images.length") == 0
    assert browser.evaluate("document.querySelector('h1').innerText") == ODD
    assert browser.evaluate("document.querySelector('.lines span').innerText") == MARKUP
    browser.open(night.served.home + PAGES[1])
    assert browser.evaluate("document.querySelector('.plot .mean .line').getBBox().width") > 0
    browser.submit("#logs form", q="column")
    assert browser.evaluate("document.querySelector('mark').innerText") == "column"


def test_a_small_chart_shows_its_value_under_the_pointer(night, browser, tmp_path):
    def is_measured():
        return night.engine.call("GET", "/sampan/load?since=1h&points=48")["Series"]

    eventually(is_measured)
    browser.send("Emulation.setScriptExecutionDisabled", value=False)
    # The night's dashboard keeps the history that it has read of the empty engine for a minute.
    with Served(night.engine.host, tmp_path) as served:
        browser.open(served.address)
    chart = "document.querySelector('.load .Memory[data-values]')"
    browser.evaluate(f"{chart}.scrollIntoView({{block: 'center', behavior: 'instant'}})")
    box = browser.evaluate(f"{chart}.getBoundingClientRect().toJSON()")
    values = browser.evaluate(f"{chart}.dataset.values").split("|")
    step = max(at for at, value in enumerate(values) if value)
    across = box["left"] + box["width"] * (step + 0.5) / len(values)
    browser.send("Input.dispatchMouseEvent", type="mouseMoved", x=across, y=box["top"] + 5)
    shown = eventually(lambda: browser.evaluate("document.querySelector('.tip').innerText"))
    assert re.fullmatch(rf"\d\d:\d\d: {values[step]}", shown)


def test_the_overview_refreshes_automatically_and_keeps_the_keyboard_focus(night, browser):
    browser.send("Emulation.setScriptExecutionDisabled", value=False)
    browser.open(night.served.home)
    for _ in range(5):
        browser.send("Input.dispatchKeyEvent", type="keyDown", key="Tab", windowsVirtualKeyCode=9)
    assert browser.evaluate("document.activeElement.innerText") == ODD
    night.engine.sampan("create", "--name", "newcomer", BUSYBOX)
    browser.evaluate("refresh()")
    assert "newcomer" in browser.text()
    assert browser.evaluate("document.activeElement.innerText") == ODD
    copied = browser.evaluate("document.querySelector('.copy').dataset.copy")
    assert copied == list_commands(night.served.get()[1])[0]
    night.engine.stop()
    try:
        browser.evaluate("refresh()")
        assert "Cannot connect to the Sampan daemon" in browser.text()
    finally:
        night.engine.start()
    browser.evaluate("refresh()")
    assert "newcomer" in browser.text()
    night.engine.sampan("rm", "newcomer")
    browser.send("Network.setBlockedURLs", urls=["*"])
    browser.evaluate("refresh()")
    assert "The dashboard isn't responding" in browser.text()
    assert "problem" not in browser.text()
