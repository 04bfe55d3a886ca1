"""Fixed seeds of `scripts/reliability deploys`, one for each style of update settings."""

import pytest

from faults.deploys.generation import STYLES, generate
from faults.deploys.history import play_history


@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.parametrize(("seed", "style"), list(enumerate(STYLES, 1)))
def test_a_random_history_keeps_the_invariants(seed, style, tmp_path):
    project, operations = generate(seed, count=6, fault_share=0.45)
    project.style = style
    log = tmp_path / "history.log"
    assert play_history(project, operations, log).faults == [], log.read_text()
