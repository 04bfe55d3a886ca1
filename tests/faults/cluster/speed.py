"""Throughput and latency of a service's domain, relative to a container's on the same node."""

import re
import statistics
import subprocess

from integration.harness import BUSYBOX
from integration.internet.counted import HOST_MOUNTS
from integration.swarm.faults import until
from support.programs import program

TURNS = 15  # many short ones, because the machine's speed drifts
NGINX = """daemon off; user root; pid /tmp/pid; events {}
http { access_log off; client_body_temp_path /tmp; proxy_temp_path /tmp; fastcgi_temp_path /tmp;
    uwsgi_temp_path /tmp; scgi_temp_path /tmp; server { listen 80; return 200 hello; } }"""
BASELINE = "container.test"
TITLES = {
    BASELINE: "a container on one server",
    "node1.test": "a task on the entry node",
    "node2.test": "a task on another node",
}
_MILLISECONDS = {"us": 0.001, "ms": 1, "s": 1000}


def _start_sites(cluster):
    entry = cluster.managers[0]
    config = cluster.home / "nginx.conf"
    config.write_text(NGINX)
    (cluster.home / "hosts").write_text(f"{entry.address} {' '.join(TITLES)}\n")
    paths = [config, *(mount.partition(":")[0] for mount in HOST_MOUNTS)]
    mounts = [f"--mount=type=bind,src={path},dst={path},readonly" for path in paths]
    nginx = (*mounts, BUSYBOX, program("nginx"), "-e", "stderr", "-c", str(config))
    entry.sampan("run", "-d", f"--label=org.sampan.domain={BASELINE}", *nginx)
    for node in cluster.nodes:
        label = f"--label=org.sampan.domain={node.name}.test"
        entry.sampan("service", "create", label, f"--constraint=node.hostname=={node.name}", *nginx)
    for name in TITLES:
        until(lambda name=name: cluster.fetch(entry, name) == (200, "hello"), 120)


def _run_wrk(cluster, name, connections):
    """Return the requests per second, and the median latency in milliseconds."""
    script = 'mount --bind "$0" /etc/hosts && exec "$@"'
    private_hosts = ["unshare", "--mount", "sh", "-c", script, cluster.home / "hosts"]
    wrk = [program("wrk"), "-t1", f"-c{connections}", "-d1s", "--latency", f"https://{name}/"]
    with cluster.as_visitor():
        report = subprocess.check_output([*private_hosts, *wrk], text=True)
    assert "Non-2xx" not in report, report
    assert "Socket errors" not in report, report
    latency, unit = re.search(r"50% +([\d.]+)(\w+)", report).groups()
    rate = re.search(r"Requests/sec: *([\d.]+)", report)[1]
    return float(rate), float(latency) * _MILLISECONDS[unit]


def measure(cluster, outcome):
    """Measure throughput on 16 connections, and latency on one."""
    _start_sites(cluster)
    rates = {name: [] for name in TITLES}
    latencies = {name: [] for name in TITLES}
    for turn in range(TURNS):
        for name in sorted(TITLES, reverse=bool(turn % 2)):
            rates[name].append(_run_wrk(cluster, name, 16)[0])
            latencies[name].append(_run_wrk(cluster, name, 1)[1])
    for name, title in TITLES.items():
        outcome.figures[title] = (
            f"{statistics.median(rates[name]):.0f} requests/s ({_compute_ratio(rates, name):.2f}), "
            f"{statistics.median(latencies[name]):.2f} ms ({_compute_ratio(latencies, name):.2f})"
        )


def _compute_ratio(results, name):
    pairs = zip(results[name], results[BASELINE], strict=True)
    return statistics.median(value / baseline for value, baseline in pairs)
