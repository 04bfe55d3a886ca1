from sampan.setup import trial


def test_the_trial_asks_for_no_limit_that_the_engine_would_leave_out(monkeypatch):
    monkeypatch.setattr(trial, "find_unsupported", lambda _: {"Memory"})
    assert trial._render_config("name")["linux"]["resources"] == {"pids": {"limit": 100}}
