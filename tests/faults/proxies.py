"""Updates of gunicorn behind real Traefik, Caddy and nginx, under load and under kills."""

import http.client
import random
import tempfile
import threading
import time
from collections import Counter
from contextlib import closing, contextmanager
from pathlib import Path

from faults.outcome import Outcome, check_log, eventually
from faults.updates import APP, FOLDERS, Site, connect, fetch
from integration.harness import BUSYBOX, running_engine
from support.ports import find_free_port
from support.programs import CONDA, program

SYSTEM = ", ".join(f"{folder}:{folder}:ro" for folder in FOLDERS)
SHOP = f"{SYSTEM}, {APP.with_name('shop.py')}:/shop.py:ro"
HEALTH = "healthcheck: {test: '/bin/wget -qO- 127.0.0.1'}"
# gunicorn's default closes each connection
CLOSING = ""
KEEPING = "--threads 4 --keep-alive 120"
NGINX = """daemon off; user root; pid /tmp/pid; events {}
http { access_log off; server { listen 80; location / { proxy_pass http://web; } }
  client_body_temp_path /tmp/1; proxy_temp_path /tmp/2; fastcgi_temp_path /tmp/3;
  uwsgi_temp_path /tmp/4; scgi_temp_path /tmp/5; }
"""
CADDY = "{{\nadmin off\n}}\nhttp://:{} {{\nbind {}\nreverse_proxy {}\n}}\n"


class ProxiedSite(Site):
    """gunicorn behind `proxies`. Those that end in "-host" are in the host's network."""

    def __init__(self, engine, folder, proxies, *, server=CLOSING):
        super().__init__(engine, folder)
        published = find_free_port()
        self.ports = [find_free_port() for _ in proxies]
        self.proxies = proxies
        self.server = server
        labels = "traefik.enable=true, 'traefik.http.routers.web.rule=PathPrefix(`/`)', "
        labels += "traefik.http.services.web.loadbalancer.server.port=80"
        lines = [
            "name: site\nservices:",
            f"  web: {{image: app, volumes: [{SHOP}], command: /usr/bin/python3 /shop.py {server},",
            f"    ports: ['127.0.0.1:{published}:80'], labels: [{labels}], {HEALTH},",
            "    x-sampan: {update: rolling}}",
        ]
        for name, port in zip(proxies, self.ports, strict=True):
            kind, _, on_host = name.partition("-")
            door = ("127.0.0.1", port) if on_host else ("0.0.0.0", 80)
            target = f"127.0.0.1:{published}" if on_host else "web:80"
            (folder / name).write_text(
                NGINX if kind == "nginx" else CADDY.format(*door[::-1], target)
            )
            mounts = f"{SYSTEM}, ./{name}:/config:ro"
            command = f"{program('nginx')} -e stderr -c /config"
            if kind == "caddy":
                command = f"{program('caddy')} run --adapter caddyfile --config /config"
            if kind == "traefik":
                mounts = (
                    f"{SYSTEM}, {CONDA}/traefik:/traefik:ro, {engine.socket}:/var/run/docker.sock"
                )
                command = "/traefik --entrypoints.web.address={}:{}".format(*door)
                command += " --global.checknewversion=false"
                command += " --providers.docker.exposedbydefault=false"
            way = "network_mode: host" if on_host else f"ports: ['127.0.0.1:{port}:80']"
            lines.append(
                f"  {name}: {{image: {BUSYBOX}, volumes: [{mounts}], command: '{command}', {way},"
                " depends_on: [web], stop_signal: KILL}"
            )
        self.file.write_text("\n".join(lines))

    def begin(self):
        self.release("1")
        # Traefik lists the containers before it subscribes to events. It would never route to a
        # container that becomes healthy in between.
        self.compose("up", "-d", "--wait", "web")
        self.compose("up", "-d")
        is_served = eventually(lambda: set(self.ask()) == {"1"}, 90)
        assert is_served, f"{self.ask()}\n{self.compose('logs').stdout}"


