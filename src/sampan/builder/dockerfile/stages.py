"""A whole Dockerfile: its global ARGs and stages, and the stages that a target needs. Pure."""

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from functools import lru_cache

from msgspec import Struct, field

from sampan.builder.dockerfile import instructions as kinds
from sampan.builder.dockerfile.decode import decode
from sampan.builder.dockerfile.lexer import LogicalLine, lex
from sampan.builder.dockerfile.parser import ParsedLine, parse_line
from sampan.builder.dockerfile.source import BadInstruction, DockerfileSyntax, SourceRange
from sampan.errors import InvalidArgument


class DockerfileStage(Struct, frozen=True):
    """`name` is lower case, empty when not given."""

    index: int
    base: kinds.From
    instructions: tuple[kinds.Instruction, ...]

    @property
    def name(self) -> str:
        return self.base.stage_name


class Dockerfile(Struct, frozen=True, eq=False):
    """A parsed Dockerfile.

    `nodes` are the parsed lines before decoding. `empty_continuations` are the last lines of
    instructions that contain empty lines. `stage_indexes` maps stage names to indexes.
    """

    global_args: tuple[kinds.Arg, ...]
    stages: tuple[DockerfileStage, ...]
    escape: str
    nodes: tuple[ParsedLine, ...] = ()
    empty_continuations: tuple[SourceRange, ...] = ()
    directives: Mapping[str, str] = field(default_factory=dict)
    stage_indexes: Mapping[str, Sequence[int]] = field(default_factory=dict)

    def resolve_target(self, target: str) -> int:
        """Return the index of the stage `target`, or of the last one for "".

        `target` is a case-insensitive name or an index. Raises TargetNotFound.
        """
        if not target:
            return len(self.stages) - 1
        for stage in self.stages:
            if stage.name and stage.name == target.lower():
                return stage.index
        if target.isdecimal() and int(target) < len(self.stages):
            return int(target)
        raise TargetNotFound(target)

    def find_earlier(self, name: str, before: int) -> DockerfileStage | None:
        """Return the nearest stage of that name before the index `before`, or None."""
        indexes = self.stage_indexes.get(name.lower(), ())
        position = bisect_left(indexes, before)
        return self.stages[indexes[position - 1]] if position else None

    def list_required_stages(
        self, target: int, bases: Sequence[str]
    ) -> tuple[DockerfileStage, ...]:
        """Return the stages that `target` depends on, in order, followed by `target`.

        `bases` are the expanded base names of all stages.
        """
        required = {target}
        for index in range(target, -1, -1):
            if index in required:
                required |= self._list_inputs(self.stages[index], bases[index])
        return tuple(stage for stage in self.stages if stage.index in required)

    def find_source(self, name: str, before: int) -> DockerfileStage | None:
        """Return the stage that `--from=name` means, by name or number; None for an image."""
        if name.isdecimal() and int(name) < before:
            return self.stages[int(name)]
        return self.find_earlier(name, before)

    def _list_inputs(self, stage: DockerfileStage, base: str) -> set[int]:
        """Return the indexes of the stages that a stage builds on, copies or mounts."""
        inputs = [self.find_earlier(base, stage.index)]
        inputs += [
            self.find_source(name, stage.index)
            for instruction in stage.instructions
            for name in list_source_names(instruction)
        ]
        return {earlier.index for earlier in inputs if earlier is not None}


def list_source_names(instruction: kinds.Instruction) -> tuple[str, ...]:
    """Return the stages, named contexts and images that an instruction reads."""
    if isinstance(instruction, kinds.CopyInstruction):
        return (instruction.from_stage,) if instruction.from_stage else ()
    if isinstance(instruction, kinds.RunInstruction):
        return tuple(mount.source_name for mount in instruction.mounts if mount.source_name)
    return ()


class TargetNotFound(InvalidArgument):
    def __init__(self, target: str) -> None:
        super().__init__(f'target stage "{target}" could not be found')


class NoBuildStage(InvalidArgument):
    def __init__(self) -> None:
        super().__init__("no build stage in current context")


