"""Time each page of a hub with 2,000 repositories: its first request after a start, and later ones.

With --axe and --pictures, Chromium opens each page as well: wide, as on a phone, and dark.
"""

import argparse
import json
import statistics
import sys
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

from integration.hub import company_hub
from integration.hub.browser import Browser
from integration.hub.hubs import running_hub
from sampan.hub.accounts.passwords import Passwords
from sampan.hub.config import HubConfig
from sampan.hub.tables import open_database
from sampan.lib.concurrency.workers import Workers
from unit.hub.contents.test_pages import write_report
from unit.hub.whole import PASSWORD, Visitor

LIMIT_MS = 200
API = "/r/crew/api"
SIGNED_OUT = f"""/ /explore?q=api /u/crew {API} {API}/tags /login /signup /forgot /nowhere"""
SIGNED_IN = f"""
    /admin /admin/users /admin/users/anton /admin/audit /admin/audit?actor=priya /admin/copies
    / /explore /explore?q=api /packages?q=openssl /new /organisations/new
    {API}/tags {API}/tags?sort=-version&page=3 {API} {API}/tags/prod {API}/tags/prod/packages
    {API}/builds {API}/builds/27 {API}/builds/settings {API}/webhooks {API}/webhooks/1
    {API}/webhooks/1/deliveries/1-4 {API}/collaborators {API}/rules {API}/settings
    /u/crew/settings /u/crew /u/crew?filter=api /u/crew/members /u/crew/teams /u/crew/teams/backend
    /u/crew/rules /u/crew/tokens /u/crew/activity
    /settings /settings/codes /settings/tokens /u/mei /u/mei/rules /u/mei/activity"""
VIEWS = {"wide": {}, "phone": {"width": 390, "height": 780}, "dark": {"dark": True}}


def prepare(home):
    """Fill the hub's root, unless an earlier run did, and write a report of a vulnerability."""
    if not (home / "root").exists():
        database = open_database(HubConfig(root=home / "root"), Workers())
        database.write_now(lambda c: company_hub.fill(c, Passwords().hash(PASSWORD)))
        database.close()
    (home / "report.json").write_text(write_report("DSA-1", "openssl", "3.0.12-1"))


def time_request(visitor, path):
    """Return the milliseconds of one request, in wall-clock time and in CPU time of the hub."""

    def read_both():
        threads = Path(f"/proc/{visitor.hub.process.pid}/task").glob("*/schedstat")
        return time.perf_counter_ns(), sum(int(thread.read_text().split()[0]) for thread in threads)

    before = read_both()
    assert visitor.open(path).status == (404 if path == "/nowhere" else 200), path
    return [(end - start) / 1e6 for start, end in zip(before, read_both(), strict=True)]


def time_pages(visitor, paths):
    """Print a row for each page, and return the longest wall-clock time."""
    longest = 0
    for path in paths.split():
        first, *later = (time_request(visitor, path) for _ in range(4))
        figures = [*first, *map(statistics.median, zip(*later, strict=True))]
        sys.stdout.write("".join(f"{figure:10.0f}" for figure in figures) + f"  {path}\n")
        longest = max(longest, first[0], figures[2])
    return longest


def look_at(browser, visitor, paths, given):
    """Open each page in each view, save its picture, and yield what axe-core finds."""
    site = f"http://{visitor.hub.address}"
    for name, value in visitor.cookies.items():
        browser.send("Network.setCookie", name=name, value=value, url=site)
    for path in paths.split():
        browser.open(site + path)
        if given.axe:
            browser.evaluate(given.axe.read_text())
        for view, settings in VIEWS.items():
            browser.look(**settings)
            width = browser.evaluate("document.documentElement.scrollWidth")
            if width > settings.get("width", 1280):
                yield f"{path}, {view}: wider than the window"
            if given.pictures:
                who = "in" if "sampan_session" in visitor.cookies else "out"
                name = f"{view}-{who}{path.replace('/', '_')}.png"
                given.pictures.mkdir(exist_ok=True)
                (given.pictures / name).write_bytes(browser.picture(whole=True))
            if given.axe:
                for violation in browser.evaluate("axe.run().then(found => found.violations)"):
                    targets = json.dumps([node["target"] for node in violation["nodes"][:3]])
                    yield f"{path}, {view}: {violation['id']} at {targets}"


@contextmanager
def open_company_hub(home):
    """Yield the filled hub and its signed-in administrator."""
    prepare(home)
    options = ["--vulnerability-db", home / "report.json", "--gc-interval", "0"]
    options += ["--public-url", "http://hub.example.org", "--builder", f"unix://{home}/unused"]
    with running_hub(home, *options) as hub:
        mei = Visitor(hub, "mei")
        mei.send(f"{API}/builds/source", url="https://git.example.org/crew/api.git")
        yield hub, mei


def run(home, given):
    with open_company_hub(home) as (hub, mei):
        stranger = Visitor(hub)
        hub.stop()
        hub.start()
        hub.get("/static/hub.css")  # waits until the pages are loaded
        sys.stdout.write("  first ms    CPU ms  later ms    CPU ms\n")
        longest = max(time_pages(mei, SIGNED_IN), time_pages(stranger, SIGNED_OUT))
        sys.stdout.write(f"longest: {longest:.0f} ms of {LIMIT_MS} allowed\n")
        faults = []
        if given.axe or given.pictures:
            with Browser() as browser:
                browser.send("Emulation.setScriptExecutionDisabled", value=False)
                faults += look_at(browser, stranger, SIGNED_OUT, given)
                faults += look_at(browser, mei, SIGNED_IN, given)
            sys.stdout.write("\n".join([*faults, f"{len(faults)} faults in Chromium\n"]))
    return longest > LIMIT_MS or bool(faults)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="scripts/bench hub-pages", description=__doc__)
    parser.add_argument("--axe", type=Path, help="axe.min.js of the npm package axe-core")
    parser.add_argument("--pictures", type=Path, help="a folder for screenshots")
    parser.add_argument("--home", type=Path, help="a folder that keeps the hub for the next run")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="sampan-hub-pages-") as scratch:
        sys.exit(run(arguments.home or Path(scratch), arguments))
