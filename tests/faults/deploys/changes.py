"""Run one deploy or rollback, and check that its result is what it says."""

import re
import time

from faults.deploys.invariants import drop_scale, is_bad
from faults.deploys.machine import CRASHES, HARMLESS_FAULTS, STOPS, USER_FAULTS

UP = ("up", "-d", "--remove-orphans", "--yes")
REFUSAL = re.compile(
    "nothing to roll back|nothing was rolled back|no snapshot|did not make a working"
    "|is not a release|not in the history"
)


class CheckedChanges:
    def __init__(self, machine, writer, invariants):
        self._machine = machine
        self._writer = writer
        self._invariants = invariants
        self._report = machine.report

    def deploy(self, operation, project):
        before = self._invariants.state
        self._machine.write_project(project)
        began = time.monotonic()
        result = self._machine.run_with_fault(operation, "compose", *UP)
        ended = time.monotonic()
        modes = {service.mode for service in project.services.values()} - {"ok"}
        is_rolling = project.style != "plain" and not re.search(
            "Recreate|Network .*Removed|  Stopping\n", result.output.partition("Replacing")[0]
        )
        state = self._invariants.check(
            has_succeeded=not (result.status or modes or result.fault in USER_FAULTS),
            may_be_down=result.fault in STOPS or (not is_rolling and bool(modes or result.fault)),
        )
        self._check_grace(result)
        if result.fault in USER_FAULTS:
            return
        self._check_target(result, project, before, is_good=not modes)
        was_whole = before.is_up and not (before.is_between or before.is_modified)
        # A version that exits after it was ready can't be detected.
        if not (is_rolling and was_whole) or "late" in modes:
            return
        if result.status and not result.fault and project.is_atomic:
            is_retained = "not rolled back automatically" in result.output
            if state.replicas != before.replicas and not is_retained:
                self._report("atomic", f"{state.replicas} runs instead of {before.replicas}")
        target = project.map_replicas()
        if before.replicas.keys() != target.keys() or before.networks != {
            f"shop_{project.network}"
        }:
            return
        if modes and not result.status:
            self._report("exit", f"status 0 for the bad release {target}")
        if not state.is_serving:
            self._report("outage", f"the site is down after an update: {state.stopped}")
        [store] = project.list_names("store")
        is_smooth = before.replicas[store] == target[store] and result.fault in {
            "",
            "kill-client",
            "ctrl-c",
        }
        if is_smooth and any(began < moment < ended for moment in self._writer.failure_times):
            self._report("outage", "a request failed during a rolling update")

    def _check_target(self, result, project, before, *, is_good):
        state = self._invariants.state
        target = project.map_replicas()
        if not result.status:
            if state.replicas != target or (is_good and state.stopped):
                self._report(
                    "exit",
                    f"status 0, but {state.replicas} instead of {target}; stopped: {state.stopped}",
                )
            return
        if is_good and result.fault in HARMLESS_FAULTS:
            self._report("exit", f"a good deploy fails: {result.ending}")
        is_stored = state.last_number > before.last_number and project.style != "plain"
        if is_good and result.fault in CRASHES and is_stored and state.replicas != target:
            errors = [row["Error"] for row in state.rows if row["Number"] > before.last_number]
            if "migrat" not in errors[0]:  # an interrupted migration never runs twice
                self._report("release", f"the engine has not finished the deploy: {errors}")
        is_mixed = drop_scale(state.replicas) not in map(drop_scale, (before.replicas, target))
        was_whole = before.replicas and not (before.is_between or before.is_modified)
        if is_mixed and was_whole and not (state.is_between or state.is_modified):
            self._report("release", f"{state.replicas} is a mixture, and nothing says so")

    def _check_grace(self, result):
        if "was killed" in result.output and result.fault not in STOPS:
            self._report("grace", "an old container was killed within its grace period")

    def roll_back(self, operation, project, *flags):
        before = self._invariants.state
        result = self._machine.run_with_fault(operation, "compose", "rollback", *flags)
        match = re.search(r"^Rolling back .* to release (\d+)$", result.output, re.MULTILINE)
        number = match and int(match[1])
        self._invariants.await_settled()
        if "back to the snapshot" in result.output:
            is_exact = project.style == "snapshot" and "failed attempt" not in result.output
            self._writer.accept_revert(
                self._invariants.write_counts.get(number, 0) if is_exact else 0
            )
        state = self._invariants.check(
            has_succeeded=before.is_up and not (result.status or result.fault in USER_FAULTS),
            may_be_down=result.fault in STOPS or not before.is_up,
        )
        self._check_grace(result)
        expected = self._invariants.releases.get(number, {})
        if result.fault in USER_FAULTS or is_bad(expected):
            return
        is_resumed = result.fault in CRASHES and state.last_number > before.last_number
        has_warned = re.search(
            "will not be as in release|is not rolled back|outside a recorded", result.output
        )
        is_claimed = expected and (is_resumed or not result.status) and not has_warned
        if is_claimed and drop_scale(state.replicas) != expected:
            self._report("history", f"release {number} was {expected}, but {state.replicas} runs")
        if result.status and result.fault in HARMLESS_FAULTS:
            if not REFUSAL.search(result.output):
                self._report("exit", f"the rollback fails: {result.ending}")
            elif state.replicas != before.replicas and not result.fault:
                self._report("release", f"a refused rollback has installed {state.replicas}")
