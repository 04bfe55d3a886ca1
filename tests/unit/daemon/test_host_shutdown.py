"""Process 1 is asked whether the machine goes down."""

from sampan.daemon import host_shutdown
from support.programs import write_script


def test_systemd_distinguishes_a_host_shutdown_from_a_service_stop(tmp_path, monkeypatch):
    monkeypatch.setattr(host_shutdown, "SYSTEMD_RUN_DIR", tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert not host_shutdown.is_host_shutting_down()  # no systemctl: nobody knows
    for word, expected in (("stopping", True), ("running", False), ("degraded", False)):
        write_script(tmp_path / "systemctl", f"[ $1 = is-system-running ] && echo {word}; exit 1")
        assert host_shutdown.is_host_shutting_down() is expected


def test_openrc_indicates_a_host_shutdown_by_its_runlevel(tmp_path, monkeypatch):
    monkeypatch.setattr(host_shutdown, "SYSTEMD_RUN_DIR", tmp_path / "none")
    monkeypatch.setattr(host_shutdown, "OPENRC_LEVEL_FILE", tmp_path / "softlevel")
    assert not host_shutdown.is_host_shutting_down()
    for level, expected in (("default", False), ("shutdown", True), ("reboot", True)):
        (tmp_path / "softlevel").write_text(f"{level}\n")
        assert host_shutdown.is_host_shutting_down() is expected
