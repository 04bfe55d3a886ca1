"""What is doubtful in a Dockerfile: warnings by rule, with BuildKit's names and words. Pure.

    lint(file, given, excluded=...) -> Linted(warnings, error)

The rules here need the text only. Two need what a build knows and are written where it is known,
with `warning` below: InvalidBaseImagePlatform, and UndefinedVar (the variables of the base image),
which `undefined.py` finds for files that are only checked.
The `check` directive, or the build argument of the same meaning, chooses:

    # check=skip=StageNameCasing,JSONArgsRecommended;error=true;experimental=all
"""

import posixpath
import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping

from sampan.builder.dockerfile import instructions as kinds
from sampan.builder.dockerfile.bases import (
    PLATFORM_ARGUMENTS,
    expanded,
    global_arguments,
    is_reference,
)
from sampan.builder.dockerfile.expand import Watched, expand, hint
from sampan.builder.dockerfile.parser import Node
from sampan.builder.dockerfile.rules import CHECK_ARGUMENT, Checks, Rule, parse_checks
from sampan.builder.dockerfile.source import SourceRange
from sampan.builder.dockerfile.stages import Dockerfile, Stage
from sampan.builder.dockerfile.undefined import EnvironmentOf, find_by_values
from sampan.errors import InvalidArgument
from sampan.lib.dataclass import dataclass

Excluded = Callable[[str], bool]

_RESERVED = frozenset({"context", "scratch"})
# No comment above an instruction says anything of these.
_OF_FILE = frozenset(
    {
        *(Rule.NoEmptyContinuation, Rule.ConsistentInstructionCasing, Rule.DuplicateStageName),
        *(Rule.ReservedStageName, Rule.InvalidDefaultArgInFrom),
    }
)
_ONE_PER_STAGE = {
    "CMD": kinds.Cmd,
    "ENTRYPOINT": kinds.Entrypoint,
    "HEALTHCHECK": kinds.HealthCheck,
}
_PROGRAMS: Mapping[type, str] = {kinds.Cmd: "CMD", kinds.Entrypoint: "ENTRYPOINT"}
_SECRET = re.compile(
    r"(?i)(?:_|^)(?:apikey|auth|credentials?|key|password|pword|passwd|secret|token)(?:_|$)"
)
_HARMLESS = re.compile(r"(?i)(?:_|^)(?:public|file|version)(?:_|$)")
_CONSTANT_PLATFORM = re.compile(r"[^$]+")
_ANYTHING = "\0"  # a path that only patterns for everything match


@dataclass(frozen=True, slots=True)
class LintWarning:
    rule: Rule
    message: str
    where: SourceRange


@dataclass(frozen=True, slots=True)
class Linted:
    """`is_error`: the file says that warnings fail its build."""

    warnings: tuple[LintWarning, ...]
    is_error: bool


class LintFailed(InvalidArgument):
    def __init__(self, linted: Linted) -> None:
        names = sorted({one.rule.name for one in linted.warnings})
        super().__init__(f"lint violation found for rules: {', '.join(names)}")
        self.where = linted.warnings[0].where


def checks_of(file: Dockerfile, given: Mapping[str, str | None]) -> Checks:
    """The build argument goes before the directive."""
    return parse_checks(given.get(CHECK_ARGUMENT) or file.directives.get("check", ""))


def lint(
    file: Dockerfile,
    given: Mapping[str, str | None] | None = None,
    *,
    excluded: Excluded | None = None,
    environment_of: EnvironmentOf | None = None,
) -> Linted:
    """`given` are the client's build arguments; `excluded` says what .dockerignore leaves out, None
    if it takes paths back in: then nobody can tell. `environment_of` is for UndefinedVar."""
    checks = checks_of(file, given or {})
    defaults = global_arguments(file, {})
    found = [*_of_lines(file), *_of_froms(file, defaults), *_shells(file)]
    if environment_of is not None:
        for rule, where, facts in find_by_values(file, environment_of, given or {}, defaults):
            found.append(warning(rule, where, *facts))
    found += _workdirs(file)
    for stage in file.stages:
        found += _of_stage(stage, excluded)
    above = {node.where.first_line: checks.beside(node.comment) for node in file.nodes}
    wanted = [
        one
        for one in found
        if (checks if one.rule in _OF_FILE else above[one.where.first_line]).wants(one.rule)
    ]
    wanted.sort(key=lambda one: one.where.first_line)
    return Linted(tuple(wanted), checks.is_error)


