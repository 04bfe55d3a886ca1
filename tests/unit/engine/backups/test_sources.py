"""The data that a backup saves, and the reasons for leaving some out."""

import os

import pytest

from sampan.engine.backups.model import BackupSettings
from sampan.engine.backups.sources import (
    PROJECT,
    DataUser,
    EngineData,
    is_system_path,
    list_sources,
)
from sampan.engine.definitions.model import ResolvedMount
from sampan.wire.volumes import VolumeView

EXCLUDE = "org.sampan.backup.exclude"


def use(name, *sources, labels=None, **facts):
    """Return a container that mounts the paths, and the volumes of the other names, below /in."""
    mounts = [
        ResolvedMount(
            Type="volume", Name=source, Source=f"/data/{source}", Destination=f"/in/{source}"
        )
        if isinstance(source, str)
        else ResolvedMount(Type="bind", Source=str(source), Destination=f"/in/{source.name}")
        for source in sources
    ]
    return DataUser(name, labels or {}, mounts, **facts)


@pytest.fixture
def judge(tmp_path):
    """Return by name why each source isn't saved, or else the paths in it that are excluded."""

    def judge(*users, volumes=(), **settings):
        views = [VolumeView(Mountpoint=str(tmp_path / "disk/root"), **volume) for volume in volumes]
        engine = EngineData(str(tmp_path / "disk/root"), views, list(users))
        return {
            source.name.removeprefix(f"{tmp_path}/"): source.skip_reason
            or source.error
            or [os.path.relpath(path, source.path) for path in source.excluded]
            for source in list_sources(engine, BackupSettings(**settings))
        }

    for name in ("disk/root", "disk/appdata", "media/films", "shop/conf"):
        (tmp_path / name).mkdir(parents=True)
    return judge


@pytest.mark.parametrize(
    "path", ["/", "/etc", "/etc/localtime", "/proc/1", "/run/x", "/usr/lib/x", "/srv/gone.sock"]
)
def test_system_paths_are_known(path):
    assert is_system_path(path)


@pytest.mark.parametrize(
    "path",
    ["/etc/nginx", "/run/media/ann/disk", "/var/lib/app", "/usr/local/x", "/library", "/srv"],
)
def test_data_near_system_paths_is_not_treated_as_a_system_path(path):
    assert not is_system_path(path)


def test_a_project_has_the_files_that_it_names(judge, tmp_path):
    shop = tmp_path / "shop"
    for name in (".env", "app.env", "unnamed", "../common.env"):
        (shop / name).touch()
    (shop / "compose.yaml").write_text("env_file: [./app.env, ../common.env]\ncommand: /bin/sh")
    labels = {
        f"{PROJECT}.working_dir": str(shop),
        f"{PROJECT}.config_files": f"{shop}/compose.yaml",
    }
    sources = judge(use("web", shop / "conf", labels=labels))
    assert list(sources) == [
        "common.env",
        "shop/.env",
        "shop/app.env",
        "shop/compose.yaml",
        "shop/conf",
    ]


def test_a_label_excludes_nothing_that_another_container_needs(judge, tmp_path):
    media = tmp_path / "media"
    player = use("player", media, labels={EXCLUDE: "/in/media/"})
    assert judge(use("namesake", media, labels={EXCLUDE: str(media)})) == {"media": []}
    assert judge(player) == {"media": "excluded"}
    assert judge(player, use("editor", media / "films")) == {"media": "excluded", "media/films": []}
    browser = use("browser", media, labels={EXCLUDE: "/in/media/films"})
    assert judge(browser) == {"media": ["films"]}
    assert judge(browser, use("editor", media / "films"))["media"] == []


def test_volumes_stored_elsewhere_are_saved_or_reported(judge, tmp_path):
    volumes = [
        {"Name": "bound", "Options": {"type": "none", "o": "bind", "device": f"{tmp_path}/media"}},
        {"Name": "far", "Options": {"type": "nfs", "device": ":/export"}},
        {"Name": "memory", "Options": {"type": "tmpfs", "device": "tmpfs"}},
        {"Name": "off", "Labels": {"org.sampan.backup": "No"}},
        {"Name": "passing", "Labels": {"com.docker.volume.anonymous": ""}},
    ]
    sources = judge(use("once", "passing", is_ephemeral=True), volumes=volumes)
    assert sources == {"far": "it is on :/export", "off": "excluded", "media": []}
    assert judge(volumes=volumes[1:2], exclude=["far"]) == {"far": "excluded"}


def test_a_parent_directory_of_the_data_root_is_saved_without_the_data_root(judge, tmp_path):
    browser = use("browser", tmp_path / "disk")
    volumes = [{"Name": "rows"}]
    sources = judge(browser)
    assert (sources["disk/appdata"], sources["disk/root"]) == ([], "part of the system")
    assert judge(browser, volumes=volumes, exclude=[f"{tmp_path}/disk"])["rows"] == []


def test_a_repository_among_the_data_excludes_only_its_own_files(judge, tmp_path):
    sources = judge(
        use("web", tmp_path / "shop/conf", tmp_path / "shop"), repository=f"{tmp_path}/shop"
    )
    assert (sources["shop/conf"], sources["shop"][:2]) == ([], ["config", "data"])


def test_a_missing_path_makes_a_backup_incomplete_only_if_it_was_in_use(judge, tmp_path):
    assert judge(use("ran", tmp_path / "gone")) == {
        "gone": "it doesn't exist: create it, or remove ran"
    }
    assert judge(use("new", tmp_path / "gone", has_run=False)) == {"gone": "doesn't exist"}


def test_a_pattern_in_a_label_is_not_reported_as_excluded(judge, tmp_path):
    (tmp_path / "media/M*A*S*H").mkdir()
    labels = {EXCLUDE: "/in/media/*.log,/in/media/M*A*S*H"}
    assert judge(use("player", tmp_path / "media", labels=labels)) == {"media": ["M*A*S*H"]}
