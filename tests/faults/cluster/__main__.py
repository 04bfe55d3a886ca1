"""A site on three managers and a worker: certificates, deploys and lost nodes under traffic.

Exits with status 1 if a check fails, and then keeps the logs of the daemons, Caddy and the CA.
The round `speed` runs only on request.
"""

import argparse
import shutil
import sys
import tempfile
import traceback
from pathlib import Path

from faults.cluster import certificates, events, speed
from faults.cluster.shop import SERVICE, Shop
from faults.outcome import Outcome, check_log
from integration.swarm.entry_lab import open_entry_lab
from support.programs import CONDA

# Each round has its own swarm, with these settings.
ROUNDS = {
    "certificates": {},
    "renewal": {"lifetime_s": certificates.SHORT_LIFETIME_S},
    "deploys": {},
    "failures": {},
    "speed": {"size": 2, "managers": 1},
}


def run_deploys(cluster, outcome):
    shop = Shop(cluster)
    shop.open()
    for order in ("start-first", "stop-first"):
        events.update(shop, outcome, order)
        events.deploy_broken_release(shop, outcome, order)
    events.scale(shop, outcome)
    for node in cluster.nodes[-2:]:
        events.drain_node(shop, outcome, node)
    shop.scale(1)
    single = Outcome()
    for order in ("start-first", "stop-first"):
        events.update(shop, single, order)
    events.deploy_broken_release(shop, single)
    host = next(node for node in cluster.nodes if cluster.swarm.containers(node, SERVICE))
    events.drain_node(shop, single, host)
    outcome.add("one replica", single)


def run_failures(cluster, outcome):
    shop = Shop(cluster)
    shop.open()
    for node in cluster.nodes:
        events.cut_node(shop, outcome, node)
    events.lose_quorum(shop, outcome)
    for node in cluster.managers[:2]:
        events.kill_daemon(shop, outcome, node)


def run_round(name, options):
    work = {
        "certificates": lambda *arguments: certificates.add_domains(*arguments, options.domains),
        "renewal": certificates.renew,
        "deploys": run_deploys,
        "failures": run_failures,
        "speed": speed.measure,
    }[name]
    outcome = Outcome()
    with open_entry_lab(**ROUNDS[name], seed=options.seed) as cluster:
        try:
            work(cluster, outcome)
        except (AssertionError, RuntimeError, OSError):
            outcome.faults.append(traceback.format_exc())
        for node in cluster.nodes:
            check_log(node, outcome)
        if outcome.faults:
            outcome.figures["logs"] = keep_logs(cluster.home)
    return outcome


def keep_logs(home):
    directory = Path(tempfile.mkdtemp(prefix="sampan-cluster-logs-"))
    for pattern in ("*.log", "*/*.log", "*/data/domains/**/*.log"):
        for path in home.glob(pattern):
            shutil.copy(path, directory / "-".join(path.relative_to(home).parts))
    return directory


def main():
    parser = argparse.ArgumentParser(prog="scripts/reliability cluster", description=__doc__)
    parser.add_argument("--only", nargs="+", choices=ROUNDS, default=list(ROUNDS)[:-1])
    parser.add_argument("--domains", type=int, default=20, help="the number of new domains")
    parser.add_argument("--seed", type=int, default=1, help="for the order of the DNS records")
    options = parser.parse_args()
    if not (CONDA / "caddy").exists():
        print("conda-forge's Caddy is not installed, so all nodes use Debian's")
    has_failed = False
    for name in options.only:
        outcome = run_round(name, options)
        lines = [f"{title}: {figure}" for title, figure in outcome.figures.items()]
        lines += [f"FAILED: {fault}" for fault in outcome.faults]
        print(name, *lines, sep="\n  ", flush=True)
        has_failed |= bool(outcome.faults)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
