"""The Dockerfile linter, with BuildKit's rule names and messages. Does no I/O.

    lint(file, build_args, excluded=...) -> LintResult(warnings, is_error)

The rules in this module need only the text. InvalidBaseImagePlatform and UndefinedVar depend on the
base image, so the build reports them through `make_warning`; `undefined.py` checks UndefinedVar
without a build. The `check` directive or its equivalent build argument selects the rules:

    # check=skip=StageNameCasing,JSONArgsRecommended;error=true;experimental=all
"""

import posixpath
import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from functools import lru_cache

from msgspec import Struct

from sampan.builder.dockerfile import instructions as kinds
from sampan.builder.dockerfile.bases import (
    PLATFORM_ARGUMENTS,
    expand_or_empty,
    is_reference,
    list_global_arguments,
)
from sampan.builder.dockerfile.expand import WatchedVariables, expand, suggest_name
from sampan.builder.dockerfile.parser import ParsedLine
from sampan.builder.dockerfile.rules import CHECK_ARGUMENT, LintRule, RuleSelection, parse_checks
from sampan.builder.dockerfile.source import SourceRange
from sampan.builder.dockerfile.stages import Dockerfile, DockerfileStage
from sampan.builder.dockerfile.undefined import EnvironmentOf, check_variables
from sampan.errors import InvalidArgument

Excluded = Callable[[str], bool]

_RESERVED_STAGE_NAMES = frozenset({"context", "scratch"})
# File-level rules, which a `check` comment above an instruction cannot override.
_FILE_LEVEL_RULES = frozenset(
    {
        *(
            LintRule.NoEmptyContinuation,
            LintRule.ConsistentInstructionCasing,
            LintRule.DuplicateStageName,
        ),
        *(LintRule.ReservedStageName, LintRule.InvalidDefaultArgInFrom),
    }
)
_ONE_PER_STAGE = {
    "CMD": kinds.Cmd,
    "ENTRYPOINT": kinds.Entrypoint,
    "HEALTHCHECK": kinds.HealthCheck,
}
_COMMAND_KEYWORDS: Mapping[type, str] = {kinds.Cmd: "CMD", kinds.Entrypoint: "ENTRYPOINT"}
_SECRET_NAME = re.compile(
    r"(?i)(?:_|^)(?:apikey|auth|credentials?|key|password|pword|passwd|secret|token)(?:_|$)"
)
_NON_SECRET_NAME = re.compile(r"(?i)(?:_|^)(?:public|file|version)(?:_|$)")
_CONSTANT_PLATFORM = re.compile(r"[^$]+")
_ARBITRARY_PATH = "\0"  # only a match-all pattern matches it


class LintWarning(Struct, frozen=True):
    rule: LintRule
    message: str
    where: SourceRange


class LintResult(Struct, frozen=True):
    """The lint result; `is_error` means that warnings fail the build."""

    warnings: tuple[LintWarning, ...]
    is_error: bool


class LintFailed(InvalidArgument):
    def __init__(self, result: LintResult) -> None:
        names = sorted({warning.rule.name for warning in result.warnings})
        super().__init__(f"lint violation found for rules: {', '.join(names)}")
        self.where = result.warnings[0].where


def select_rules(file: Dockerfile, build_args: Mapping[str, str | None]) -> RuleSelection:
    """Return the rule selection in the build argument, or else in the file's directive."""
    return parse_checks(build_args.get(CHECK_ARGUMENT) or file.directives.get("check", ""))


