"""Take real applications through upgrades, rollbacks and restores, and check their data."""

import argparse
import logging
import os
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from faults.apps.applications import APPLICATIONS
from faults.apps.browser import Browser
from faults.apps.images import ensure_archive
from faults.apps.prebuilt import PREBUILT_APPLICATIONS
from faults.apps.server import RebootableServer
from faults.apps.steps import REQUEST_ERRORS, Scenario
from faults.apps.upgrade_steps import UpgradeScenario
from faults.outcome import Outcome, check_log


def run_application(application_class):
    """Print a table row for each step; return what failed."""
    outcome = Outcome()
    archive = ensure_archive(application_class)
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="sampan-apps-")))

        def start_server():
            server = stack.enter_context(RebootableServer().running(busybox=False))
            stack.callback(check_log, server, outcome)
            return server

        server = start_server()
        stack.enter_context(server.running_authority())
        application = application_class(Browser(server, f"{application_class.name}.test"))
        scenario_class = Scenario if application.name in APPLICATIONS else UpgradeScenario
        scenario = scenario_class(application, archive, scratch, start_server)
        print(f"### {application.name}\n")
        print("| step | result | time | acknowledged writes | failed writes |")
        print("|---|---|---|---|---|")
        for title, step in scenario.steps.items():
            run_step(scenario, title, step, outcome)
        print()
    return outcome.faults


def run_step(scenario, title, step, outcome):
    if outcome.faults:  # each step builds on the previous steps
        print(f"| {title} | not run | | | |")
        return
    started_s = time.monotonic()
    acknowledged_before = len(scenario.acknowledged)
    failed_before = len(scenario.failed_writes)
    try:
        step()
    except (AssertionError, *REQUEST_ERRORS) as error:
        logging.getLogger(__name__).exception("%s", scenario.describe_server())
        outcome.faults.append(f"{title}: {error!r:.300}")
    cells = [
        title,
        "FAILED" if outcome.faults else "passed",
        f"{time.monotonic() - started_s:.0f} s",
        str(len(scenario.acknowledged) - acknowledged_before),
        str(len(scenario.failed_writes) - failed_before),
    ]
    print(f"| {' | '.join(cells)} |")


def main():
    applications = APPLICATIONS | PREBUILT_APPLICATIONS
    parser = argparse.ArgumentParser(prog="scripts/reliability apps", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"{', '.join(applications)} (all)")
    parser.add_argument("--verbose", action="store_true", help="print each command and its output")
    options = parser.parse_args()
    if unknown := set(options.names) - set(applications):
        parser.error(f"unknown application: {', '.join(sorted(unknown))}")
    if os.geteuid():
        sys.exit("scripts/reliability needs root: it starts a daemon of its own")
    logging.basicConfig(format="%(message)s")
    logging.getLogger("faults").setLevel(logging.DEBUG if options.verbose else logging.INFO)
    sys.stdout.reconfigure(line_buffering=True)
    failures = []
    for name in options.names or applications:
        failures += [f"{name}: {failure}" for failure in run_application(applications[name])]
    print("\n".join(failures) or "All steps passed.")
    return int(bool(failures))


if __name__ == "__main__":
    sys.exit(main())
