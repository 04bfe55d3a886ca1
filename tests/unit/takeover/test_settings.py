"""dockerd's daemon.json as ours."""

import json
import sys

import pytest

from sampan.takeover.settings import SettingsRejected, plan_settings, write_settings

PROGRAM = [sys.executable, "-m", "sampan.cli"]


@pytest.fixture
def files(tmp_path):
    return tmp_path / "docker/daemon.json", tmp_path / "sampan/daemon.json"


def plan(files, content, **more):
    files[0].parent.mkdir(exist_ok=True)
    files[0].write_text(json.dumps(content))
    return plan_settings(*files, PROGRAM, **more)


def test_settings_are_migrated_without_docker_specific_paths(files):
    content = {"data-root": "/big", "hosts": ["fd://"], "log-opts": {"max-size": "9m"}}
    settings = plan(files, content, bip="172.17.0.1/16")
    assert "without data-root, hosts" in settings.summary
    assert not files[1].exists()
    write_settings(settings, files[1])
    written = json.loads(files[1].read_text())
    assert written == {"log-opts": {"max-size": "9m"}, "bip": "172.17.0.1/16"}


def test_an_existing_sampan_config_file_is_retained(files):
    files[1].parent.mkdir()
    files[1].write_text('{"debug": true}')
    write_settings(plan(files, {"debug": False}), files[1])
    assert files[1].read_text() == '{"debug": true}'


def test_settings_that_the_engine_refuses_are_reported_and_never_dropped(files):
    with pytest.raises(SettingsRejected, match="rootless can't be true") as caught:
        plan(files, {"rootless": True})
    assert str(files[1]) in caught.value.hint


@pytest.mark.parametrize("content", [[], {"dns": 5}])
def test_a_file_that_docker_would_not_read_either_is_reported(files, content):
    with pytest.raises(SettingsRejected, match=r"not a JSON object|dns must be of type list"):
        plan(files, content)


def test_without_a_file_there_is_nothing_to_write(files):
    assert plan_settings(*files, PROGRAM).text == ""


def test_cgroup_paths_are_preserved_for_monitoring_tools(files):
    settings = plan_settings(*files, PROGRAM, uses_systemd_cgroups=True)
    assert json.loads(settings.text) == {"exec-opts": ["native.cgroupdriver=systemd"]}
    own = {"exec-opts": ["native.cgroupdriver=cgroupfs"]}
    assert json.loads(plan(files, own, uses_systemd_cgroups=True).text) == own
