"""Take the manual's screenshots of the hub and the dashboard, and write them to docs/images."""

import argparse
import tempfile
from pathlib import Path

from bench.speed import dashboard, hub_pages
from integration.harness import ROOT, eventually
from integration.hub.browser import Browser

IMAGES = ROOT / "docs/images"
HUB_PAGES = {
    "hub-admin.png": ("/admin", {"height": 900}),
    "hub-builds.png": (f"{hub_pages.API}/builds", {"height": 800}),
    "hub-phone.png": (hub_pages.API, hub_pages.VIEWS["phone"]),
    "hub-repository.png": (hub_pages.API, {"height": 900}),
    "hub-tags.png": (f"{hub_pages.API}/tags", {"height": 520}),
    "hub-tags-dark.png": (f"{hub_pages.API}/tags", {"height": 700, "dark": True}),
}


def capture_hub():
    with (
        tempfile.TemporaryDirectory(prefix="sampan-screenshots-") as home,
        hub_pages.open_company_hub(Path(home)) as (hub, administrator),
        Browser() as browser,
    ):
        eventually(lambda: "being counted" not in administrator.open("/admin"))
        site = f"http://{hub.address}"
        for name, value in administrator.cookies.items():
            browser.send("Network.setCookie", name=name, value=value, url=site)
        for file, (path, view) in HUB_PAGES.items():
            browser.look(**view)
            browser.open(site + path)
            (IMAGES / file).write_bytes(browser.picture())


def capture_dashboard():
    options = argparse.Namespace(readme=IMAGES / "dashboard.png", axe=None, pictures=None)
    if problems := list(dashboard.run_night(options)):
        raise SystemExit("\n".join(problems))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="scripts/screenshots", description=__doc__)
    parser.add_argument("only", nargs="?", choices=("hub", "dashboard"))
    only = parser.parse_args().only
    if only != "dashboard":
        capture_hub()
    if only != "hub":
        capture_dashboard()