@contextmanager
def load(site, outcome, rate):
    """Send `rate` requests a second to each proxy, every other one a POST, which none repeats.

    A server that keeps connections reads them no more while it exits. A POST can meet that moment
    under any engine, so such losses are only counted.

    Yields, by proxy and version, the times of the answers.
    """
    done = threading.Event()
    answers = {name: {} for name in site.proxies}

    def repeat(name, port, method):
        while not done.wait(2 / rate):
            try:
                with closing(connect(port)) as connection:
                    version = fetch(connection, method=method).decode()
                answers[name].setdefault(version, []).append(time.time())
            except (OSError, http.client.HTTPException) as error:
                if method == "POST" and site.server == KEEPING:
                    outcome.figures[f"POSTs lost through {name}"] += 1
                    continue
                outcome.faults.append(f"{time.strftime('%X')} {method} through {name}: {error!r}")

    ways = zip(site.proxies, site.ports, strict=True)
    threads = [
        threading.Thread(target=repeat, args=(*way, method))
        for way in ways
        for method in ("GET", "POST")
    ]
    for thread in threads:
        thread.start()
    try:
        yield answers
    finally:
        done.set()
        for thread in threads:
            thread.join()
        for name, times in answers.items():
            outcome.figures[f"requests through {name}"] = sum(map(len, times.values()))


def update_behind_proxies(site, versions, rate):
    outcome = Outcome()
    serving = "1"
    switches = {}
    lasted = []
    site.begin()
    with load(site, outcome, rate) as answers:
        for version in versions:
            site.release(version)
            with site.spawn("up", "-d") as client:
                said = {line.split()[-1]: time.time() for line in client.stderr if line.strip()}
                outcome.check(client.wait() == version.startswith("bad"), f"{version}: {said}")
            if b"Replaced" in said:
                switches[serving] = said[b"Switched"]
                serving = version
                lasted.append(said[b"Replaced"] - said[b"Switched"])
            outcome.check(set(site.ask()) == {serving}, f"after {version}: {site.ask()}")
    outcome.figures["updates"] = len(versions)
    for name, times in answers.items():
        lag_s = max(times[old][-1] - moment for old, moment in switches.items() if old in times)
        outcome.figures[f"last old answer through {name}, s after the switch"] = round(lag_s, 1)
    outcome.figures["end of the update, s after the switch"] = round(max(lasted), 1)
    return outcome


def kill_behind_proxies(site, kills, seed, rate):
    outcome = Outcome()
    chance = random.Random(seed)
    faults = []
    site.begin()

    def is_settled():
        followers = int(site.engine.call("GET", "/info")["NEventsListener"])
        has_all = followers == sum(name.startswith("traefik") for name in site.proxies)
        return has_all and site.count_containers() == len(site.proxies) + 1

    with load(site, outcome, rate):
        site.release("2")
        span_s = site.measure("up", "-d")
        for version in map(str, range(3, 3 + kills)):
            site.release(version)
            site.kill_during(("up", "-d"), chance.uniform(0, span_s))
            outcome.check(eventually(is_settled, 120), f"{version}: the update doesn't end")
            faults.append("completed" if site.ask()[0] == version else "undone")
            site.compose("up", "-d")
            outcome.check(set(site.ask()) == {version}, f"after {version}: {site.ask()}")
    outcome.figures.update(Counter(faults), kills=kills)
    if "caddy" in site.proxies:
        lookups = site.compose("logs", "caddy").stdout.count('"msg":"dial tcp: lookup web')
        outcome.figures["failed lookups in caddy's log"] = lookups
    return outcome


def soak_proxies(work, proxies):
    """Do `work` on a site with each kind of server, and join the outcomes."""
    joined = Outcome()
    for title, server in (("closing", CLOSING), ("keep-alive", KEEPING)):
        with tempfile.TemporaryDirectory() as folder, running_engine() as engine:
            site = ProxiedSite(engine, Path(folder), proxies, server=server)
            outcome = work(site)
            check_log(engine, outcome)
        joined.add(f"gunicorn, {title}", outcome)
    return joined


def soak_proxied_updates(count):
    versions = [f"bad{n}" if n % 4 == 1 else str(n) for n in range(2, count + 2)]
    proxies = ("traefik", "caddy", "nginx", "traefik-host", "caddy-host")
    return soak_proxies(lambda site: update_behind_proxies(site, versions, 20), proxies)


def soak_proxied_kills(count, seed):
    proxies = ("traefik", "caddy", "nginx", "caddy-host")
    return soak_proxies(lambda site: kill_behind_proxies(site, count, seed, 10), proxies)
