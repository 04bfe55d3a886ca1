from sampan.runtime.monitor.loop import Children, Loop
from sampan.runtime.monitor.oci import Runtime


def test_what_a_monitor_starts_has_none_of_its_environment(tmp_path, monkeypatch):
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
    program = tmp_path / "runtime"
    program.write_text("#!/bin/sh\nenv >&2\n")
    program.chmod(0o755)
    loop, ended = Loop(), []

    def done(code, text):
        ended.append((code, text))
        loop.running = False

    Runtime([str(program)], Children(loop)).capture(["delete"], done)
    loop.call_later(10, lambda: setattr(loop, "running", False))
    loop.run()
    ((code, text),) = ended
    names = {line.partition("=")[0] for line in text.splitlines()}
    assert (code, names) == (0, {"PATH", "PWD"})