def lint(
    file: Dockerfile,
    build_args: Mapping[str, str | None] | None = None,
    *,
    excluded: Excluded | None = None,
    environment_of: EnvironmentOf | None = None,
) -> LintResult:
    """Return the warnings of the selected rules, in file order.

    `excluded` tests a path against .dockerignore, for CopyIgnoredFile. `environment_of` returns a
    base image's environment variables, for UndefinedVar. Raises BadCheck for an invalid `check`
    option.
    """
    checks = select_rules(file, build_args or {})
    warnings = [*_check_text(file)]
    if environment_of is not None:
        defaults = list_global_arguments(file, {})
        for rule, where, message_args in check_variables(
            file, environment_of, build_args or {}, defaults
        ):
            warnings.append(make_warning(rule, where, *message_args))
    warnings += _check_workdirs(file)
    for stage in file.stages:
        warnings += _check_stage(stage, excluded)
    checks_by_line = {
        node.where.first_line: checks.merge_comment(node.comment) for node in file.nodes
    }
    reported = [
        warning
        for warning in warnings
        if (
            checks
            if warning.rule in _FILE_LEVEL_RULES
            else checks_by_line[warning.where.first_line]
        ).is_enabled(warning.rule)
    ]
    reported.sort(key=lambda warning: warning.where.first_line)
    return LintResult(tuple(reported), checks.is_error)


@lru_cache(4)
def _check_text(file: Dockerfile) -> tuple[LintWarning, ...]:
    """Return the warnings about lines, FROM instructions and shell-form commands; cached."""
    defaults = list_global_arguments(file, {})
    return (*_check_lines(file), *_check_froms(file, defaults), *_check_shells(file))


def make_warning(rule: LintRule, where: SourceRange, *message_args: object) -> LintWarning:
    """Build a rule's warning, with `message_args` filled into the rule's message."""
    return LintWarning(rule, rule.template.format(*message_args), where)


# --- lines ----------------------------------------------------------------------------------


def _check_lines(file: Dockerfile) -> Iterator[LintWarning]:
    """Lint a Dockerfile's continuations, keyword casing, single lines and comments.

    Casing is checked only from the first FROM on.
    """
    for where in file.empty_continuations:
        yield make_warning(LintRule.NoEmptyContinuation, where)
    first = next(index for index, node in enumerate(file.nodes) if node.keyword == "FROM")
    yield from _check_casing(file.nodes[first:])
    stage_names = [stage.name for stage in file.stages]
    names = iter(stage_names)
    for node in file.nodes:
        stage_name = next(names) if node.keyword == "FROM" else ""
        yield from _check_node(node)
        yield from _check_description(node, stage_name)


def _check_casing(nodes: tuple[ParsedLine, ...]) -> Iterator[LintWarning]:
    """Warn of keywords whose case differs from the majority; a tie favors uppercase."""
    case_counts = Counter(
        "lowercase" if node.keyword_as_written.islower() else "uppercase"
        for node in nodes
        if node.keyword_as_written.islower() or node.keyword_as_written.isupper()
    )
    is_lower = case_counts["lowercase"] > case_counts["uppercase"]
    majority = "lowercase" if is_lower else "uppercase"
    for node in nodes:
        spelling = node.keyword_as_written
        if spelling != (spelling.lower() if is_lower else spelling.upper()):
            yield make_warning(LintRule.ConsistentInstructionCasing, node.where, spelling, majority)


def _check_node(node: ParsedLine) -> Iterator[LintWarning]:
    """Warn of MAINTAINER, the legacy ENV and LABEL format, and bad EXPOSE ports."""
    match node.keyword:
        case "MAINTAINER":
            yield make_warning(LintRule.MaintainerDeprecated, node.where)
        case "ENV" | "LABEL" if node.rest and "=" not in node.rest.split(maxsplit=1)[0]:
            yield make_warning(LintRule.LegacyKeyValueFormat, node.where, node.keyword)
        case "EXPOSE":
            for word in node.words:
                yield from _check_port(node, word)


def _check_port(node: ParsedLine, word: str) -> Iterator[LintWarning]:
    """Warn if an EXPOSE port has an upper-case protocol, a host port or an address."""
    proto = word.rpartition("/")[2] if "/" in word else ""
    if proto and "$" not in proto and not proto.islower():
        yield make_warning(LintRule.ExposeProtoCasing, node.where, word)
    if ":" in re.sub(r"\$\{[^}]*\}", "", word):
        yield make_warning(LintRule.ExposeInvalidFormat, node.where, word)


