"""The operations of a history. generation.py names them and gives them weights."""

import itertools
import random
from copy import deepcopy

from faults.deploys.changes import UP, CheckedChanges
from faults.deploys.generation import Operation
from faults.deploys.invariants import is_bad
from faults.deploys.machine import LIMIT_S
from integration.harness import eventually

_CHANGED_ROLES = [
    ("web",),
    ("web", "worker"),
    ("web", "worker", "migrate"),
    ("store",),
    ("store", "web", "worker", "migrate"),
]
_BAD_MODES = {
    "migrate": ["exit"],
    "worker": ["exit", "late"],
    "store": ["exit", "500", "deaf", "late"],
    "web": ["exit", "404", "500", "deaf", "late"],
}


class Operations:
    """`project` is always the last good version of the user's files."""

    changes_type = CheckedChanges

    def __init__(self, project, machine, writer, invariants):
        self._project = project
        self._machine = machine
        self._writer = writer
        self._invariants = invariants
        self._changes = self.changes_type(machine, writer, invariants)
        self._versions = itertools.count(2)
        self._operation = Operation("deploy_same")
        self._rng = random.Random(0)

    def perform(self, operation):
        self._operation = operation
        self._rng = random.Random(operation.seed)
        getattr(self, operation.kind)()
        if is_bad(self._invariants.state.replicas):  # the user notices that
            self._changes.deploy(Operation("deploy_same"), self._project)

    def _bump(self, project, *roles):
        """Give a new version to the services with these roles, or random ones; return those."""
        version = next(self._versions)
        names = project.list_names(*roles or self._rng.choice(_CHANGED_ROLES))
        for name in names:
            project.services[name].version = version
        return [project.services[name] for name in names]

    def _deploy_any(self):
        self._rng.choice([self.deploy_same, self.deploy_good, self.deploy_bad])()

    def spawn_deploy(self, file):
        return self._machine.spawn("compose", "-f", file, *UP)

    def deploy_same(self):
        self._changes.deploy(self._operation, self._project)

    def deploy_good(self):
        self._bump(self._project)
        self.deploy_same()

    def deploy_bad(self):
        project = deepcopy(self._project)
        service = self._rng.choice(self._bump(project))
        service.mode = self._rng.choice(_BAD_MODES[service.role])
        self._changes.deploy(self._operation, project)

    def change_services(self):
        services = self._project.services
        workers = self._project.list_names("worker")
        action = self._rng.choice(["add", "remove", "rename", "rename"])
        if action == "rename":
            service = services.pop(self._rng.choice(sorted(services)))
            services[f"{service.role}{next(self._versions)}"] = service
        elif action == "remove" and workers:
            del services[self._rng.choice(workers)]
        else:
            self._project.add_service(f"worker{next(self._versions)}", "worker")
        self._deploy_any()

    def scale(self):
        web = self._project.services[self._project.list_names("web")[0]]
        web.scale = self._rng.choice(sorted({1, 2, 3} - {web.scale}))
        self._deploy_any()

    def change_network(self):
        if self._rng.random() < 0.5:
            self._project.network_revision += 1
        else:
            self._project.network = f"net{next(self._versions)}"
        self.deploy_good()

    def change_volume(self):
        if self._project.cache and self._rng.random() < 0.5:
            self._project.cache_revision += 1
        else:
            self._project.cache = f"cache{next(self._versions)}"
        self.deploy_same()

    def deploy_twice(self):
        projects = {"other.yaml": deepcopy(self._project), "compose.yaml": self._project}
        for name, project in projects.items():
            self._bump(project)
            self._machine.write_project(project, name)
        clients = [self.spawn_deploy(name) for name in projects]
        failures = [result for result in map(self._machine.finish, clients) if result.status]
        state = self._invariants.check(has_succeeded=not failures)
        for result in failures:
            self._machine.report("exit", f"one of two good deploys fails: {result.ending}")
        if state.replicas not in [project.map_replicas() for project in projects.values()]:
            self._machine.report("release", f"{state.replicas} is neither of the two targets")

    def deploy_with_docker(self):
        self.deploy_same()  # Docker Compose would ask about a changed volume
        self._bump(self._project)
        self._machine.write_project(self._project)
        result = self._machine.run_docker_compose("up", "-d", "--remove-orphans")
        if self._invariants.check().replicas != self._project.map_replicas() or result.status:
            self._machine.report("exit", f"docker compose up: {result.ending}")

    def end_hanging_deploy(self):
        self.deploy_same()
        before = self._invariants.state
        project = deepcopy(self._project)
        self._bump(project, "web")[0].mode = "hook"
        self._machine.write_project(project)
        client = self._machine.spawn("compose", *UP)
        eventually(lambda: client.poll() is not None or self._machine.has_hanging_hook(), LIMIT_S)
        result = self._machine.run("compose", "rollback", "--now", "--yes")
        self._machine.finish(client)
        if self._invariants.check(has_succeeded=True).replicas != before.replicas or result.status:
            self._machine.report("now", f"the previous release does not run: {result.ending}")
        self._machine.write_project(self._project)

    def roll_back(self, *flags):
        self._changes.roll_back(self._operation, self._project, *flags)

    def roll_back_to(self):
        self.roll_back("--to", str(self._rng.randint(0, self._invariants.state.last_number)))

    def roll_back_data(self):
        self.roll_back("--with-data")

    def stop(self):
        self._machine.run_docker_compose("stop")
        self._invariants.check(may_be_down=True)
        self._rng.choice([self.deploy_same, self.deploy_good])()

    def down(self):
        self._machine.run_docker_compose("down", "--remove-orphans")
        self._invariants.check(may_be_down=True)
        self.deploy_same()

    def remove(self):
        if names := sorted(container["Names"][0] for container in self._machine.list_containers()):
            self._machine.run("rm", "-f", self._rng.choice(names)[1:])
        self._invariants.check(may_be_down=True)

    def prune(self):
        self._machine.run("system", "prune", "-f", *self._rng.choice([[], ["-a"]]))
        self._invariants.check(may_be_down=not self._invariants.state.is_up)

    def restore(self):
        saved_count = len(self._writer.acknowledged)
        self._machine.back_up()
        self._machine.run("compose", "-p", "shop", "stop")
        result = self._machine.run("restore", "shop_data", "--replace")
        if result.status:
            self._machine.report("exit", f"the restore fails: {result.ending}")
        self._writer.accept_revert(saved_count)
        self._invariants.check(may_be_down=True)
        self.deploy_same()

    def reboot(self):
        self._machine.reboot()
        self._check_unchanged()

    def restart(self):
        self._machine.server.restart()
        self._check_unchanged()

    def _check_unchanged(self):
        before = self._invariants.state
        state = self._invariants.check(may_be_down=not before.is_up)
        if state.replicas != before.replicas or (before.is_up and not state.is_serving):
            self._machine.report("release", f"a restart has left {state.replicas}, {state.stopped}")
