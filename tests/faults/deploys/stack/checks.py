"""Run a stack's deploys and rollbacks, and compare their claims with the nodes' containers."""

import re
import time
from collections import Counter
from dataclasses import replace

from faults.deploys.changes import REFUSAL
from faults.deploys.invariants import Invariants, ProjectState, drop_scale, is_bad
from faults.deploys.machine import HARMLESS_FAULTS, LIMIT_S, USER_FAULTS
from faults.deploys.stack.cluster import PARTITIONS, ROLLBACK
from faults.outcome import eventually

DEPLOY = ("stack", "deploy", "--atomic", "--prune", "shop", "-c")
_SURVIVED_FAULTS = {*HARMLESS_FAULTS, "kill-client", "kill-leader"}
_CONVERGENCE_S = 40


class StackInvariants(Invariants):
    def await_settled(self):
        cluster = self._machine
        assert eventually(lambda: not cluster.find_running_change(), LIMIT_S), "a change hangs"
        if not eventually(self._has_converged, _CONVERGENCE_S) and not is_bad(self._map_desired()):
            cluster.report("release", f"{self.map_running()} runs instead of {self._map_desired()}")
        if len(copies := cluster.list_volume_copies()) > 1:
            cluster.report("lost", f"the volume exists on several nodes: {copies}")

    def _has_converged(self):
        time.sleep(0.5)  # each observation loads all nodes
        return self.map_running() == self._map_desired()

    def _map_desired(self):
        desired = {}
        for service in self._machine.get("/services"):
            spec = service["Spec"]
            if mode := spec["Mode"].get("Replicated"):
                version = spec["TaskTemplate"]["ContainerSpec"]["Labels"]["version"]
                desired[spec["Name"].removeprefix("shop_")] = [version] * mode["Replicas"]
        return desired

    def map_running(self):
        running = {}
        for container in self._machine.list_containers():
            labels = container["Labels"]
            if labels["role"] != "migrate":
                name = labels["com.docker.swarm.service.name"].removeprefix("shop_")
                running.setdefault(name, []).append(labels["version"])
        return running

    def _observe(self, recovery_s):
        """Return the state of the services, which `await_settled` has compared with containers."""
        cluster = self._machine
        problem = cluster.get("/sampan/stacks/shop")["Problem"]
        state = ProjectState(
            replicas=self._map_desired(),
            rows=cluster.get("/sampan/stacks/shop/releases"),
            problems=["deploy of shop"] if problem else [],
            is_serving=eventually(self._writer.write, recovery_s),
        )
        cluster.log(f"{replace(state, rows=state.rows[-2:])} {problem}")
        return state


class StackChanges:
    def __init__(self, cluster, writer, invariants):
        self._cluster = cluster
        self._writer = writer
        self._invariants = invariants
        self._report = cluster.report

    def _run(self, operation, *arguments, max_migrations):
        """Return a command's result, what ran when it ended, and whether a request failed."""
        migrations = self._count_migrations()
        began = time.monotonic()
        result = self._cluster.run_with_fault(operation, *arguments)
        running = self._invariants.map_running()
        state = self._invariants.check()
        if not result.status and state.is_between and result.fault not in USER_FAULTS:
            self._report("status", "status 0, but the stack is between two releases")
        if (new := self._count_migrations() - migrations).total() > max_migrations:
            self._report("migration", f"too many runs: {new}")
        has_outage = any(moment > began for moment in self._writer.failure_times)
        return result, state.replicas if result.fault else running, has_outage

    def _count_migrations(self):
        writes = self._writer.list_stored() if self._cluster.list_volume_copies() else []
        return Counter(name for name in writes if name.startswith("schema-"))

    def deploy(self, operation, project):
        before = self._invariants.state
        networks = self._list_networks()
        self._cluster.write_project(project)
        result, running, has_outage = self._run(
            operation, *DEPLOY, "compose.yaml", max_migrations=1
        )
        state = self._invariants.state
        target = project.map_replicas()
        modes = {service.mode for service in project.services.values()} - {"ok"}
        if result.fault in USER_FAULTS or "late" in modes:  # a late exit can't be detected
            return
        if not result.status and (modes or running != target or not state.is_serving):
            self._report("exit", f"status 0 for {target}, with {running}")
        if not modes and result.fault in _SURVIVED_FAULTS:
            has_failed = result.status and result.fault in HARMLESS_FAULTS
            if has_failed or state.replicas != target or state.is_between:
                self._report("exit", f"a good deploy fails: {result.ending}")
        if before.is_between or is_bad(before.replicas):
            return
        if state.is_between:
            problem = self._cluster.get("/sampan/stacks/shop")["Problem"]
            if "not rolled back, because" not in problem and result.fault not in PARTITIONS:
                self._report("atomic", problem)
        elif state.replicas not in (before.replicas, target):
            self._report("atomic", f"{state.replicas} runs instead of {before.replicas}")
        if networks == {f"shop_{project.network}"}:
            self._check_outage(result, before, target, has_outage)

    def roll_back(self, operation, _project, *flags):
        before = self._invariants.state
        networks = self._list_networks()
        result, running, has_outage = self._run(operation, *ROLLBACK, *flags, max_migrations=0)
        match = re.search(r"^Rolling back .* to release (\d+)$", result.output, re.MULTILINE)
        expected = self._invariants.releases.get(match and int(match[1]), {})
        if result.fault in USER_FAULTS or is_bad(expected):
            return
        is_claimed = not result.status or result.fault in _SURVIVED_FAULTS
        if expected and is_claimed and drop_scale(running) != expected:
            self._report("history", f"release {match[1]} was {expected}, but {running} runs")
        if result.status and result.fault in HARMLESS_FAULTS and not REFUSAL.search(result.output):
            self._report("exit", f"the rollback fails: {result.ending}")
        if networks == self._list_networks():
            self._check_outage(result, before, running, has_outage)

    def _list_networks(self):
        containers = self._cluster.list_containers()
        names = {name for row in containers for name in row["NetworkSettings"]["Networks"]}
        return {name for name in names if name.startswith("shop_")}

    def _check_outage(self, result, before, target, has_outage):
        """Report failed requests, unless a service was renamed, the store updated or a node cut."""
        is_rolling = before.replicas.keys() == target.keys() and all(
            before.replicas[name] == target[name] for name in target if name.startswith("store")
        )
        if has_outage and is_rolling and before.is_up and result.fault not in PARTITIONS:
            self._report("outage", "a request failed during a rolling update")
