from sampan.setup import trial


def test_the_kernel_probe_requests_no_limit_that_the_engine_would_drop(monkeypatch):
    monkeypatch.setattr(trial, "find_unsupported", lambda _: {"Memory"})
    assert trial._render_config("name")["linux"]["resources"] == {"pids": {"limit": 100}}
