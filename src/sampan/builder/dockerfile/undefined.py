"""The lint rules that need the values of variables: UndefinedVar, and part of WorkdirRelativePath.

A build checks the same rules while lowering (lower/stage.py). This module walks the instructions in
order and tracks their variables. If a base image's environment is unknown, the stages built on it
are skipped. This module does no I/O.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress

from msgspec import Struct, field

from sampan.builder.dockerfile import instructions as kinds
from sampan.builder.dockerfile.expand import WatchedVariables, expand, expand_heredoc
from sampan.builder.dockerfile.rules import LintRule
from sampan.builder.dockerfile.source import SourceRange
from sampan.builder.dockerfile.stages import Dockerfile, DockerfileStage
from sampan.errors import InvalidArgument

# Returns a base image's environment by its unexpanded name, or None if unknown.
EnvironmentOf = Callable[[str], Mapping[str, str] | None]
Violation = tuple[LintRule, SourceRange, tuple[str, ...]]
ArgumentValues = Mapping[str, str | None]


class _ArgumentSources(Struct, frozen=True):
    build_args: ArgumentValues
    defaults: ArgumentValues


class _Scope(Struct):
    """`declared` are the ARGs, those without a value included."""

    values: dict[str, str]
    declared: set[str] = field(default_factory=set)
    has_workdir: bool = False


def check_variables(
    file: Dockerfile,
    environment_of: EnvironmentOf,
    build_args: ArgumentValues,
    defaults: ArgumentValues,
) -> Iterator[Violation]:
    """Yield the rule, source range and message arguments of each violation.

    `build_args` are the client's build arguments, `defaults` the values of the global ARGs.
    """
    stage_scopes: list[_Scope | None] = []
    for stage in file.stages:
        base_stage = file.find_earlier(stage.base.base, stage.index)
        scope: _Scope | None = None
        if base_stage is None:
            name = stage.base.base
            environment = {} if name == "scratch" else environment_of(name)
            if environment is not None:
                scope = _Scope({"PATH": "", **environment})
        elif base_scope := stage_scopes[base_stage.index]:
            scope = _Scope(
                dict(base_scope.values), set(base_scope.declared), base_scope.has_workdir
            )
        if scope is not None:
            yield from _check_stage(
                stage, scope, _ArgumentSources(build_args, defaults), file.escape
            )
        stage_scopes.append(scope)


def _check_stage(
    stage: DockerfileStage, scope: _Scope, arguments: _ArgumentSources, escape: str
) -> Iterator[Violation]:
    """Yield the violations of one stage, and add its variables to `scope`.

    An instruction that fails to expand is skipped. WORKDIR sets `scope.has_workdir`.
    """
    for step in stage.instructions:
        undefined: dict[str, str] = {}
        try:
            _expand_instruction(
                step, scope, WatchedVariables(scope.values, undefined, scope.declared), escape
            )
        except InvalidArgument:
            continue  # the build reports this error
        if isinstance(step, kinds.Arg):
            _declare_args(step, scope, arguments, undefined, escape)
        for name, suggestion in sorted(undefined.items()):
            yield LintRule.UndefinedVar, step.where, (name, suggestion)
        if isinstance(step, kinds.Env):
            pairs = ([expand(word, scope.values, escape) for word in pair] for pair in step.pairs)
            scope.values.update([(name, value) for name, value in pairs])
        if isinstance(step, kinds.Workdir):
            path = expand(step.path, scope.values, escape)
            if "$" in step.path and not scope.has_workdir and not path.startswith("/"):
                yield LintRule.WorkdirRelativePath, step.where, (path,)
            scope.has_workdir = True


def _expand_instruction(
    step: kinds.Instruction, scope: _Scope, variables: WatchedVariables, escape: str
) -> None:
    """Expand an instruction's words and heredocs, so `variables` records missing names."""
    for word in _list_words(step):
        expand(word, variables, escape)
    for body in _list_heredoc_bodies(step):
        expand_heredoc(body, variables, escape)


def _declare_args(
    step: kinds.Arg,
    scope: _Scope,
    arguments: _ArgumentSources,
    undefined: dict[str, str],
    escape: str,
) -> None:
    """Add an ARG's names to `scope`, in order: each default sees the names before it.

    The value is the build argument, else the default, else the global ARG's value. Undefined
    variables in defaults are added to `undefined`.
    """
    for name, default in step.names:
        value = arguments.build_args.get(name)
        if value is None and default is None:
            value = arguments.defaults.get(name)
        elif value is None and default is not None:
            with suppress(InvalidArgument):  # the build reports this error
                value = expand(
                    default, WatchedVariables(scope.values, undefined, scope.declared), escape
                )
        scope.declared.add(name)
        if value is not None:
            scope.values[name] = value


def _list_words(step: kinds.Instruction) -> Iterator[str]:
    """Yield the words of an instruction that are expanded, except the defaults of ARG."""
    match step:
        case kinds.Env() | kinds.Label():
            yield from (word for pair in step.pairs for word in pair)
        case kinds.RunInstruction():
            for mount in step.mounts:
                yield from (mount_field.partition("=")[2] for mount_field in mount.fields)
        case kinds.CopyInstruction():
            inline = {heredoc.word for heredoc in step.heredocs}
            yield from (source for source in step.sources if source not in inline)
            yield from (step.destination, step.chown, step.chmod, step.checksum)
        case kinds.VolumeInstruction():
            yield from step.paths
        case kinds.UserInstruction():
            yield step.user
        case kinds.Workdir():
            yield step.path
        case kinds.StopSignal():
            yield step.signal


def _list_heredoc_bodies(step: kinds.Instruction) -> Iterator[str]:
    """Yield the bodies of a COPY's or ADD's heredocs in which variables are expanded."""
    if isinstance(step, kinds.CopyInstruction):
        yield from (heredoc.body for heredoc in step.heredocs if heredoc.expand)