def _check_description(node: ParsedLine, stage_name: str) -> Iterator[LintWarning]:
    """Warn of a comment above a named stage or an ARG that doesn't begin with its name.

    Only the comment's last line counts. With several ARG names, any of them is accepted.
    """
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
        yield make_warning(LintRule.InvalidDefinitionDescription, node.where, node.keyword, name)


# --- FROM -----------------------------------------------------------------------------------


def _check_froms(file: Dockerfile, defaults: Mapping[str, str]) -> Iterator[LintWarning]:
    """Lint the stage name, platform and base image of each FROM line."""
    declared = {name: "" for arg in file.global_args for name, _ in arg.names}
    variables = {**dict.fromkeys(PLATFORM_ARGUMENTS, "x"), **defaults}
    seen: set[str] = set()
    for node, stage in zip(_list_froms(file), file.stages, strict=True):
        yield from _check_stage_name(node, stage, seen)
        seen.add(stage.name)
        yield from _check_platform(stage)
        yield from _check_base(stage, {**declared, **variables}, variables, file.escape)


def _list_froms(file: Dockerfile) -> Iterator[ParsedLine]:
    return (node for node in file.nodes if node.keyword == "FROM")


def _check_stage_name(
    node: ParsedLine, stage: DockerfileStage, seen: set[str]
) -> Iterator[LintWarning]:
    """Warn of wrong casing in `FROM .. AS name`, and of a reserved or repeated name."""
    if not stage.name:
        return
    _, keyword, spelling = node.words
    if spelling != spelling.lower():
        yield make_warning(LintRule.StageNameCasing, node.where, spelling)
    first = node.keyword_as_written
    if (first.isupper() and not keyword.isupper()) or (first.islower() and not keyword.islower()):
        yield make_warning(LintRule.FromAsCasing, node.where, keyword, first)
    if stage.name in _RESERVED_STAGE_NAMES:
        yield make_warning(LintRule.ReservedStageName, node.where, stage.name)
    if stage.name in seen:
        yield make_warning(LintRule.DuplicateStageName, node.where, stage.name)


def _check_platform(stage: DockerfileStage) -> Iterator[LintWarning]:
    """Warn if the stage's `FROM --platform` is redundant or a constant.

    A constant is accepted if the stage's name contains one of its components.
    """
    text = stage.base.platform
    where = stage.base.where
    if text in {"$TARGETPLATFORM", "${TARGETPLATFORM}"}:
        yield make_warning(LintRule.RedundantTargetPlatform, where, text)
    elif _CONSTANT_PLATFORM.fullmatch(text) and text.split("/")[1:2] != [""]:
        # A stage named after its platform may be one of several per-platform alternatives.
        if any(part in stage.name for part in text.split("/")):
            return
        yield make_warning(LintRule.FromPlatformFlagConstDisallowed, where, text)


def _check_base(
    stage: DockerfileStage, declared: Mapping[str, str], defaults: Mapping[str, str], escape: str
) -> Iterator[LintWarning]:
    """Warn if FROM uses undefined ARGs, or names no valid image with their defaults.

    Undefined ARGs in `--platform` count too. A base name that fails to expand is not validated.
    """
    base = stage.base
    for word in (base.base, base.platform):
        undefined: dict[str, str] = {}
        expand_or_empty(word, WatchedVariables(defaults, undefined, declared), escape)
        for name in undefined:
            yield make_warning(
                LintRule.UndefinedArgInFrom, base.where, name, suggest_name(name, declared)
            )
    try:
        default_base = expand(base.base, defaults, escape)
    except InvalidArgument:
        return  # the build reports this error
    if not is_reference(default_base):
        yield make_warning(LintRule.InvalidDefaultArgInFrom, base.where, base.base)


# --- stages ---------------------------------------------------------------------------------


