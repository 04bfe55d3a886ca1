"""The `update` commands ignore no flag in silence."""

import pytest


@pytest.mark.parametrize("given", [0, -1])
def test_a_pids_limit_can_be_lifted(sampan, engine, given):
    engine.on("POST", "/containers/web/update", {})
    assert sampan(f"update --pids-limit={given} web").status == 0
    assert engine.sent["PidsLimit"] == given


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("service update -d --secret-add src=a,mode=256", "leading 0"),
        ("service update -d --mount-add dst=/a,ro --mount-add dst=/a", "duplicate mount target"),
        ("service update -d --placement-pref-add spread=a,spread=b", "one placement preference"),
        ("service update -d --generic-resource-rm gpu=1", "without a value"),
        ("node update --label-rm a=1", "without a value"),
    ],
)
def test_flags_that_would_be_misread_are_refused(sampan, engine, line, message):
    held = {"ID": "web", "Version": {"Index": 1}, "Spec": {"Mode": {}, "Labels": {"a": "1"}}}
    for kind in ("services", "nodes"):
        engine.on("GET", f"/{kind}/web", held)
        engine.on("POST", f"/{kind}/web/update", {})
    outcome = sampan(f"{line} web")
    assert outcome.status != 0
    assert message in outcome.err
