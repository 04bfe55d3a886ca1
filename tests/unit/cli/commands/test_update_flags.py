"""The `update` commands neither lift a limit nor ignore a flag in silence."""

import pytest


@pytest.mark.parametrize(("given", "sent"), [(0, None), (-1, -1)])
def test_a_pids_limit_of_zero_changes_nothing(sampan, engine, given, sent):
    engine.on("POST", "/containers/web/update", {})
    assert sampan(f"update --pids-limit={given} web").status == 0
    assert engine.sent["PidsLimit"] == sent
