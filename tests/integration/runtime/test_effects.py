"""Each row of effects.py holds on each OCI runtime, for a container's command and for an exec.

SAMPAN_TEST_RUNTIMES lists other runtimes than those that scripts/setup has unpacked.
"""

import json
import os
import re
import shlex
import stat
from pathlib import Path
from string import Template

import pytest

from integration.harness import BUSYBOX, Engine, eventually
from integration.runtime.effects import DEVICE_MAJOR, GROUPS, NAMESPACES, REMAPPED_GROUPS
from support.programs import TOOLS

UNPACKED = ("debian-13/usr/sbin/runc", "debian-12/usr/bin/crun", "debian-13/usr/bin/crun")
RUNTIMES = os.environ.get("SAMPAN_TEST_RUNTIMES", "").split() or UNPACKED
END_OF_ROW = "END-OF-ROW"
DENY_MKDIR = {
    "defaultAction": "SCMP_ACT_ALLOW",
    "syscalls": [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO"}],
}


class RowTemplate(Template):
    delimiter = "@"  # the shell needs `$`


@pytest.fixture(scope="module", params=RUNTIMES)
def runtime_options(request):
    path = TOOLS / "runtimes" / request.param
    assert path.exists(), f"no {path}: run scripts/setup --tests"
    return "--add-runtime", f"tested={path}", "--default-runtime", "tested"


@pytest.fixture(scope="module")
def engine(runtime_options):
    with Engine(*runtime_options).running() as running:
        running.start_idle("peer", "--ipc", "shareable")
        yield running


@pytest.fixture(scope="module")
def remapped_engine(runtime_options):
    engine = Engine(*runtime_options, "--userns-remap", "700000-765535")
    engine.home.chmod(0o711)
    with engine.running():
        yield engine


def read_namespaces(name, pid):
    return {f"{name}_{kind}": Path(f"/proc/{pid}/ns/{kind}").stat().st_ino for kind in NAMESPACES}


@pytest.fixture
def placeholders(engine, tmp_path):
    (tmp_path / "seccomp.json").write_text(json.dumps(DENY_MKDIR))
    os.mknod(tmp_path / "device", stat.S_IFCHR | 0o666, os.makedev(DEVICE_MAJOR, 0))
    disk = min(path for path in Path("/sys/block").iterdir() if Path("/dev", path.name).exists())
    return {
        **read_namespaces("host", "self"),
        **read_namespaces("peer", engine.read_state("peer")["Pid"]),
        "daemon": engine.process.pid,
        "files": tmp_path,
        "disk": f"/dev/{disk.name}",
        "numbers": (disk / "dev").read_text().strip(),
        "capabilities": re.search(r"CapBnd:\s(\w+)", Path("/proc/self/status").read_text())[1],
    }


def check_effects(engine, table, placeholders):
    """Start one container with the flags of all rows, and report each row that does not hold."""
    rows = [row._make(RowTemplate(text).substitute(placeholders) for text in row) for row in table]
    flags = [flag for row in rows for flag in shlex.split(row.flags)]
    script = "".join(f"({row.command}) 2>&1; echo {END_OF_ROW}\n" for row in rows)
    command = f"trap 'exit 42' TERM\n{script}sleep 1d & wait"
    container = engine.sampan("run", "-d", *flags, BUSYBOX, "sh", "-c", command).stdout.strip()

    def read_complete_log():
        log = engine.sampan("logs", container).stdout
        return log.count(END_OF_ROW) == len(rows) and log

    outputs = {
        "run": eventually(read_complete_log),
        "exec": engine.sampan("exec", container, "sh", "-c", script).stdout,
    }
    failures = [
        f"{process}: {row} printed {observed!r}"
        for process, output in outputs.items()
        for row, observed in zip(rows, output.split(END_OF_ROW)[:-1], strict=True)
        if not re.fullmatch(row.expected, " ".join(observed.split()))
    ]
    assert not failures, "\n".join(failures)
    engine.call("POST", f"/containers/{container}/stop?t=50")
    assert engine.read_state(container)["ExitCode"] == 42, "the command did not get SIGTERM"


@pytest.mark.parametrize("group", GROUPS)
def test_options_take_effect(engine, placeholders, group):
    check_effects(engine, GROUPS[group], placeholders)


@pytest.mark.parametrize("group", REMAPPED_GROUPS)
def test_options_take_effect_with_remapped_users(remapped_engine, group):
    check_effects(remapped_engine, REMAPPED_GROUPS[group], read_namespaces("host", "self"))
