"""Which engine is a service, and whose bridges are whose."""

from contextlib import nullcontext

import pytest

from sampan.takeover import processes


@pytest.mark.parametrize(
    ("pid", "cgroup", "service"),
    [
        (1, "0::/init.scope", "systemd"),  # who made the socket that dockerd was given
        (70, "0::/system.slice/docker.service", "systemd"),
        (70, "0::/user.slice/session-3.scope", ""),
    ],
)
def test_a_service_is_known_by_its_control_group(tmp_path, pid, cgroup, service):
    (tmp_path / str(pid)).mkdir()
    (tmp_path / f"{pid}/cgroup").write_text(f"{cgroup}\n")
    assert processes.detect_init_system(pid, processes.DOCKER_UNITS, proc=tmp_path) == service


@pytest.mark.parametrize(
    ("main_pid", "enabled", "refused"),
    [("70", "enabled", True), ("70", "disabled", False), ("5", "enabled", False)],
)
def test_a_service_of_another_name_is_refused(monkeypatch, tmp_path, main_pid, enabled, refused):
    """It would run the same containers beside ours after the next boot."""
    (tmp_path / "70").mkdir()
    (tmp_path / "70/cgroup").write_text("0::/system.slice/snap.docker.dockerd.service\n")
    monkeypatch.setattr(processes, "find_listener_pid", lambda path: 70)
    answers = {"show": main_pid, "is-enabled": enabled}
    monkeypatch.setattr(processes, "_query_systemctl", lambda *words: answers[words[0]])
    with pytest.raises(processes.DockerUnitEnabled) if refused else nullcontext():
        processes.check_no_foreign_unit("/x", processes.DOCKER_UNITS, tmp_path)


def test_a_service_is_also_disabled_so_that_it_does_not_restart(monkeypatch, tmp_path):
    ran = []
    monkeypatch.setattr(processes, "_UNIT_DIRECTORIES", (tmp_path,))
    monkeypatch.setattr(processes, "find_listener_pid", lambda path: 1)
    monkeypatch.setattr(processes, "run_command", ran.append)
    assert processes.stop_and_disable("/x", processes.DOCKER_UNITS) == "systemd"
    assert processes.enable_and_start("systemd", processes.DOCKER_UNITS)
    assert ran == [
        ["systemctl", "disable", "--now", "docker.socket", "docker.service"],
        ["systemctl", "enable", "--now", "docker.socket", "docker.service"],
    ]
    assert not processes.enable_and_start("", processes.DOCKER_UNITS)
    (tmp_path / "docker.service").touch()  # and no unit for its socket
    processes.stop_and_disable("/x", processes.DOCKER_UNITS)
    assert ran[2:] == [["systemctl", "disable", "--now", "docker.service"]]


def test_bridges_are_named_as_docker_names_them():
    named = {"Id": "f" * 64, "Options": {"com.docker.network.bridge.name": "docker0"}}
    assert processes.get_bridge_name(named) == "docker0"
    assert processes.get_bridge_name({"Id": "f" * 64, "Options": None}) == "br-ffffffffffff"


@pytest.mark.parametrize("network", ["bridge", "app"])
@pytest.mark.parametrize(("name", "made"), [("docker0", True), ("sampan0", True), ("br0", False)])
def test_a_host_bridge_is_retained(network, name, made):
    network = {"Name": network, "Driver": "bridge", "Id": "f" * 64}
    network["Options"] = {"com.docker.network.bridge.name": name}
    assert processes.is_engine_bridge(network) is made
