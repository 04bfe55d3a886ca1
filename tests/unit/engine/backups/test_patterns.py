"""The patterns of `--exclude`, and the paths that count as data."""

import pytest

from sampan.engine.backups.model import BackupSettings
from sampan.engine.backups.patterns import is_matched, narrow_pattern
from sampan.engine.backups.sources import (
    REASON_MISSING,
    DataUser,
    EngineData,
    is_system_path,
    list_sources,
)
from sampan.engine.definitions.model import ResolvedMount


@pytest.mark.parametrize(
    ("pattern", "matched", "spared"),
    [
        ("*.log", ["/a.log", "/d/.log", "/d.log/file"], ["/a.logs", "/log"]),
        ("/srv/app/*.log", ["/a.log"], ["/d/a.log"]),
        ("/srv/*/cache?", ["/cache1/file"], ["/cache", "/d/cache1"]),
        ("/**/tmp/a[1]*", ["/tmp/a[1]", "/d/e/tmp/a[1]x"], ["/tmp/a1"]),
        ("/other/*", [], ["/file"]),
    ],
)
def test_a_pattern_matches_below_a_root(pattern, matched, spared):
    patterns = narrow_pattern(pattern, "/srv/app")
    assert [end for end in matched + spared if is_matched(end, patterns)] == matched


def test_a_pattern_may_match_the_root_itself_but_a_name_s_pattern_does_not():
    assert "" in narrow_pattern("/srv/a*", "/srv/app/data")
    assert "" not in narrow_pattern("a*", "/srv/app")


def test_only_docker_s_own_directories_in_its_root_belong_to_the_system():
    own = ["", "/volumes", "/containers/1/log", "/overlay2"]
    data = ["/appdata/wiki", "/volumes/wiki/_data"]
    assert [end for end in own + data if is_system_path(f"/var/lib/docker{end}")] == own


def test_a_missing_directory_is_ignored_if_its_container_exited_long_ago(tmp_path):
    def find_source(*, exited_long_ago):
        mounts = [ResolvedMount(Type="bind", Source=f"{tmp_path}/out")]
        user = DataUser("old", {}, mounts, exited_long_ago=exited_long_ago)
        return list_sources(EngineData("/none", [], [user]), BackupSettings())[0]

    assert find_source(exited_long_ago=True).skip_reason == REASON_MISSING
    recent = find_source(exited_long_ago=False)
    assert (recent.skip_reason, recent.error) == ("", "it doesn't exist: create it, or remove old")
