"""Requests through a domain, compared with the same Caddy with a plain `reverse_proxy`.

scripts/bench domains [CADDY]     CADDY: a program in place of the installed one

wrk asks by HTTPS on 16 connections, and nginx answers in a container. Besides requests a second,
Caddy's CPU time for each is given, since that varies less on a busy machine.
Status 1 if a domain has become slower, or leaves too many tracking entries.
"""

import os
import re
import statistics
import sys
from pathlib import Path

from bench.speed.rounds import NOISE, order
from integration.harness import BUSYBOX, eventually
from integration.internet.authority import WebServer
from integration.internet.counted import HOST_MOUNTS
from support.programs import program

TURNS = 15
GOAL_ENTRIES = 2000  # at 1,000 requests a second
PACE = "function delay() return 15 end"  # milliseconds between a connection's requests
NGINX = """daemon off; user root; pid /tmp/pid; events {}
http { access_log off; client_body_temp_path /tmp; proxy_temp_path /tmp; fastcgi_temp_path /tmp;
    uwsgi_temp_path /tmp; scgi_temp_path /tmp;
    server { listen 80; listen 81; return 200 hello; } }"""
# Port 81 keeps that row's ended connections, which are tracked for minutes, out of a domain's way.
PLAIN = """{
admin off
skip_install_trust
auto_https disable_redirects
}
site.internal:8443 {
tls internal
reverse_proxy ADDRESS:80
}
site.internal:8445 {
tls internal
log {
output file DIRECTORY/access.log
}
reverse_proxy ADDRESS:80
}
site.internal:8444 {
tls internal
reverse_proxy ADDRESS:81 {
transport http {
keepalive off
}
}
}
"""
PLAIN_ROW = "plain"
LOGGED_ROW = "plain, with an access log"
DEFAULT_ROW = "domain"
KEEPALIVE_ROW = "domain, with keep-alive"
ADDRESSES = {
    PLAIN_ROW: "site.internal:8443",
    LOGGED_ROW: "site.internal:8445",
    "plain, without keep-alive": "site.internal:8444",
    DEFAULT_ROW: "site.internal",
    KEEPALIVE_ROW: "pooled.internal",
}
# The lowest ratio of a row to a baseline. 0.49 is plain Caddy without keep-alive, plus 15% time.
GOALS = {
    (DEFAULT_ROW, PLAIN_ROW): 0.49,
    (KEEPALIVE_ROW, PLAIN_ROW): 0.6,
    (KEEPALIVE_ROW, LOGGED_ROW): 0.75,
}
KNOWN_MISSES = {(DEFAULT_ROW, PLAIN_ROW): 0.44}


def read_cpu_s(pid):
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def run_wrk(server, address, options):
    """Return the number of requests, and how many that were in a second."""
    said = server.shell(f"{program('wrk')} -t1 -c16 {options} https://{address}/")
    assert "Non-2xx" not in said, said
    count = int(re.search(r"(\d+) requests in", said)[1])
    return count, float(re.search(r"Requests/sec: *([\d.]+)", said)[1])


def measure(server, address, pid):
    """Return requests a second, and Caddy's microseconds for each."""
    before_s = read_cpu_s(pid)
    count, rate = run_wrk(server, address, "-d1s")
    return rate, (read_cpu_s(pid) - before_s) / count * 1e6


def count_entries(server):
    """Return the tracking entries for 1,000 requests a second: the live ones, and all."""
    (server.home / "pace.lua").write_text(PACE)
    _, rate = run_wrk(server, ADDRESSES[DEFAULT_ROW], f"-d12s -s {server.home}/pace.lua")
    # In this order: reading the table frees the expired entries.
    said = server.shell("sysctl -n net.netfilter.nf_conntrack_count; wc -l </proc/net/nf_conntrack")
    unfreed, live = map(int, said.split())
    return round(live * 1000 / rate), round(unfreed * 1000 / rate)


def compute_ratio(results, title, baseline):
    """Return the median of the rounds' throughput ratios."""
    pairs = zip(results[title], results[baseline], strict=True)
    return statistics.median(rate / baseline_rate for (rate, _), (baseline_rate, _) in pairs)


def render_ratio(results, title, baseline):
    ratio = round(compute_ratio(results, title, baseline), 2)
    if goal := GOALS.get((title, baseline)):
        return f"{ratio:.2f} (goal {goal}{', missed' if ratio < goal else ''})"
    return f"{ratio:.2f}"


def render_table(results, live, unfreed):
    lines = ["| | requests per second | to plain | to plain with a log | Caddy's µs per request |"]
    lines.append("|---|---|---|---|---|")
    for title, turns in results.items():
        rate, took_us = map(statistics.median, zip(*turns, strict=True))
        ratios = [render_ratio(results, title, baseline) for baseline in (PLAIN_ROW, LOGGED_ROW)]
        lines.append(f"| {title} | {rate:.0f} | {' | '.join(ratios)} | {took_us:.0f} |")
    lines.append(f"\nTracking entries at 1,000 requests a second: {live} (goal {GOAL_ENTRIES});")
    lines.append(f"{unfreed} with the expired ones that the kernel hasn't freed yet.")
    return "\n".join(lines) + "\n"


def start_site(server, name, *options):
    """Start nginx with a domain, and return its container's address."""
    mounts = [f"--volume={mount}" for mount in (*HOST_MOUNTS, f"{server.home}/nginx.conf:/conf")]
    command = (program("nginx"), "-e", "stderr", "-c", "/conf")
    label = f"--label=org.sampan.domain={name}.internal"
    server.docker("run", "-d", f"--name={name}", label, *options, *mounts, BUSYBOX, *command)
    server.shell(f"echo 127.0.0.1 {name}.internal >>/etc/hosts")
    return server.inspect(name)["NetworkSettings"]["Networks"]["bridge"]["IPAddress"]


def main(caddy=""):
    with WebServer().running() as server:
        if caddy:
            server.shell(f"cp {caddy} /usr/local/bin/caddy")
        (server.home / "nginx.conf").write_text(NGINX)
        start_site(server, "pooled", "--label=org.sampan.domain.keepalive=true")
        caddyfile = PLAIN.replace("ADDRESS", start_site(server, "site"))
        (server.home / "Caddyfile").write_text(caddyfile.replace("DIRECTORY", str(server.home)))
        with server.serving(
            f"env HOME={server.home} caddy run --config {server.home}/Caddyfile"
        ) as plain:
            for address in ADDRESSES.values():
                ask = f"curl -ks https://{address} || true"
                eventually(lambda ask=ask: server.shell(ask) == "hello")
            live, unfreed = count_entries(server)
            results = {title: [] for title in ADDRESSES}
            for number in range(TURNS):
                for title in order(list(ADDRESSES), number):
                    pid = plain.pid if title.startswith(PLAIN_ROW) else server.find_caddy()
                    results[title].append(measure(server, ADDRESSES[title], pid))
    sys.stdout.write(render_table(results, live, unfreed))
    is_slower = any(
        compute_ratio(results, *rows) < expected / NOISE
        for rows, expected in (GOALS | KNOWN_MISSES).items()
    )
    return int(is_slower or live >= GOAL_ENTRIES)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
