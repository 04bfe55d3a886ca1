"""The frontend requests frontend.targets and frontend.outline, which describe a Dockerfile.

    docker build --call=targets .     its stages
    docker build --call=outline .     arguments, secrets and SSH agents that a target uses

Nothing is built. The response is metadata in the format of BuildKit's subrequests/targets and
subrequests/outline: `result.json` and the human-readable `result.txt`. A comment directly above a
stage or ARG is its description if it starts with its name. This module does no I/O.
"""

from collections.abc import Iterator, Mapping, Sequence

import msgspec

from sampan.builder.dockerfile import instructions as kinds
from sampan.builder.dockerfile.expand import expand
from sampan.builder.dockerfile.run_mounts import Expand, MountKind, RunMount, resolve_mount
from sampan.builder.dockerfile.source import SourceRange
from sampan.builder.dockerfile.stages import Dockerfile, DockerfileStage
from sampan.engine.builds.buildkit.frontends.lint import (
    LINT_REQUEST,
    SUBREQUEST_VERSION,
    LintSpan,
    make_span,
)

TARGETS_REQUEST = "frontend.targets"
OUTLINE_REQUEST = "frontend.outline"


SUBREQUESTS = frozenset({LINT_REQUEST, OUTLINE_REQUEST, TARGETS_REQUEST})


class _Location(msgspec.Struct, frozen=True):
    ranges: list[LintSpan]


