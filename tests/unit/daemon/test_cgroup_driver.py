import pytest

from sampan.daemon.cgroup_driver import choose_driver
from sampan.daemon.configuration.loader import load


def crun(tmp_path, *features):
    program = tmp_path / "crun"
    program.write_text(f"#!/bin/sh\necho 'crun version 1.8.1'\necho '{' '.join(features)}'\n")
    program.chmod(0o755)
    return str(program)


def choose(tmp_path, *flags, features=("+SYSTEMD",), obstacle=""):
    file = tmp_path / "daemon.json"
    file.write_text("{}")
    config = load(["--config-file", str(file), *flags])
    program = crun(tmp_path, *features)
    return choose_driver(config, lambda: program, find_obstacle=lambda _: obstacle)


ASKED = ("--exec-opt", "native.cgroupdriver=systemd")


def test_systemd_makes_groups_where_it_is_asked_to_and_can(tmp_path):
    driver = choose(tmp_path, *ASKED)
    assert (driver.name, driver.warning) == ("systemd", "")


@pytest.mark.parametrize(
    ("found", "why"),
    [
        ({"obstacle": "systemd doesn't run here"}, "doesn't run"),
        ({"features": ()}, "built without"),
    ],
)
def test_who_asks_for_it_elsewhere_gets_working_containers_and_the_reason(tmp_path, found, why):
    driver = choose(tmp_path, *ASKED, **found)
    assert driver.name == "cgroupfs"
    assert why in driver.warning


def test_the_engines_own_groups_need_nothing(tmp_path):
    driver = choose(tmp_path, "--exec-opt=native.cgroupdriver=cgroupfs", obstacle="systemd is gone")
    assert (driver.name, driver.warning) == ("cgroupfs", "")
