"""What is told of tasks' loads."""

from sampan.swarm.agent.load_meter import compute_cpu_percent
from sampan.swarm.model import Task
from sampan.wire.services import Limit, ResourceRequirements, TaskSpec

SECOND = 1_000_000_000


def test_percent_of_the_limit_or_of_one_processor():
    half = TaskSpec(Resources=ResourceRequirements(Limits=Limit(NanoCPUs=SECOND // 2)))
    assert compute_cpu_percent(3 * SECOND, 15 * SECOND, Task(id="t", spec=TaskSpec())) == 20
    assert compute_cpu_percent(3 * SECOND, 15 * SECOND, Task(id="t", spec=half)) == 40
    assert compute_cpu_percent(-5, 15 * SECOND, Task(id="t", spec=half)) == 0
