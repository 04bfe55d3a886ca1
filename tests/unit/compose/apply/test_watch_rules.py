"""What changed files mean for services with watch rules."""

from pathlib import Path

import pytest

from sampan.compose.apply.watch_rules import list_rules, plan_reactions
from sampan.compose.model.attributes import BuildSection, Develop, LifecycleHook, WatchRule
from sampan.errors import InvalidArgument
from unit.compose.plan.test_plan import project_of, service_of


def list_for(*rules, ignored="", build=BuildSection(context="/w")):  # noqa: B008 - it is frozen
    watch = tuple(WatchRule(**{"path": "/w/src", "target": "/app"} | rule) for rule in rules)
    service = service_of("web", build=build, develop=Develop(watch=watch))
    return list_rules(project_of(service), {"web": ignored})


def react(rules, *paths):
    return plan_reactions(rules, [Path("/w", path) for path in paths]).get("web")


def test_files_below_a_rule_are_synced_to_its_target():
    reaction = react(list_for({"action": "sync"}), "src/a/b.py", "other.py")
    assert reaction.sync == {Path("/w/src/a/b.py"): "/app/a/b.py"}
    assert (reaction.rebuild, reaction.restart) == (False, False)


def test_a_rule_for_one_file():
    reaction = react(list_for({"action": "sync+restart"}), "src")
    assert (reaction.sync, reaction.restart) == ({Path("/w/src"): "/app"}, True)


def test_ignored_files_and_editors_leftovers_do_nothing():
    rules = list_for({"action": "sync", "ignore": ("node_modules/",)}, ignored="src/*.log\n")
    assert react(rules, "src/node_modules/x.js", "src/.a.swp", "src/b~", "src/x.log") is None


def test_include_narrows():
    rules = list_for({"action": "restart", "include": ("*.py",)})
    assert react(rules, "src/a.txt") is None
    assert react(rules, "src/a.py").restart


def test_sync_and_exec_runs_a_command_once():
    hook = LifecycleHook(command=("reload",))
    reaction = react(list_for({"action": "sync+exec", "exec": hook}), "src/a", "src/b")
    assert (reaction.execs, len(reaction.sync)) == ([hook], 2)


def test_rebuild_triggers_alongside_other_rules():
    assert react(list_for({"action": "rebuild"}, {"action": "sync"}), "src/x").rebuild


def test_invalid_watch_rules_are_refused():
    with pytest.raises(InvalidArgument, match="none of the selected"):
        list_for()
    with pytest.raises(InvalidArgument, match="paint"):
        list_for({"action": "paint"})
    with pytest.raises(InvalidArgument, match="without a build context"):
        list_for({"action": "rebuild"}, build=None)