def warning(rule: Rule, where: SourceRange, *facts: object) -> LintWarning:
    return LintWarning(rule, rule.text.format(*facts), where)


# --- lines ----------------------------------------------------------------------------------


def _of_lines(file: Dockerfile) -> Iterator[LintWarning]:
    for where in file.gaps:
        yield warning(Rule.NoEmptyContinuation, where)
    first = next(index for index, node in enumerate(file.nodes) if node.keyword == "FROM")
    yield from _casing(file.nodes[first:])
    stage_names = [stage.name for stage in file.stages]
    names = iter(stage_names)
    for node in file.nodes:
        own = next(names) if node.keyword == "FROM" else ""
        yield from _of_node(node)
        yield from _description(node, own)


def _casing(nodes: tuple[Node, ...]) -> Iterator[LintWarning]:
    """The casing of most lines is the file's; a tie is for upper case. Odd ones follow it too."""
    shapes = Counter(
        "lowercase" if node.keyword_as_written.islower() else "uppercase"
        for node in nodes
        if node.keyword_as_written.islower() or node.keyword_as_written.isupper()
    )
    is_lower = shapes["lowercase"] > shapes["uppercase"]
    majority = "lowercase" if is_lower else "uppercase"
    for node in nodes:
        written = node.keyword_as_written
        if written != (written.lower() if is_lower else written.upper()):
            yield warning(Rule.ConsistentInstructionCasing, node.where, written, majority)


def _of_node(node: Node) -> Iterator[LintWarning]:
    match node.keyword:
        case "MAINTAINER":
            yield warning(Rule.MaintainerDeprecated, node.where)
        case "ENV" | "LABEL" if node.rest and "=" not in node.rest.split(maxsplit=1)[0]:
            yield warning(Rule.LegacyKeyValueFormat, node.where, node.keyword)
        case "EXPOSE":
            for word in node.words:
                yield from _exposed(node, word)


def _exposed(node: Node, word: str) -> Iterator[LintWarning]:
    proto = word.rpartition("/")[2] if "/" in word else ""
    if proto and "$" not in proto and not proto.islower():
        yield warning(Rule.ExposeProtoCasing, node.where, word)
    if ":" in re.sub(r"\$\{[^}]*\}", "", word):
        yield warning(Rule.ExposeInvalidFormat, node.where, word)


def _description(node: Node, stage_name: str) -> Iterator[LintWarning]:
    """A comment right above a named stage or an ARG describes it, and begins with its name."""
    if not node.comment:
        return
    names = []
    if node.keyword == "FROM" and stage_name:
        names = [stage_name]
    elif node.keyword == "ARG":
        names = [word.partition("=")[0] for word in node.words]
    first = node.comment.rpartition("\n")[2].partition(" ")[0]
    if names and first not in names:
        name = names[0] if len(names) == 1 else "<arg_key>"
        yield warning(Rule.InvalidDefinitionDescription, node.where, node.keyword, name)


# --- FROM -----------------------------------------------------------------------------------


def _of_froms(file: Dockerfile, defaults: Mapping[str, str]) -> Iterator[LintWarning]:
    declared = {name: "" for arg in file.global_args for name, _ in arg.names}
    known = {**dict.fromkeys(PLATFORM_ARGUMENTS, "x"), **defaults}
    seen: set[str] = set()
    for node, stage in zip(_froms(file), file.stages, strict=True):
        yield from _stage_name(node, stage, seen)
        seen.add(stage.name)
        yield from _platform(stage)
        yield from _base(stage, {**declared, **known}, known, file.escape)


def _froms(file: Dockerfile) -> Iterator[Node]:
    return (node for node in file.nodes if node.keyword == "FROM")


def _stage_name(node: Node, stage: Stage, seen: set[str]) -> Iterator[LintWarning]:
    if not stage.name:
        return
    _, keyword, written = node.words
    if written != written.lower():
        yield warning(Rule.StageNameCasing, node.where, written)
    first = node.keyword_as_written
    if (first.isupper() and not keyword.isupper()) or (first.islower() and not keyword.islower()):
        yield warning(Rule.FromAsCasing, node.where, keyword, first)
    if stage.name in _RESERVED:
        yield warning(Rule.ReservedStageName, node.where, stage.name)
    if stage.name in seen:
        yield warning(Rule.DuplicateStageName, node.where, stage.name)


