"""The syntax tree of a template.

Every node has its offset in the source and its source text (`str(node)`). Both appear in error
messages, which name the failing expression.
"""

from __future__ import annotations

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence


class TemplateError(ValueError):
    """The template can't be parsed, or fails on the data; the message is Go's."""


class TemplateNode:
    __slots__ = ("position", "source")

    def __init__(self, position: int, source: str) -> None:
        self.position = position
        self.source = source

    def __str__(self) -> str:
        return self.source


class Constant(TemplateNode):
    """A literal: text, number, true, false or nil."""

    __slots__ = ("value",)

    def __init__(self, position: int, source: str, value: object) -> None:
        super().__init__(position, source)
        self.value = value


class Dot(TemplateNode):
    __slots__ = ()


class Field(TemplateNode):
    """`.A.B` of the dot, or of `operand` when that is a parenthesised pipeline or variable."""

    __slots__ = ("names", "operand")

    def __init__(
        self, position: int, source: str, names: Sequence[str], operand: TemplateNode | None = None
    ) -> None:
        super().__init__(position, source)
        self.names = names
        self.operand = operand


class Variable(TemplateNode):
    __slots__ = ("name",)

    def __init__(self, position: int, name: str) -> None:
        super().__init__(position, name)
        self.name = name


class Function(TemplateNode):
    __slots__ = ("name",)

    def __init__(self, position: int, name: str) -> None:
        super().__init__(position, name)
        self.name = name


class CommandNode(TemplateNode):
    """An operand and its arguments."""

    __slots__ = ("arguments",)

    def __init__(self, arguments: list[TemplateNode]) -> None:
        super().__init__(arguments[0].position, " ".join(map(str, arguments)))
        self.arguments = arguments


class PipelineNode(TemplateNode):
    """Commands joined by `|`; the value goes to `names` by declaration or assignment."""

    __slots__ = ("commands", "declares", "names")

    def __init__(
        self, position: int, commands: list[CommandNode], names: list[str], *, declares: bool
    ) -> None:
        source = " | ".join(map(str, commands))
        if names:
            source = f"{', '.join(names)} {':=' if declares else '='} {source}"
        super().__init__(position, source)
        self.commands = commands
        self.names = names
        self.declares = declares


class Group(TemplateNode):
    """A parenthesised pipeline."""

    __slots__ = ("pipeline",)

    def __init__(self, position: int, pipeline: PipelineNode) -> None:
        super().__init__(position, f"({pipeline})")
        self.pipeline = pipeline


class Text(TemplateNode):
    __slots__ = ()


class ActionNode(TemplateNode):
    __slots__ = ("pipeline",)

    def __init__(self, pipeline: PipelineNode) -> None:
        super().__init__(pipeline.position, str(pipeline))
        self.pipeline = pipeline


class Jump(TemplateNode):
    """`break` or `continue`."""

    __slots__ = ()


class BlockNode(TemplateNode):
    """`if`, `with` or `range`: `source` is the keyword."""

    __slots__ = ("body", "otherwise", "pipeline")

    def __init__(
        self,
        position: int,
        keyword: str,
        pipeline: PipelineNode,
        body: list[TemplateNode],
        otherwise: list[TemplateNode],
    ) -> None:
        super().__init__(position, keyword)
        self.pipeline = pipeline
        self.body = body
        self.otherwise = otherwise
