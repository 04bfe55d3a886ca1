"""Derive a project and a list of operations from a seed."""

import random
from dataclasses import dataclass

from faults.deploys.project import ShopProject

STYLES = {"atomic": 3, "rolling": 1, "snapshot": 2, "label": 1, "plain": 1}
# The weights of the methods of `Operations`. Only those of the first group get a fault.
_CHANGES = {
    "deploy_good": 14,
    "deploy_bad": 14,
    "change_services": 10,
    "scale": 7,
    "change_network": 4,
    "roll_back": 12,
    "roll_back_to": 7,
    "roll_back_data": 4,
}
_OTHERS = {
    "change_volume": 3,
    "deploy_same": 2,
    "deploy_twice": 4,
    "deploy_with_docker": 3,
    "end_hanging_deploy": 4,
    "stop": 2,
    "down": 1,
    "remove": 3,
    "prune": 4,
    "restore": 2,
    "reboot": 2,
    "restart": 1,
}
_FAULTS = {
    "ctrl-c": 4,
    "kill-client": 3,
    "kill-daemon": 5,
    "term-daemon": 2,
    "reboot": 5,
    "backup": 1,
    "prune": 2,
    "rollback": 2,
    "rollback-now": 3,
    "stop": 1,
    "rm": 1,
}
_STACK_KINDS = {kind: weight for kind, weight in _CHANGES.items() if kind != "roll_back_data"} | {
    kind: _OTHERS[kind] for kind in ("deploy_twice", "end_hanging_deploy", "remove", "prune")
}
_STACK_FAULTS = {
    "kill-leader": 7,
    "cut-leader": 6,
    "lose-node": 5,
    "ctrl-c": 2,
    "kill-client": 1,
    "prune": 1,
    "rollback": 1,
    "rollback-now": 2,
}


@dataclass(frozen=True)
class Operation:
    kind: str
    seed: int = 0
    fault: str = ""
    delay_s: float = 0  # from the beginning of the change to the fault

    def __str__(self):
        return f"{self.kind} with {self.fault} after {self.delay_s} s" if self.fault else self.kind


def generate(seed, count, fault_share, *, is_stack=False):
    """Return the first version of the project, and the operations by index."""
    rng = random.Random(seed)

    def choose(weights):
        return rng.choices(list(weights), weights.values())[0]

    project = ShopProject(
        style=choose(STYLES),
        has_health_check=rng.random() < 0.6,
        has_image_per_version=rng.random() < 0.4,
    )
    for role in ("web", "worker", "store", *rng.choice([(), ("migrate",)])):
        project.add_service(role, role)
    kinds = _STACK_KINDS if is_stack else _CHANGES | _OTHERS
    faults = _STACK_FAULTS if is_stack else _FAULTS
    max_delay_s = 15 if is_stack else 6
    if is_stack:
        project.style = "atomic"
        project.has_health_check = True  # it has no domain to probe
    operations = {}
    for index in range(count):
        kind = choose(kinds)
        fault = choose(faults) if kind in _CHANGES and rng.random() < fault_share else ""
        operations[index] = Operation(
            kind, rng.randrange(10**6), fault, round(rng.random() ** 2 * max_delay_s, 2)
        )
    return project, operations