def _platform(stage: Stage) -> Iterator[LintWarning]:
    text, where = stage.base.platform, stage.base.where
    if text in {"$TARGETPLATFORM", "${TARGETPLATFORM}"}:
        yield warning(Rule.RedundantTargetPlatform, where, text)
    elif _CONSTANT_PLATFORM.fullmatch(text) and text.split("/")[1:2] != [""]:
        # A stage that says in its name for what it is may be one of several for a choice.
        if any(part in stage.name for part in text.split("/")):
            return
        yield warning(Rule.FromPlatformFlagConstDisallowed, where, text)


def _base(
    stage: Stage, declared: Mapping[str, str], defaults: Mapping[str, str], escape: str
) -> Iterator[LintWarning]:
    base = stage.base
    for word in (base.base, base.platform):
        missed: dict[str, str] = {}
        expanded(word, Watched(defaults, missed, declared), escape)
        for name in missed:
            yield warning(Rule.UndefinedArgInFrom, base.where, name, hint(name, declared))
    try:
        by_default = expand(base.base, defaults, escape)
    except InvalidArgument:
        return  # the build says what is wrong with it
    if not is_reference(by_default):
        yield warning(Rule.InvalidDefaultArgInFrom, base.where, base.base)


# --- stages ---------------------------------------------------------------------------------


def _goes_by_shell(step: kinds.Instruction) -> bool:
    command = step.command if isinstance(step, kinds.Cmd | kinds.Entrypoint) else None
    return command is not None and command.shell_form and bool(command.words)


def _shells(file: Dockerfile) -> Iterator[LintWarning]:
    """Who has chosen a shell wants it, in the stages on top, too."""
    chosen: list[bool] = []
    for stage in file.stages:
        below = file.find_earlier(stage.base.base, stage.index)
        has_shell = below is not None and chosen[below.index]
        for step in stage.instructions:
            has_shell = has_shell or isinstance(step, kinds.Shell)
            keyword = _PROGRAMS.get(type(step))
            if keyword and not has_shell and _goes_by_shell(step):
                yield warning(Rule.JSONArgsRecommended, step.where, keyword)
        chosen.append(has_shell)


def _workdirs(file: Dockerfile) -> Iterator[LintWarning]:
    """The first of a stage and of those below it; with variables in it only their values tell."""
    has_one: list[bool] = []
    for stage in file.stages:
        below = file.find_earlier(stage.base.base, stage.index)
        has_one.append(below is not None and has_one[below.index])
        first = next((one for one in stage.instructions if isinstance(one, kinds.Workdir)), None)
        if first is None or has_one[-1]:
            continue
        has_one[-1] = True
        path = expanded(first.path, {}, file.escape)
        if "$" not in first.path and not path.startswith("/"):
            yield warning(Rule.WorkdirRelativePath, first.where, path)


def _of_stage(stage: Stage, excluded: Excluded | None) -> Iterator[LintWarning]:
    for step in stage.instructions:
        match step:
            case kinds.Arg():
                yield from _secrets("ARG", step.where, [name for name, _ in step.names])
            case kinds.Env():
                yield from _secrets("ENV", step.where, [name for name, _ in step.pairs])
            case kinds.Copy() if excluded is not None and not step.from_stage:
                yield from _ignored(step, excluded)
    for keyword, kind in _ONE_PER_STAGE.items():
        several = [step for step in stage.instructions if isinstance(step, kind)]
        for step in several[:-1]:
            yield warning(Rule.MultipleInstructionsDisallowed, step.where, keyword)


def _secrets(keyword: str, where: SourceRange, names: list[str]) -> Iterator[LintWarning]:
    for name in names:
        if _SECRET.search(name) and not _HARMLESS.search(name):
            yield warning(Rule.SecretsUsedInArgOrEnv, where, keyword, name)


def _ignored(step: kinds.Copy, excluded: Excluded) -> Iterator[LintWarning]:
    inline = {heredoc.word for heredoc in step.heredocs}
    for source in step.sources:
        path = posixpath.normpath(source).strip("/")
        if source in inline or "://" in source or "$" in path:
            continue
        if excluded(_ANYTHING if path == "." or not path else path):
            verb = step.keyword.capitalize()
            yield warning(Rule.CopyIgnoredFile, step.where, verb, posixpath.normpath(source))
