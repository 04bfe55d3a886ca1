from sampan.runtime.monitor.loop import Children
from sampan.runtime.monitor.oci import Runtime
from support.programs import write_script


def test_child_processes_do_not_inherit_the_monitor_environment(tmp_path, monkeypatch, loop):
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
    program = write_script(tmp_path / "runtime", "env >&2")
    ended = []

    def done(code, text):
        ended.append((code, text))
        loop.running = False

    Runtime([str(program)], Children(loop)).capture(["delete"], done)
    loop.step(10)
    ((code, text),) = ended
    names = {line.partition("=")[0] for line in text.splitlines()}
    assert (code, names) == (0, {"PATH", "PWD"})