@lru_cache(4)  # most builds are rebuilds
def parse_dockerfile(text: str) -> Dockerfile:
    """Parse a Dockerfile's text; recent results are cached.

    Raises DockerfileSyntax (also for a file without instructions), BadInstruction, and NoBuildStage
    if FROM is missing or follows an instruction other than ARG.
    """
    lexed = lex(text)
    if not lexed.lines:
        raise DockerfileSyntax("file with no instructions")
    global_args: list[kinds.Arg] = []
    froms: list[kinds.From] = []
    bodies: list[list[kinds.Instruction]] = []
    # Report all syntax errors before invalid instructions, as the reference parser does.
    nodes = [parse_line(line, lexed.escape) for line in lexed.lines]
    for node in nodes:
        instruction = decode(node)
        if isinstance(instruction, kinds.From):
            froms.append(instruction)
            bodies.append([])
        elif bodies:
            bodies[-1].append(instruction)
        elif isinstance(instruction, kinds.Arg):
            global_args.append(instruction)
        else:
            raise NoBuildStage
    if not froms:
        raise NoBuildStage
    stages = tuple(
        DockerfileStage(index, base, tuple(body))
        for index, (base, body) in enumerate(zip(froms, bodies, strict=True))
    )
    indexes_by_name: dict[str, list[int]] = {}
    for stage in stages:
        if stage.name:
            indexes_by_name.setdefault(stage.name, []).append(stage.index)
    return Dockerfile(
        tuple(global_args),
        stages,
        lexed.escape,
        tuple(nodes),
        lexed.empty_continuations,
        lexed.directives,
        indexes_by_name,
    )


def parse_trigger(expression: str) -> kinds.Instruction:
    """Parse one ONBUILD expression of a base image. Raises DockerfileSyntax, BadInstruction."""
    lexed = lex(expression)
    if len(lexed.lines) != 1:
        raise DockerfileSyntax(f"ONBUILD trigger should be a single expression: {expression}")
    return decode(parse_line(lexed.lines[0], lexed.escape))


def parse_changes(changes: list[str]) -> tuple[kinds.Instruction, ...]:
    """Parse the `--change` lines of commit and import.

    Raises DockerfileSyntax, or BadInstruction for an invalid instruction or one that is not in
    `CHANGE_KEYWORDS`.
    """
    instructions = []
    for number, change in enumerate(changes, 1):
        for line in lex(change).lines:
            where = SourceRange(number, number)
            node = parse_line(LogicalLine(line.text, where, line.heredocs), "\\")
            if node.keyword not in CHANGE_KEYWORDS:
                raise BadInstruction(f"{node.keyword} is not a valid change command", where)
            instructions.append(decode(node))
    return tuple(instructions)


CHANGE_KEYWORDS = frozenset(  # moby builder/dockerfile validCommitCommands
    {
        "CMD",
        "ENTRYPOINT",
        "ENV",
        "EXPOSE",
        "HEALTHCHECK",
        "LABEL",
        "ONBUILD",
        "STOPSIGNAL",
        "USER",
        "VOLUME",
        "WORKDIR",
    }
)


_NUMBERED_INSTRUCTIONS = (kinds.RunInstruction, kinds.CopyInstruction, kinds.Workdir)


class StepNumbers:
    """The numbers of steps in BuildKit's progress: `[2/3]`, or `[base 2/3]` with several stages.

    Only FROM of an image, RUN, COPY, ADD and WORKDIR count. `bases` are the expanded base names.
    """

    def __init__(self, file: Dockerfile, bases: Sequence[str]) -> None:
        self._prefixes: dict[int, str] = {}  # by id(), since instructions may be equal
        for stage in file.stages:
            base = bases[stage.index]
            has_source = base != "scratch" and file.find_earlier(base, stage.index) is None
            counted: list[kinds.Instruction] = [stage.base] if has_source else []
            counted += [
                step for step in stage.instructions if isinstance(step, _NUMBERED_INSTRUCTIONS)
            ]
            name = f"{stage.name or f'stage-{stage.index}'} " if len(file.stages) > 1 else ""
            for number, step in enumerate(counted, 1):
                self._prefixes[id(step)] = f"[{name}{number}/{len(counted)}]"

    def get_prefix(self, step: kinds.Instruction) -> str:
        """Return an instruction's progress prefix, or "" if the instruction is not counted."""
        return self._prefixes.get(id(step), "")