class _Target(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    name: str = ""
    default: bool = False
    description: str = ""
    base: str = ""
    platform: str = ""
    location: _Location | None = None


class _Targets(msgspec.Struct, frozen=True):
    targets: list[_Target]
    sources: list[bytes]


class _Arg(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    name: str
    description: str = ""
    value: str = ""
    location: _Location | None = None


class _SecretOrAgent(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A secret or an ssh agent."""

    name: str
    required: bool = False
    location: _Location | None = None


class _Outline(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    name: str = ""
    description: str = ""
    args: list[_Arg] = []
    secrets: list[_SecretOrAgent] = []
    ssh: list[_SecretOrAgent] = []
    sources: list[bytes] = []


def describe_targets(file: Dockerfile, text: str) -> Mapping[str, bytes]:
    """Return the frontend.targets response, which lists the Dockerfile's stages."""
    targets = [
        _Target(
            name=stage.name,
            default=stage is file.stages[-1],
            description=_find_description(file, stage.base.where, stage.name),
            base=stage.base.base,
            platform=stage.base.platform,
            location=_make_location(stage.base.where),
        )
        for stage in file.stages
    ]
    rows = [("TARGET", "DESCRIPTION")]
    for target in targets:
        name = (
            f"{target.name} (default)"
            if target.default and target.name
            else target.name or "(default)"
        )
        rows.append((name if target.name or target.default else "", target.description))
    return _make_metadata(_Targets(targets, [_encode_text(text)]), _render_table(rows))


def describe_outline(
    file: Dockerfile, text: str, build_args: Mapping[str, str | None], target: str
) -> Mapping[str, bytes]:
    """Return the frontend.outline response: a target's arguments, secrets and SSH agents.

    The stages that the target depends on are included. Raises TargetNotFound.
    """
    index = file.resolve_target(target)
    bases = [stage.base.base for stage in file.stages]
    stages = file.list_required_stages(index, bases)
    args = _ArgCollector(file, build_args)
    for stage in stages:
        args.add_stage(stage)
    values = {name: arg.value for name, arg in args.used.items()}
    mounts = [
        pair
        for stage in stages
        for pair in _list_mounts(stage, lambda word: expand(word, values, file.escape))
    ]
    stage = file.stages[index]
    outline = _Outline(
        name=stage.name,
        description=_find_description(file, stage.base.where, stage.name),
        args=sorted(args.used.values(), key=_get_line),
        secrets=_list_secrets_or_agents(mounts, MountKind.SECRET),
        ssh=_list_secrets_or_agents(mounts, MountKind.SSH),
        sources=[_encode_text(text)],
    )
    return _make_metadata(outline, _render_outline(outline))


class _ArgCollector:
    """Collects the build arguments that stages use in `used`, by name."""

    def __init__(self, file: Dockerfile, build_args: Mapping[str, str | None]) -> None:
        self.used: dict[str, _Arg] = {}
        self._file = file
        self._build_args = build_args
        self._global_args: dict[str, _Arg] = {}
        values: dict[str, str] = {}
        for instruction in file.global_args:
            for name, default in instruction.names:
                arg = self._global_args[name] = self._describe_arg(
                    instruction, name, default, values
                )
                values[name] = arg.value

    def add_stage(self, stage: DockerfileStage) -> None:
        """Add the arguments that a stage declares, or that its FROM line names.

        A declaration without a default uses the global argument, and the first declaration counts.
        """
        for name, arg in self._global_args.items():
            if f"${name}" in stage.base.text or f"${{{name}" in stage.base.text:
                self.used[name] = arg
        values: dict[str, str] = {}
        for instruction in stage.instructions:
            if not isinstance(instruction, kinds.Arg):
                continue
            for name, default in instruction.names:
                arg = self._describe_arg(instruction, name, default, values)
                if default is None:
                    arg = self._global_args.get(name, arg)
                values[name] = arg.value
                self.used.setdefault(name, arg)

    def _describe_arg(
        self, instruction: kinds.Arg, name: str, default: str | None, values: Mapping[str, str]
    ) -> _Arg:
        """Describe an ARG; its value is the build argument if set, else the expanded default."""
        value = self._build_args.get(name)
        if value is None:
            value = expand(default or "", values, self._file.escape)
        return _Arg(
            name=name,
            description=_find_description(self._file, instruction.where, name),
            value=value,
            location=_make_location(instruction.where),
        )


def _list_mounts(
    stage: DockerfileStage, expand_word: Expand
) -> Iterator[tuple[RunMount, SourceRange]]:
    """Yield each mount of the stage's RUN instructions, expanded, with its source lines."""
    for instruction in stage.instructions:
        if isinstance(instruction, kinds.RunInstruction):
            for fields in instruction.mounts:
                yield resolve_mount(fields, expand_word), instruction.where


def _list_secrets_or_agents(
    mounts: list[tuple[RunMount, SourceRange]], kind: MountKind
) -> list[_SecretOrAgent]:
    """List the distinct secrets or SSH agents, depending on `kind`, that the mounts use.

    The first mount of each counts. Without an id, an agent is "default", and a secret is named
    after its target file.
    """
    mounts_by_id: dict[str, _SecretOrAgent] = {}
    for mount, source_range in mounts:
        if mount.kind is kind:
            name = mount.id or ("default" if kind is MountKind.SSH else mount.target.split("/")[-1])
            entry = _SecretOrAgent(
                name=name, required=mount.required, location=_make_location(source_range)
            )
            mounts_by_id.setdefault(name, entry)
    return list(mounts_by_id.values())


def _find_description(file: Dockerfile, source_range: SourceRange, name: str) -> str:
    """Return the comment line above an instruction that starts with `name`, or "".

    The name is removed from the line.
    """
    comment = next((node.comment for node in file.nodes if node.where == source_range), "")
    if not name:
        return ""
    lines = (line for line in comment.split("\n") if line.startswith(f"{name} "))
    return next(lines, "").removeprefix(f"{name} ")


def _get_line(arg: _Arg) -> int:
    """Return the Dockerfile line that declares the argument, or 0."""
    return arg.location.ranges[0].start.line if arg.location is not None else 0


def _make_location(source_range: SourceRange) -> _Location:
    """Convert a range of Dockerfile lines to a location in the outline."""
    return _Location([make_span(source_range)])


def _encode_text(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")


def _make_metadata(result: object, text: str) -> Mapping[str, bytes]:
    """Build the response to a frontend request: `result.json`, `result.txt` and version."""
    return {
        "result.json": msgspec.json.format(msgspec.json.encode(result)),
        "result.txt": text.encode("utf-8", "replace"),
        "version": SUBREQUEST_VERSION,
    }


def _render_outline(outline: _Outline) -> str:
    """Render the target, arguments, secrets and SSH agents as tables, omitting empty ones."""
    parts = []
    if outline.name or outline.description:
        rows = [("TARGET:", outline.name or "(default)")]
        rows += [("DESCRIPTION:", outline.description)] if outline.description else []
        parts.append(_render_table(rows))
    if outline.args:
        args = [(arg.name, arg.value, arg.description) for arg in outline.args]
        parts.append(_render_table([("BUILD ARG", "VALUE", "DESCRIPTION"), *args]))
    for title, entries in (("SECRET", outline.secrets), ("SSH", outline.ssh)):
        if entries:
            mount_rows = [(mount.name, "true" if mount.required else "") for mount in entries]
            parts.append(_render_table([(title, "REQUIRED"), *mount_rows]))
    return "\n".join(parts)


def _render_table(rows: Sequence[Sequence[str]]) -> str:
    """Render rows as lines of left-aligned columns, three spaces apart."""
    widths = [max(map(len, column)) + 3 for column in zip(*rows, strict=True)]
    cells = (
        "".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)) for row in rows
    )
    return "".join(f"{line.rstrip()}\n" for line in cells)
