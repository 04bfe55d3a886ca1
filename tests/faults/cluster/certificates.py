"""New domains and a renewal: every entry node gets its own certificate, and no validation fails."""

import os
import signal
import time
from functools import partial

from integration.harness import BUSYBOX, PATIENCE
from integration.swarm.faults import QUICK, until
from sampan.engine.domains.caddy import Caddy

LIMIT_S = 30 * PATIENCE
WAIT_S = 150 * PATIENCE  # includes Caddy's own retries, to show how long a stall lasts
SHORT_LIFETIME_S = 45


def _create_site(cluster, name):
    """Create a service with a domain, and wait for each manager's certificate serial."""
    options = ("-d", *QUICK, f"--name={name}", f"--label=org.sampan.domain={name}.test")
    cluster.managers[0].sampan("service", "create", *options, BUSYBOX, "httpd", "-f")
    return [
        until(partial(cluster.read_serial, node, f"{name}.test"), WAIT_S)
        for node in cluster.managers
    ]


def _record(cluster, outcome, title, durations_s):
    failed = cluster.count_failed_validations()
    outcome.figures[title] = f"at most {max(durations_s):.1f} s, {failed} failed validations"
    outcome.check(not failed, f"{title}: validations failed")
    outcome.check(max(durations_s) < LIMIT_S, f"{title} took {list(map(round, durations_s))} s")


def add_domains(cluster, outcome, count):
    """Every second domain is the swarm's only one, so that Caddy has to start for it."""
    durations_s = []
    for number in range(count):
        started_at = time.monotonic()
        serials = _create_site(cluster, f"site{number}")
        durations_s.append(time.monotonic() - started_at)
        outcome.check(len(set(serials)) == len(serials), "nodes share a certificate")
        if number % 2:
            cluster.managers[0].sampan("service", "rm", f"site{number - 1}", f"site{number}")
            until(lambda: not any(map(_find_caddy, cluster.managers)), WAIT_S)
    _record(cluster, outcome, f"{count} new domains", durations_s)


def _find_caddy(node):
    return Caddy(node.data_root / "domains/caddy").find_pid()


def renew(cluster, outcome):
    """Caddy looks for due renewals only at its start and every ten minutes, so restart each."""
    serials = _create_site(cluster, "brief")
    time.sleep(SHORT_LIFETIME_S * 3 / 4)
    durations_s = []
    for node in cluster.managers:
        started_at = time.monotonic()
        os.kill(until(partial(_find_caddy, node)), signal.SIGTERM)
        until(lambda node=node: cluster.read_serial(node, "brief.test") not in serials, WAIT_S)
        durations_s.append(time.monotonic() - started_at)
    _record(cluster, outcome, "a renewal on each entry node", durations_s)
