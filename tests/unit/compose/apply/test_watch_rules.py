"""What changed files mean for services with watch rules."""

from pathlib import Path

import pytest

from sampan.compose.apply.watch_rules import (
    list_rules,
    plan_reactions,
)
from sampan.compose.model.attributes import BuildSection, Develop, LifecycleHook, WatchRule
from sampan.compose.model.model import ComposeService, Project
from sampan.errors import InvalidArgument

BUILD = BuildSection(context="/w")


def project_of(*rules: WatchRule, build: BuildSection | None = BUILD) -> Project:
    service = ComposeService(name="web", build=build, develop=Develop(watch=rules))
    return Project(name="p", working_dir=Path("/w"), services={"web": service})


def test_files_below_a_rule_are_synced_to_its_target():
    rules = list_rules(project_of(WatchRule(path="/w/src", action="sync", target="/app")), {})
    found = plan_reactions(rules, [Path("/w/src/a/b.py"), Path("/w/other.py")])
    assert found["web"].sync == {Path("/w/src/a/b.py"): "/app/a/b.py"}
    assert not found["web"].rebuild
    assert not found["web"].restart


def test_a_rule_for_one_file():
    rule = WatchRule(path="/w/conf", action="sync+restart", target="/etc/conf")
    found = plan_reactions(list_rules(project_of(rule), {}), [Path("/w/conf")])
    assert found["web"].sync == {Path("/w/conf"): "/etc/conf"}
    assert found["web"].restart


def test_ignored_files_and_editors_leftovers_do_nothing():
    rule = WatchRule(path="/w/src", action="sync", target="/app", ignore=("node_modules/",))
    rules = list_rules(project_of(rule), {"web": "src/*.log\n"})
    paths = ["/w/src/node_modules/x.js", "/w/src/.a.swp", "/w/src/b~", "/w/src/x.log"]
    assert plan_reactions(rules, map(Path, paths)) == {}


def test_include_narrows():
    rule = WatchRule(path="/w/src", action="restart", include=("*.py",))
    rules = list_rules(project_of(rule), {})
    assert plan_reactions(rules, [Path("/w/src/a.txt")]) == {}
    assert plan_reactions(rules, [Path("/w/src/a.py")])["web"].restart


def test_sync_and_exec_runs_a_command_once():
    rule = WatchRule(
        path="/w/s", action="sync+exec", target="/t", exec=LifecycleHook(command=("reload",))
    )
    found = plan_reactions(list_rules(project_of(rule), {}), [Path("/w/s/a"), Path("/w/s/b")])
    assert [hook.command for hook in found["web"].execs] == [("reload",)]
    assert len(found["web"].sync) == 2


def test_rebuild_is_seen_beside_other_rules():
    rules = list_rules(
        project_of(
            WatchRule(path="/w", action="rebuild"),
            WatchRule(path="/w", action="sync", target="/app"),
        ),
        {},
    )
    assert plan_reactions(rules, [Path("/w/x")])["web"].rebuild


def test_what_can_not_be_watched_is_refused():
    with pytest.raises(InvalidArgument, match="none of the selected"):
        list_rules(project_of(), {})
    with pytest.raises(InvalidArgument, match="paint"):
        list_rules(project_of(WatchRule(path="/w", action="paint")), {})
    with pytest.raises(InvalidArgument, match="without a build context"):
        list_rules(project_of(WatchRule(path="/w", action="rebuild"), build=None), {})
