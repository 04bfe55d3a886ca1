"""What is told of tasks' loads."""

from sampan.swarm.agent.load_meter import compute_cpu_percent
from simulation.objects import task
from simulation.virtual import NANOS


def test_percent_of_the_limit_or_of_one_cpu():
    half = task(Resources={"Limits": {"NanoCPUs": NANOS // 2}})
    assert compute_cpu_percent(3 * NANOS, 15 * NANOS, task()) == 20
    assert compute_cpu_percent(3 * NANOS, 15 * NANOS, half) == 40
    assert compute_cpu_percent(-5, 15 * NANOS, half) == 0
