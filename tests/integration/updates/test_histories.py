"""Fixed seeds of `scripts/reliability deploys`: each style of update settings, and a stack."""

import pytest

from faults.deploys.generation import STYLES, Operation, generate
from faults.deploys.history import play_history
from faults.deploys.stack.history import play_stack_history


@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.parametrize(("seed", "style"), list(enumerate(STYLES, 1)))
def test_a_random_history_keeps_the_invariants(seed, style, tmp_path):
    project, operations = generate(seed, count=6, fault_share=0.45)
    project.style = style
    log = tmp_path / "history.log"
    assert play_history(project, operations, log).faults == [], log.read_text()


@pytest.mark.slow
@pytest.mark.timeout(1200)
def test_a_stack_keeps_the_invariants_when_its_leader_is_lost(tmp_path):
    project, _ = generate(1, count=0, fault_share=0, is_stack=True)
    project.add_service("migrate", "migrate")
    operations = {
        0: Operation("deploy_good", seed=7, fault="kill-leader", delay_s=2),
        1: Operation("roll_back", fault="cut-leader", delay_s=1),
    }
    log = tmp_path / "history.log"
    assert play_stack_history(project, operations, log).faults == [], log.read_text()
