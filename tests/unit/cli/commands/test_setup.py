import json
from functools import partial

import pytest

from sampan.cli.commands import setup as command
from sampan.daemon.configuration.config import DEFAULT_CONFIG_FILE, DEFAULT_DATA_ROOT, DaemonConfig
from sampan.daemon.instance import derive_instance
from sampan.lib import dependencies
from sampan.setup import service
from sampan.setup.findings import Finding, FindingStatus
from support.programs import write_script

lacking = partial(Finding, status=FindingStatus.MISSING, found="-", why="containers")
RUNTIME = lacking(name="crun", dependency=dependencies.RUNTIME)
VETH = lacking(name="veth", fix="a kernel with it")
GIT = lacking(name="git", status=FindingStatus.OPTIONAL, dependency=dependencies.GIT)
FINE = Finding(name="kernel", status=FindingStatus.OK, found="6.1", why="all")


@pytest.fixture
def machine(monkeypatch):
    """What is found there, one look after the other."""
    looks = []
    monkeypatch.setattr(command, "_inspect_host", lambda data_root: looks.pop(0))
    monkeypatch.setattr(dependencies, "find_package_manager", lambda *_: "apt")
    return looks


@pytest.fixture
def ran(monkeypatch):
    commands = []
    monkeypatch.setattr(command, "_run_package_manager", commands.append)
    monkeypatch.setattr(command.os, "geteuid", lambda: 0)
    return commands


def test_setup_defaults_match_the_daemon():
    assert str(DEFAULT_DATA_ROOT) == command.DEFAULT_DATA_ROOT
    assert str(DEFAULT_CONFIG_FILE) == command.DEFAULT_CONFIG_FILE
    assert derive_instance(DaemonConfig()).bridge == command.DEFAULT_BRIDGE


def test_a_host_that_meets_all_requirements(machine, sampan):
    machine.append([FINE, GIT])
    status, out, _ = sampan("setup")
    assert (status, "This machine can run an engine." in out) == (0, True)
    assert "optional packages:\n  apt-get install -y --no-install-recommends git\n" in out


def test_a_host_with_a_missing_requirement(machine, sampan):
    machine.append([FINE, RUNTIME, VETH])
    status, out, _ = sampan("setup")
    assert status == 1
    assert "This machine cannot run an engine. These checks failed: crun, veth." in out
    assert "veth (missing): a kernel with it" in out
    assert "missing packages:\n  apt-get install -y --no-install-recommends crun\n" in out


@pytest.mark.parametrize(
    ("settings", "flags", "checked"),
    [
        ('{"data-root": "/srv/data"}', "", "/srv/data"),
        ('{"data-root": "/srv/data"}', "--data-root /mnt", "/mnt"),
        ("{}", "", "/var/lib/sampan"),
        ("{", "", "/var/lib/sampan"),
    ],
)
def test_the_configured_data_root_is_checked(
    monkeypatch, tmp_path, sampan, *, settings, flags, checked
):
    (tmp_path / "daemon.json").write_text(settings)
    monkeypatch.setattr(command, "DEFAULT_CONFIG_FILE", str(tmp_path / "daemon.json"))
    monkeypatch.setattr(command, "_inspect_host", lambda data_root: [lacking(name=data_root)])
    _, out, err = sampan(f"setup {flags}")
    assert f"These checks failed: {checked}." in out
    assert ("cannot read data-root" in err) == (settings == "{")


@pytest.mark.parametrize("columns", [40, 80])
def test_the_findings_fit_a_narrow_terminal(machine, monkeypatch, sampan, columns):
    monkeypatch.setattr(command, "get_size", lambda descriptor: (24, columns))
    purpose = dependencies.RUNTIME.purpose
    machine.append([FINE, lacking(name="crun", found="not installed", why=purpose)])
    out = sampan("setup").out
    assert max(map(len, out.splitlines())) <= columns
    assert f"ok kernel missing crun: not installed ({purpose})" in " ".join(out.split())


def test_apt_is_repeated_only_while_it_is_locked(monkeypatch, tmp_path, capfd):
    lock = "/var/lib/apt/lists/lock. It is held by process 7 (apt-get)"
    script = f"""echo >>"$0.calls"
        [ $(wc -l <"$0.calls") = 3 ] && echo "E: other" >&2 && exit 100
        echo "E: Could not get lock {lock}" >&2; exit 100"""
    monkeypatch.setattr(command, "_APT_RETRY_INTERVAL_S", 0)
    assert command._run_apt([str(write_script(tmp_path / "apt-get", script))]) == 100
    assert capfd.readouterr().err == f"Waiting for apt's lock {lock}\nE: other\n"


def test_json_has_one_object_a_line(machine, sampan):
    machine.append([FINE, RUNTIME])
    status, out, _ = sampan("setup --format json")
    statuses = {finding["Name"]: finding["Status"] for finding in map(json.loads, out.splitlines())}
    assert (status, statuses) == (1, {"kernel": "ok", "crun": "missing"})


@pytest.mark.parametrize(
    ("answer", "packages"), [(b"y\n", ["crun"]), (b"\n", []), (b"", ["crun", "git"])]
)
def test_installing_prompts_and_checks_again(machine, ran, sampan, answer, packages):
    flags = "" if answer else "--all -y"
    machine += [[RUNTIME, GIT], [FINE]]
    status, out, _ = sampan(f"setup --install {flags}", stdin=answer)
    words = ["apt-get", "install", "-y", "--no-install-recommends", *packages]
    assert (status, ran) == ((0, [words]) if packages else (1, []))
    assert flags or "This will run: apt-get install" in out


def test_installing_needs_root(machine, ran, monkeypatch, sampan):
    monkeypatch.setattr(command.os, "geteuid", lambda: 1000)
    machine.append([RUNTIME])
    assert "needs root" in sampan.refusal("setup --install -y")
    assert ran == []


@pytest.mark.parametrize("words", [["--yes"], []])
def test_the_service_is_enabled_if_wanted(words, ran, monkeypatch, sampan):
    steps = []
    monkeypatch.setattr(service, "detect_init", lambda: (service.SYSTEMD, True))
    monkeypatch.setattr(service, "ensure_group", lambda: True)
    monkeypatch.setattr(service, "write_service_files", lambda init, program: [])
    monkeypatch.setattr(service, "run_command", lambda words: steps.append(words[1]))
    status, told, _ = sampan("setup --service", *words, stdin=b"n\n")
    assert steps == (["daemon-reload", "enable"] if words else ["daemon-reload"])
    assert (status, "created the group sampan" in told) == (0, True)
    assert ("export DOCKER_HOST=unix:///run/sampan.sock" in told) == bool(words)
    assert words or "To enable it later:\n  systemctl enable --now sampan.socket" in told
