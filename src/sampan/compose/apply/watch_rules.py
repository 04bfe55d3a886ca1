"""The reactions of services with `develop.watch` rules to changed files. Pure.

    sync          into the containers, at the rule's target
    sync+restart  and restart them          sync+exec  and run a command in them
    restart       restart only              rebuild    a new image and new containers

A rule applies to files below its path that match `include` (if set) and match neither `ignore` nor
the build context's .dockerignore. If any file triggers a rebuild, the service's other actions are
skipped, because the new image contains all changes.
"""

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from posixpath import join

from sampan.builder.dockerfile.ignore import IgnoreRules
from sampan.compose.model.attributes import LifecycleHook, WatchRule
from sampan.compose.model.model import Project
from sampan.errors import InvalidArgument
from sampan.lib.records import LightRecord

SYNC = "sync"
REBUILD = "rebuild"
RESTART = "restart"
SYNC_RESTART = "sync+restart"
SYNC_EXEC = "sync+exec"
SYNC_ACTIONS = frozenset({SYNC, SYNC_RESTART, SYNC_EXEC})
ACTIONS = SYNC_ACTIONS | {REBUILD, RESTART}
# Temporary files of editors
EDITOR_TEMP_FILES = IgnoreRules(
    patterns=[
        "**/*~",
        "**/.*.swp",
        "**/.*.swx",
        "**/4913",
        "**/.#*",
        "**/#*#",
        "**/.goutputstream*",
    ]
)


class ServiceWatchRule(LightRecord, frozen=True):
    """One watch rule of a service, with its build context's ignore rules."""

    service: str
    rule: WatchRule
    context: Path | None
    context_ignore: IgnoreRules

    @property
    def root(self) -> Path:
        return Path(self.rule.path)

    def is_ignored(self, path: Path) -> bool:
        """Return whether the path is outside the rule's directory or matches an ignore pattern.

        The patterns are the rule's `ignore`, editors' temporary files, and the build's
        .dockerignore.
        """
        relative = _make_relative(path, self.root)
        if relative is None:
            return True
        if relative != "." and (
            IgnoreRules(patterns=list(self.rule.ignore)).is_excluded(relative)
            or EDITOR_TEMP_FILES.is_excluded(relative)
        ):
            return True
        context_path = _make_relative(path, self.context) if self.context else None
        return (
            context_path is not None
            and context_path != "."
            and self.context_ignore.is_excluded(context_path)
        )

    def matches(self, path: Path) -> bool:
        """Return whether a change of this path triggers the rule."""
        if self.is_ignored(path):
            return False
        relative = _make_relative(path, self.root) or "."
        include = self.rule.include
        return not include or IgnoreRules(patterns=list(include)).is_excluded(relative)

    def get_target_path(self, path: Path) -> str:
        """Return the file's path in a container; the rule's target if not below its root."""
        relative = _make_relative(path, self.root)
        target = self.rule.target
        return target if relative in {None, "."} else join(target, str(relative))


def _make_relative(path: Path, root: Path) -> str | None:
    """Return the path relative to `root`, or None if it lies outside."""
    return path.relative_to(root).as_posix() if path.is_relative_to(root) else None


class WatchReaction:
    """The work that one service needs; `sync` maps local files to paths in its containers."""

    def __init__(self) -> None:
        self.sync: dict[Path, str] = {}
        self.rebuild = False
        self.restart = False
        self.execs: list[LifecycleHook] = []


def list_rules(project: Project, ignore_texts: Mapping[str, str]) -> list[ServiceWatchRule]:
    """Return all services' rules; `ignore_texts` are their .dockerignore files.

    Raises InvalidArgument if a rule is invalid or there are no rules.
    """
    rules = []
    for service in project.services.values():
        for rule in service.develop.watch if service.develop else ():
            if rule.action not in ACTIONS:
                raise InvalidArgument(
                    f'service "{service.name}": unknown watch action "{rule.action}"'
                )
            if rule.action == REBUILD and service.build is None:
                problem = "with action rebuild without a build context"
                raise InvalidArgument(f'can\'t watch service "{service.name}" {problem}')
            context = Path(service.build.context) if service.build else None
            ignore = IgnoreRules(ignore_texts.get(service.name, ""))
            rules.append(ServiceWatchRule(service.name, rule, context, ignore))
    if not rules:
        raise InvalidArgument(
            "none of the selected services is configured for watch, see `develop.watch`"
        )
    return rules


def plan_reactions(
    rules: Sequence[ServiceWatchRule], paths: Iterable[Path]
) -> dict[str, WatchReaction]:
    """Return the reaction of each service that has a rule matching one of the changed paths."""
    reactions: dict[str, WatchReaction] = {}
    for path in sorted(paths):
        for rule in rules:
            if rule.matches(path):
                _add_action(reactions.setdefault(rule.service, WatchReaction()), rule, path)
    return reactions


def _add_action(reaction: WatchReaction, rule: ServiceWatchRule, path: Path) -> None:
    """Add the rule's action for a changed path to the reaction."""
    action = rule.rule.action
    if action == REBUILD:
        reaction.rebuild = True
    if action in SYNC_ACTIONS:
        reaction.sync[path] = rule.get_target_path(path)
    if action in {RESTART, SYNC_RESTART}:
        reaction.restart = True
    if action == SYNC_EXEC and rule.rule.exec not in reaction.execs:
        reaction.execs.append(rule.rule.exec)
