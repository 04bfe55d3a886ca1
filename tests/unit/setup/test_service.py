import pytest

from sampan.errors import Internal
from sampan.setup import service
from sampan.setup.service import OPENRC, SYSTEMD, NoInitSystem
from support.programs import write_script

PROGRAM = "/opt/venv/bin/sampan"


def test_the_packaged_path_is_replaced_with_the_actual_program_path(tmp_path):
    written = service.write_service_files(SYSTEMD, [PROGRAM], tmp_path)
    assert [str(path.relative_to(tmp_path)) for path in written] == [
        "etc/systemd/system/sampan.service",
        "etc/systemd/system/sampan.socket",
    ]
    unit = written[0].read_text()
    assert f"\nExecStart={PROGRAM} daemon -H fd://\n" in unit
    assert "/usr/bin/sampan" not in unit
    assert "KillMode=process" in unit
    assert written[0].stat().st_mode & 0o777 == 0o644


def test_neither_service_sets_an_unlimited_open_files_limit():
    """Whatever the engine starts would inherit it: 2^30 on systemd."""
    assert "\nLimitNOFILE=524288\n" in service.render_file("sampan.service", [PROGRAM])
    assert " -n 524288 " in service.render_file("sampan.openrc", [PROGRAM])


def test_writing_again_changes_nothing(tmp_path):
    service.write_service_files(SYSTEMD, [PROGRAM], tmp_path)
    assert service.write_service_files(SYSTEMD, [PROGRAM], tmp_path) == []
    moved = service.write_service_files(SYSTEMD, ["/usr/local/bin/sampan"], tmp_path)
    assert [path.name for path in moved] == ["sampan.service"]


def test_the_units_of_the_deb_are_not_shadowed_by_copies(tmp_path):
    service.write_service_files(SYSTEMD, ["/usr/bin/sampan"], tmp_path)
    (tmp_path / "usr").mkdir()
    (tmp_path / "etc").rename(tmp_path / "usr/lib")
    assert service.write_service_files(SYSTEMD, ["/usr/bin/sampan"], tmp_path) == []


def test_a_command_with_several_arguments_is_quoted_for_systemd():
    text = service.render_file("sampan.service", ["/my venv/100%/python", "-m", "sampan.cli"])
    assert '\nExecStart="/my venv/100%%/python" -m sampan.cli daemon -H fd://\n' in text


def test_openrc_gets_a_script(tmp_path):
    (path,) = service.write_service_files(
        OPENRC, ["/venv/bin/python", "-m", "sampan.cli"], tmp_path
    )
    assert path == tmp_path / "etc/init.d/sampan"
    assert path.stat().st_mode & 0o777 == 0o755
    text = path.read_text()
    assert text.startswith("#!/sbin/openrc-run\n")
    assert '\ncommand="/venv/bin/python"\n' in text
    assert '\ncommand_args="-m sampan.cli daemon ${SAMPAN_OPTIONS:-}"\n' in text


def test_the_init_system_is_detected_by_its_directory(tmp_path, monkeypatch):
    monkeypatch.setattr(service.shutil, "which", lambda name: None)
    with pytest.raises(NoInitSystem):
        service.detect_init(tmp_path)
    (tmp_path / "run/openrc").mkdir(parents=True)
    assert service.detect_init(tmp_path) == (OPENRC, True)
    (tmp_path / "run/systemd/system").mkdir(parents=True)
    assert service.detect_init(tmp_path) == (SYSTEMD, True)


def test_in_an_image_the_init_system_is_detected_by_its_program(tmp_path, monkeypatch):
    monkeypatch.setattr(service.shutil, "which", lambda name: name if "ctl" in name else None)
    assert service.detect_init(tmp_path) == (SYSTEMD, False)


def test_a_name_in_path_is_kept_as_it_is(tmp_path, monkeypatch):
    write_script(tmp_path / "real/sampan")
    (tmp_path / "sampan").symlink_to(tmp_path / "real/sampan")  # as pipx makes it
    monkeypatch.setenv("PATH", str(tmp_path))
    assert service.find_own_command("sampan", "/python") == [str(tmp_path / "sampan")]
    module = ["/python", "-m", "sampan.cli"]
    assert service.find_own_command("/x/sampan/cli/__main__.py", "/python") == module


def test_a_failed_command_reports_the_reason():
    with pytest.raises(Internal, match="no good"):
        service.run_command(["sh", "-c", "echo no good; exit 3"])
    with pytest.raises(Internal, match="no-such-program"):
        service.run_command(["no-such-program"])
