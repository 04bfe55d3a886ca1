"""Run a large swarm in virtual time: the real allocator, scheduler and orchestrators against the
store in memory, with agents that only pretend.

    scripts/bench swarm-simulation [NODES [TASKS [SERVICES]]]      1000 10000 1 unless given
"""

import sys

from simulation.large import large
from simulation.virtual import run


def main() -> None:
    sizes = [int(argument) for argument in sys.argv[1:]]
    nodes, tasks, services = [*sizes, *[1000, 10000, 1][len(sizes) :]]
    print(f"{nodes} nodes, {tasks} tasks, {services} services")
    for phase in run(large(nodes, tasks, services)):
        low, high = phase.spread
        print(
            f"{phase.name:28} {phase.seconds:7.1f} s  ({phase.virtual_s:6.1f} s virtual)  "
            f"{phase.steps:9} steps  {phase.peak_mb:5} MB  {low}-{high} tasks on a node"
        )


if __name__ == "__main__":
    main()
