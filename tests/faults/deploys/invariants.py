"""Observe the project after an operation, and check what must always hold."""

import re
from dataclasses import dataclass, field, replace

from faults.deploys.machine import LIMIT_S
from faults.outcome import eventually
from integration.updates.test_other_writers import list_problems

_TEMPORARY_NAME = re.compile("/[0-9a-f]{12}_")
_RECOVERY_S = 20  # for restart policies and health checks


def drop_scale(replicas):
    return {service: set(versions) for service, versions in replicas.items()}


def is_bad(replicas):
    return any("!" in version for versions in replicas.values() for version in versions)


@dataclass
class ProjectState:
    replicas: dict = field(default_factory=dict)  # as `ShopProject.map_replicas`
    stopped: list = field(default_factory=list)
    networks: set = field(default_factory=set)
    rows: list = field(default_factory=list)  # of `compose history`, oldest first
    problems: list = field(default_factory=list)
    is_serving: bool = False

    @property
    def is_between(self):
        return bool({"deploy of shop", "rollback of shop"}.intersection(self.problems))

    @property
    def is_modified(self):
        return any(row["Modified"] for row in self.rows)

    @property
    def is_up(self):
        return self.is_serving and not self.stopped

    @property
    def last_number(self):
        return self.rows[-1]["Number"] if self.rows else 0


class Invariants:
    def __init__(self, machine, writer, *, is_plain):
        self._machine = machine
        self._server = machine.server
        self._writer = writer
        self._is_plain = is_plain
        self.state = ProjectState()
        self.releases = {}  # by number, the versions that ran
        self.write_counts = {}  # by release, the writes that were acknowledged while it was active

    def await_settled(self):
        """Wait until no change runs and no hidden container is left. Raises AssertionError."""
        assert eventually(lambda: not self._machine.find_running_change(), LIMIT_S), (
            "a change hangs"
        )
        assert eventually(lambda: not self._list_hidden(), LIMIT_S), "a hidden container is left"

    def _list_hidden(self):
        stored = {path.name for path in (self._server.home / "data/containers").glob("?" * 64)}
        unlisted = stored - {container["Id"] for container in self._machine.list_containers()}
        # A container in the trash has a directory too.
        return [
            name
            for name in unlisted
            if self._server.request("GET", f"/containers/{name}/json")[0] == 200
        ]

    def check(self, *, has_succeeded=False, may_be_down=False):
        """Check the settled project, and return its state."""
        before = self.state
        self.await_settled()
        self.state = state = self._observe(0 if may_be_down and not has_succeeded else _RECOVERY_S)
        report = self._machine.report
        self._check_history(state)
        if has_succeeded and state.is_between:
            report("status", f"after a success: {state.problems}")
        has_failures = any(row["State"] != "done" for row in state.rows)
        if not has_failures and any(name.startswith("data of") for name in state.problems):
            report("status", f"no update has failed, but: {state.problems}")
        if not (state.is_serving or may_be_down or is_bad(state.replicas)):
            if has_succeeded:
                report("exit", "status 0, but the site is down")
            elif before.is_up and not set(state.problems) - {"the machine"}:
                report("status", f"no problem, but the site is down: {state.stopped}")
        if lost := self._writer.list_lost():
            report("lost", f"{len(lost)} acknowledged writes, {lost[0]} to {lost[-1]}")
            self._writer.accept_revert(0)
        return state

    def _observe(self, recovery_s):
        state = ProjectState(is_serving=eventually(self._writer.write, recovery_s))
        for container in self._machine.list_containers():
            labels = container["Labels"]
            name = container["Names"][0]
            # An interrupted plain `up` leaves such a container, as Docker Compose does.
            if _TEMPORARY_NAME.match(name) and not self._is_plain:
                self._machine.report("leftover", name)
            if labels["role"] != "migrate":
                service = labels["com.docker.compose.service"]
                state.replicas.setdefault(service, []).append(labels["version"])
                state.replicas[service].sort()
                state.networks.update(container["NetworkSettings"]["Networks"])
                if container["State"] != "running":
                    state.stopped.append(name)
        state.rows = self._server.call("GET", "/sampan/projects/shop/releases")
        state.problems = list(list_problems(self._server))
        self._machine.log(replace(state, rows=state.rows[-2:]))
        return state

    def _check_history(self, state):
        """Check that the active release is what runs, except for the services that it names."""
        if not state.replicas:
            self.releases.clear()
            self.write_counts.clear()
        versions = drop_scale(state.replicas)
        for row in state.rows:
            number = row["Number"]
            if row["State"] == "running":
                self._machine.report("history", f"change {number} is still listed as running")
            if not row["IsActive"]:
                continue
            self.write_counts[number] = len(self._writer.acknowledged)
            if not row["Modified"]:
                self.releases.setdefault(number, versions)
            recorded = self.releases.get(number, versions)
            different = {
                name for name in {*recorded, *versions} if recorded.get(name) != versions.get(name)
            }
            # Docker Compose's changes have no record of the versions that they installed.
            if different - set(row["Modified"]) and row["Command"] != "docker compose up":
                self._machine.report(
                    "history", f"release {number} was {recorded}, but {versions} runs"
                )
