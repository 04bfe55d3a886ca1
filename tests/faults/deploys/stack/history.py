"""Play one history on an atomic stack with three managers."""

import shutil
from contextlib import ExitStack
from copy import deepcopy

from faults.deploys.history import perform_all, summarize
from faults.deploys.machine import LIMIT_S
from faults.deploys.operations import Operations
from faults.deploys.stack.checks import DEPLOY, StackChanges, StackInvariants
from faults.deploys.stack.cluster import ROLLBACK, Cluster, MeshWriter
from faults.outcome import Outcome, check_log
from integration.swarm.faults import until
from integration.swarm.lab import Lab


class StackOperations(Operations):
    changes_type = StackChanges

    def perform(self, operation):
        self._machine.rng.seed(operation.seed)
        super().perform(operation)

    def spawn_deploy(self, file):
        return self._machine.spawn(*DEPLOY, file)

    def end_hanging_deploy(self):
        self.deploy_same()
        before = self._invariants.state
        project = deepcopy(self._project)
        self._bump(project, "web")[0].mode = "hang"
        self._machine.write_project(project)
        client = self.spawn_deploy("compose.yaml")
        until(lambda: "!hang" in str(self._invariants.map_running()), LIMIT_S)
        result = self._machine.run(*ROLLBACK, "--now", "--yes")
        self._machine.finish(client)
        if self._invariants.check(has_succeeded=True).replicas != before.replicas or result.status:
            self._machine.report("now", f"the previous release does not run: {result.ending}")

    def remove(self):
        name = self._rng.choice(sorted(self._invariants.state.replicas))
        self._machine.run("service", "rm", f"shop_{name}")
        if not self._invariants.check(may_be_down=True).is_modified:
            self._machine.report("history", f"the removal of {name} is not reported")
        self.deploy_same()

    def prune(self):
        self._machine.prune("-a")
        self._check_unchanged()


def play_stack_history(project, operations, log_path):
    """Perform the operations, which are by index, and return the Outcome."""
    outcome = Outcome()
    with Lab(3) as lab, ExitStack() as stack:
        for node in lab.nodes:
            stack.callback(shutil.copy, node.log, log_path.with_suffix(f".{node.name}.log"))
        lab.form(managers=3)
        (directory := lab.home / "shop").mkdir()
        cluster = Cluster(lab, directory, stack.enter_context(log_path.open("w")))
        stack.callback(cluster.kill_clients)
        writer = MeshWriter(cluster)
        invariants = StackInvariants(cluster, writer, is_plain=False)
        try:
            cluster.await_nodes()
            performer = StackOperations(project, cluster, writer, invariants)
            perform_all(performer, operations, cluster, writer)
            _check_removal(cluster)
        except AssertionError as error:
            cluster.report("abandoned", error)
        for node in lab.nodes:
            check_log(node, outcome)
    return summarize(outcome, operations, cluster, writer)


def _check_removal(cluster):
    result = cluster.run("stack", "rm", "shop")
    until(lambda: not cluster.list_containers(), LIMIT_S)
    left = cluster.get("/sampan/stacks") + cluster.get("/services")
    if result.status or left:
        cluster.report("leftover", f"after stack rm: {left} {result.ending}")
