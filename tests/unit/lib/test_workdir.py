"""Folders reached through links."""

from sampan.lib.workdir import find_current_directory, make_absolute


def test_a_directory_keeps_the_name_by_which_it_was_reached(tmp_path, monkeypatch):
    (tmp_path / "releases" / "2").mkdir(parents=True)
    (tmp_path / "current").symlink_to("releases/2")
    monkeypatch.chdir(tmp_path / "current")
    monkeypatch.setenv("PWD", str(tmp_path / "current"))
    assert find_current_directory() == str(tmp_path / "current")
    assert make_absolute("../x") == str(tmp_path / "x")


def test_a_stale_pwd_environment_variable_is_ignored(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for said in ("/", "/nowhere", "relative", ""):
        monkeypatch.setenv("PWD", said)
        assert find_current_directory() == str(tmp_path.resolve())