def _is_shell_form(step: kinds.Instruction) -> bool:
    """Return whether `step` is a non-empty CMD or ENTRYPOINT in shell form."""
    command = step.command if isinstance(step, kinds.Cmd | kinds.Entrypoint) else None
    return command is not None and command.shell_form and bool(command.words)


def _check_shells(file: Dockerfile) -> Iterator[LintWarning]:
    """Warn of CMD and ENTRYPOINT in shell form, unless the stage or its base has a SHELL."""
    stage_has_shell: list[bool] = []
    for stage in file.stages:
        base_stage = file.find_earlier(stage.base.base, stage.index)
        has_shell = base_stage is not None and stage_has_shell[base_stage.index]
        for step in stage.instructions:
            has_shell = has_shell or isinstance(step, kinds.Shell)
            keyword = _COMMAND_KEYWORDS.get(type(step))
            if keyword and not has_shell and _is_shell_form(step):
                yield make_warning(LintRule.JSONArgsRecommended, step.where, keyword)
        stage_has_shell.append(has_shell)


def _check_workdirs(file: Dockerfile) -> Iterator[LintWarning]:
    """Warn of a relative first WORKDIR in a stage and its bases, unless it has variables."""
    has_workdir: list[bool] = []
    for stage in file.stages:
        base_stage = file.find_earlier(stage.base.base, stage.index)
        has_workdir.append(base_stage is not None and has_workdir[base_stage.index])
        first = next(
            (
                instruction
                for instruction in stage.instructions
                if isinstance(instruction, kinds.Workdir)
            ),
            None,
        )
        if first is None or has_workdir[-1]:
            continue
        has_workdir[-1] = True
        path = expand_or_empty(first.path, {}, file.escape)
        if "$" not in first.path and not path.startswith("/"):
            yield make_warning(LintRule.WorkdirRelativePath, first.where, path)


def _check_stage(stage: DockerfileStage, excluded: Excluded | None) -> Iterator[LintWarning]:
    """Warn of secrets in ARG or ENV, ignored COPY sources and repeated instructions.

    Every CMD, ENTRYPOINT and HEALTHCHECK but the last of its kind is reported.
    """
    for step in stage.instructions:
        match step:
            case kinds.Arg():
                yield from _check_secrets("ARG", step.where, [name for name, _ in step.names])
            case kinds.Env():
                yield from _check_secrets("ENV", step.where, [name for name, _ in step.pairs])
            case kinds.CopyInstruction() if excluded is not None and not step.from_stage:
                yield from _check_ignored(step, excluded)
    for keyword, kind in _ONE_PER_STAGE.items():
        occurrences = [step for step in stage.instructions if isinstance(step, kind)]
        for step in occurrences[:-1]:
            yield make_warning(LintRule.MultipleInstructionsDisallowed, step.where, keyword)


def _check_secrets(keyword: str, where: SourceRange, names: list[str]) -> Iterator[LintWarning]:
    """Warn of each ARG or ENV name that looks like a secret's.

    Names with the word PUBLIC, FILE or VERSION are exempt.
    """
    for name in names:
        if _SECRET_NAME.search(name) and not _NON_SECRET_NAME.search(name):
            yield make_warning(LintRule.SecretsUsedInArgOrEnv, where, keyword, name)


def _check_ignored(step: kinds.CopyInstruction, excluded: Excluded) -> Iterator[LintWarning]:
    """Warn of each COPY or ADD source that `.dockerignore` excludes.

    Heredocs, URLs and sources with variables are skipped. "." counts only if everything is
    excluded.
    """
    inline = {heredoc.word for heredoc in step.heredocs}
    for source in step.sources:
        path = posixpath.normpath(source).strip("/")
        if source in inline or "://" in source or "$" in path:
            continue
        if excluded(_ARBITRARY_PATH if path == "." or not path else path):
            keyword = step.keyword.capitalize()
            yield make_warning(
                LintRule.CopyIgnoredFile, step.where, keyword, posixpath.normpath(source)
            )
