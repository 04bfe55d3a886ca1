"""When a change counts as the retry of a failed one."""

import pytest
from msgspec.structs import replace

from sampan.engine.updates.history.changes import RETRY_WINDOW_S, is_retried
from sampan.wire.projects.replacement import FailedUpdate, ProjectChange


@pytest.mark.parametrize(
    ("later_s", "is_retry"), [(RETRY_WINDOW_S - 1, True), (RETRY_WINDOW_S, False)]
)
def test_only_a_prompt_repetition_is_a_retry(later_s, is_retry):
    failure = FailedUpdate(Service="web", Reason="it exited", LeftTraces=True)
    failed = ProjectChange(Number=1, Time=0, Command="up", Replaced=[], Failed=[failure])
    assert is_retried(failed, replace(failed, Number=2, Time=later_s)) == is_retry
