"""A daemon keeps running its own release after an upgrade has replaced its files."""

import shutil
import sys

from integration.harness import BUSYBOX, ROOT, Engine, eventually


def test_first_uses_after_an_upgrade_work_and_status_asks_for_a_restart(tmp_path):
    package = shutil.copytree(ROOT / "src/sampan", tmp_path / "sampan")
    engine = Engine()
    engine.program = tmp_path / "program"
    engine.program.write_text(
        f'#!/bin/sh\nshift\nPYTHONPATH={tmp_path} exec {sys.executable} -P -m sampan.daemon "$@"\n'
    )
    engine.program.chmod(0o755)
    with engine.running():
        eventually(lambda: "daemon ready" in engine.log.read_text())
        (package / "__init__.py").touch()
        shutil.rmtree(package / "recorder")
        for module in (package / "engine").rglob("*.py"):
            module.write_text("raise RuntimeError('a module of another release')")

        assert "restart the engine" in engine.sampan("status", check=False).stdout
        engine.sampan("job", "ls")
        engine.sampan("run", "--name=app", BUSYBOX, "false", check=False)
        assert "status 1" in engine.sampan("why", "app", check=False).stdout
        assert "another release" not in engine.log.read_text()
