"""Requests through a domain, beside the same Caddy with a plain `reverse_proxy`.

scripts/bench domains [CADDY]     CADDY: a program in place of the installed one

wrk asks by HTTPS on 16 connections, and nginx answers in a container. Beside requests a second,
Caddy's processor time for each is given, since that varies less on a busy machine.
Status 1 if a domain has become slower, or leaves too many tracking entries.
"""

import os
import re
import statistics
import sys
from pathlib import Path

from bench.speed.turns import NOISE
from integration.harness import BUSYBOX, eventually
from integration.internet.authority import WebServer
from integration.internet.counted import HOST_MOUNTS
from support.programs import program

TURNS = 7
GOAL_SHARE = 0.49  # a plain Caddy without kept connections, and 15 % more time
KNOWN_SHARE = 0.44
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
site.internal:8444 {
tls internal
reverse_proxy ADDRESS:81 {
transport http {
keepalive off
}
}
}
"""
PORTS = {"plain": 8443, "plain, no kept connections": 8444, "domain": 443}


def read_processor_s(pid):
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def run_wrk(server, port, options):
    """Return the number of requests, and how many that were in a second."""
    said = server.shell(f"{program('wrk')} -t1 -c16 {options} https://site.internal:{port}/")
    assert "Non-2xx" not in said, said
    count = int(re.search(r"(\d+) requests in", said)[1])
    return count, float(re.search(r"Requests/sec: *([\d.]+)", said)[1])


def measure(server, port, pid):
    """Return requests a second, and Caddy's microseconds for each."""
    before_s = read_processor_s(pid)
    count, rate = run_wrk(server, port, "-d2s")
    return rate, (read_processor_s(pid) - before_s) / count * 1e6


def count_entries(server):
    """Return the tracking entries for 1,000 requests a second: the live ones, and all."""
    (server.home / "pace.lua").write_text(PACE)
    _, rate = run_wrk(server, PORTS["domain"], f"-d12s -s {server.home}/pace.lua")
    # In this order: reading the table frees the expired entries.
    said = server.shell("sysctl -n net.netfilter.nf_conntrack_count; wc -l </proc/net/nf_conntrack")
    unfreed, live = map(int, said.split())
    return round(live * 1000 / rate), round(unfreed * 1000 / rate)


def render_table(results, live, unfreed):
    lines = ["| | requests a second | to plain | goal | Caddy's µs each |", "|---|---|---|---|---|"]
    plain = statistics.median(rate for rate, _ in results["plain"])
    for title, turns in results.items():
        rate, took_us = map(statistics.median, zip(*turns, strict=True))
        goal = GOAL_SHARE if title == "domain" else ""
        lines.append(f"| {title} | {rate:.0f} | {rate / plain:.2f} | {goal} | {took_us:.0f} |")
    lines.append(f"\nTracking entries at 1,000 requests a second: {live} (goal {GOAL_ENTRIES});")
    lines.append(f"{unfreed} with the expired ones that the kernel hasn't freed yet.")
    return "\n".join(lines) + "\n"


def start_site(server):
    """Start nginx with a domain, and return its container's address."""
    (server.home / "nginx.conf").write_text(NGINX)
    mounts = [f"--volume={mount}" for mount in (*HOST_MOUNTS, f"{server.home}/nginx.conf:/conf")]
    command = (program("nginx"), "-e", "stderr", "-c", "/conf")
    server.docker(
        "run",
        "-d",
        "--name=site",
        "-l",
        "org.sampan.domain=site.internal",
        *mounts,
        BUSYBOX,
        *command,
    )
    server.shell("echo 127.0.0.1 site.internal >>/etc/hosts")
    return server.inspect("site")["NetworkSettings"]["Networks"]["bridge"]["IPAddress"]


def main(caddy=""):
    with WebServer().running() as server:
        if caddy:
            server.shell(f"cp {caddy} /usr/local/bin/caddy")
        (server.home / "Caddyfile").write_text(PLAIN.replace("ADDRESS", start_site(server)))
        with server.serving(
            f"env HOME={server.home} caddy run --config {server.home}/Caddyfile"
        ) as plain:
            for port in PORTS.values():
                ask = f"curl -ks https://site.internal:{port} || true"
                eventually(lambda ask=ask: server.shell(ask) == "hello")
            live, unfreed = count_entries(server)
            results = {title: [] for title in PORTS}
            for _ in range(TURNS):
                for title, port in PORTS.items():
                    pid = server.find_caddy() if title == "domain" else plain.pid
                    results[title].append(measure(server, port, pid))
    sys.stdout.write(render_table(results, live, unfreed))
    rates = {title: statistics.median(rate for rate, _ in results[title]) for title in results}
    is_slower = rates["domain"] / rates["plain"] < KNOWN_SHARE / NOISE
    return int(is_slower or live >= GOAL_ENTRIES)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
