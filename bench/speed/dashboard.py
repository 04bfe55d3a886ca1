"""Time the dashboard's pages with 500 containers and a full recorder, and what an open one costs.

With `night`, stage a small server's month instead (some ten minutes), for pictures.
With --axe and --pictures, Chromium opens each page as well: wide, as on a phone, and dark.
"""

import argparse
import json
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.speed.dashboard_night import open_harbour
from faults.recorder import fill
from integration.dashboard.served import Served
from integration.harness import BUSYBOX, eventually, running_engine
from integration.hub.browser import Browser

LIMIT_MS = 200
LIMIT_SHARE = 1.0
REFRESH_S = 15
MOST_BYTES = 150_000
LOOP = "service?name=shop/s0"
WELL = "service?name=shop/s77"
CROWD = f"""? ?sort=memory&page=2 {WELL}&span=hour {WELL}&span=day {WELL}&span=month
    {WELL}&q=line+49 {LOOP}&span=month {LOOP}&q=nowhere safety"""
WEB = "service?name=shop/web"
NIGHT = f"? ?q=nothing {WEB} {WEB}&span=month&q=error service?name=wiki service?name=none safety"
PHONE = {"width": 390, "height": 780}
VIEWS = {"wide": {}, "dark": {"dark": True}, "phone": PHONE, "dark-phone": {**PHONE, "dark": True}}


def read_cpu_ms(process):
    """Return a process's CPU time, with that of its ended threads."""
    return 1000 * time.clock_gettime(~process.pid << 3 | 2)  # as clock_getcpuclockid(3) makes it


def start_service(engine, number):
    labels = {"com.docker.compose.project": "shop", "com.docker.compose.service": f"s{number}"}
    script = f"seq {9000 if number == 77 else 1} | sed 's/^/a log with line /'; exec sleep 9999"
    host = {"Binds": [f"data-{number}:/data"], "Memory": 64 << 20}
    body = {"Image": BUSYBOX, "Cmd": ["sh", "-c", script], "Labels": labels, "HostConfig": host}
    made = engine.call("POST", f"/containers/create?name=shop-s{number}-1", body)
    engine.call("POST", f"/containers/{made['Id']}/start")


def time_request(engine, served, path):
    """Return the milliseconds of a request: wall-clock, of the dashboard, of the engine."""

    def read_all():
        return 1000 * time.perf_counter(), read_cpu_ms(served.process), read_cpu_ms(engine.process)

    before = read_all()
    assert served.get(path)[0] == 200, served.read(path)
    return [end - start for start, end in zip(before, read_all(), strict=True)]


def time_pages(engine, served):
    """Print a row for each page, and yield those that are too slow."""
    sys.stdout.write("  first ms dashboard    engine  later ms dashboard    engine\n")
    for path in CROWD.split():
        first, *later = (time_request(engine, served, path) for _ in range(6))
        figures = [*first, *map(statistics.median, zip(*later, strict=True))]
        sys.stdout.write("".join(f"{figure:10.0f}" for figure in figures) + f"  {path}\n")
        if max(figures[0], figures[3]) > LIMIT_MS:
            yield f"{path}: over {LIMIT_MS} ms"


def measure_share(engine, seconds, work):
    """Return the engine's percent of a core while `work` is done at each refresh."""
    begun_s = time.monotonic()
    before_ms = read_cpu_ms(engine.process)
    while time.monotonic() < begun_s + seconds:
        work()
        time.sleep(REFRESH_S)
    return (read_cpu_ms(engine.process) - before_ms) / 10 / (time.monotonic() - begun_s)


def look_at(served, paths, given):
    """Open each page in each view, save its picture, and yield what axe-core finds."""
    with Browser() as browser:
        browser.send("Emulation.setScriptExecutionDisabled", value=False)
        browser.open(served.address)
        for number, path in enumerate(paths.split()):
            browser.open(f"{served.home}{path}{'&' if '?' in path else '?'}still=1")
            if given.axe:
                browser.evaluate(given.axe.read_text())
            for view, settings in VIEWS.items():
                browser.look(**settings)
                width = browser.evaluate("document.documentElement.scrollWidth")
                if width > settings.get("width", 1280):
                    yield f"{path}, {view}: wider than the window"
                if given.pictures:
                    given.pictures.mkdir(exist_ok=True)
                    picture = browser.picture(whole=True)
                    (given.pictures / f"{given.scene}-{number}-{view}.png").write_bytes(picture)
                script = "axe.run().then(found => found.violations)" if given.axe else "[]"
                for violation in browser.evaluate(script):
                    targets = json.dumps([node["target"] for node in violation["nodes"][:3]])
                    yield f"{path}, {view}: {violation['id']} at {targets}"


def run_crowd(given):
    with running_engine("--log-level", "info") as engine:
        engine.stop()
        fill(engine.home / "data/recorder.db")
        engine.start()
        with ThreadPoolExecutor(2) as threads:
            list(threads.map(lambda number: start_service(engine, number), range(given.containers)))
        idle = measure_share(engine, given.seconds, lambda: None)
        with Served(engine.host, engine.home) as served:
            eventually(lambda: "Measured" in served.read() or time.sleep(1))
            share = measure_share(engine, given.seconds, served.get)
        sys.stdout.write(f"engine: {idle:.2f} % of a core, {share:.2f} % with the overview open\n")
        if share - idle >= LIMIT_SHARE:
            yield "an open overview costs too much"
        with Served(engine.host, engine.home) as served:  # one that has kept no answer
            time.sleep(5)
            yield from time_pages(engine, served)
            if given.axe or given.pictures:
                yield from look_at(served, CROWD, given)


def run_night(given):
    with open_harbour() as server:
        folder = server.home / "client"
        server.sampan("context", "create", "harbour", "--docker", f"host={server.host}")
        (folder / "config.json").write_text('{"currentContext": "harbour"}')  # short commands
        with Served("", folder) as served:
            if given.readme:
                with Browser() as browser:
                    browser.look(width=1200, height=920)
                    browser.open(served.address)
                    browser.open(served.home + WEB)
                    if given.readme.write_bytes(browser.picture()) > MOST_BYTES:
                        yield f"{given.readme} is too large"
            else:
                yield from look_at(served, NIGHT, given)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="scripts/bench dashboard", description=__doc__)
    parser.add_argument("scene", nargs="?", choices=("crowd", "night"), default="crowd")
    parser.add_argument("--containers", type=int, default=500)
    parser.add_argument("--seconds", type=int, default=300, help="idle, and with an open overview")
    parser.add_argument("--axe", type=Path, help="axe.min.js of the npm package axe-core")
    parser.add_argument("--pictures", type=Path, help="a folder for screenshots")
    parser.add_argument("--readme", type=Path, help="with night: only write the README's picture")
    arguments = parser.parse_args()
    faults = list((run_night if arguments.scene == "night" else run_crowd)(arguments))
    sys.stdout.write("\n".join([*faults, f"{len(faults)} faults\n"]))
    sys.exit(bool(faults))
