import pytest

from sampan.daemon.configuration.cgroup_driver import choose_driver
from support.programs import write_script


@pytest.mark.parametrize(
    ("asked", "features", "obstacle", "why"),
    [
        ("systemd", "+SYSTEMD", "", ""),
        ("systemd", "+SYSTEMD", "systemd isn't running", "isn't running"),
        ("systemd", "", "", "built without"),
        ("cgroupfs", "+SYSTEMD", "systemd is gone", ""),
    ],
)
def test_an_unavailable_driver_falls_back_and_reports_the_reason(
    configured, tmp_path, *, asked, features, obstacle, why
):
    crun = write_script(tmp_path / "crun", f"echo crun version 1.8.1; echo {features}")
    config = configured({}, f"--exec-opt=native.cgroupdriver={asked}")
    driver = choose_driver(config, lambda: str(crun), find_blocker=lambda _: obstacle)
    assert (driver.name, bool(driver.warning)) == ("cgroupfs" if why else asked, bool(why))
    assert why in driver.warning
