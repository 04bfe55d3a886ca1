"""Executes a parsed template on data.

The dot, the variables in scope and the output are the whole state. Errors include the position in
the template: `template: :1:2: executing "" at <.NoSuch>: ...`.
"""

from __future__ import annotations

from sampan.lib.gotemplate.functions import FUNCTIONS, FunctionError
from sampan.lib.gotemplate.nodes import (
    ActionNode,
    BlockNode,
    CommandNode,
    Constant,
    Dot,
    Field,
    Function,
    Group,
    Jump,
    PipelineNode,
    TemplateError,
    TemplateNode,
    Text,
    Variable,
)
from sampan.lib.gotemplate.values import (
    NO_VALUE,
    GoStruct,
    NoValue,
    TemplateRow,
    format_go_value,
    get_go_type_name,
    is_true,
)

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from sampan.lib.gotemplate.functions import Functions

_ABSENT = object()


class _Break(Exception):
    """Leaves a `range`."""


class _Continue(Exception):
    """Skips to the next item of a `range`."""


class Execution:
    """One run of a template.

    Errors report `name`, and add `offset` to columns of the first line.
    """

    def __init__(
        self,
        text: str,
        data: object,
        *,
        name: str = "",
        offset: int = 0,
        functions: Functions = FUNCTIONS,
    ) -> None:
        self._functions = functions
        self._text = text
        self._name = name
        self._offset = offset
        self._out: list[str] = []
        self._variables: list[tuple[str, object]] = [("$", data)]

    @property
    def output(self) -> str:
        return "".join(self._out)

    def make_error(self, node: TemplateNode, reason: str) -> TemplateError:
        """Build, without raising it, an error that includes the node's line and column."""
        before = self._text[: node.position]
        line = before.count("\n") + 1
        column = node.position - (before.rfind("\n") + 1)
        if line == 1:
            column += self._offset
        location = f"{self._name}:{line}:{column}"
        return TemplateError(
            f'template: {location}: executing "{self._name}" at <{node}>: {reason}'
        )

    def run(self, nodes: Iterable[TemplateNode], dot: object) -> None:
        """Execute the template nodes with `dot` as the value of `.`, adding to the output."""
        for node in nodes:
            if isinstance(node, Text):
                self._out.append(node.source)
            elif isinstance(node, ActionNode):
                value = self._evaluate_pipeline(node.pipeline, dot)
                if not node.pipeline.names:
                    self._out.append(format_go_value(value))
            elif isinstance(node, BlockNode):
                self._run_block(node, dot)
            elif isinstance(node, Jump):
                raise _Break if node.source == "break" else _Continue

    def _run_block(self, node: BlockNode, dot: object) -> None:
        """Run an `if`, `with` or `range` block; its variables go out of scope afterwards."""
        scope_start = len(self._variables)
        if node.source == "range":
            self._run_range(node, dot)
        else:
            value = self._evaluate_pipeline(node.pipeline, dot)
            inner = value if node.source == "with" else dot
            if is_true(value):
                self.run(node.body, inner)
            else:
                self.run(node.otherwise, dot)
        del self._variables[scope_start:]

    def _run_range(self, node: BlockNode, dot: object) -> None:
        """Run the body for each item, or the `else` branch if there are none.

        Binds the item to the dot and to the last declared variable, and the key to the first of
        two. Handles `break` and `continue`.
        """
        names = node.pipeline.names
        value = self._evaluate_pipeline(node.pipeline, dot, declare=False)
        items = self._list_items(node, value)
        scope_start = len(self._variables)
        for key, item in items:
            if len(names) > 1:
                self._variables.append((names[0], key))
            if names:
                self._variables.append((names[-1], item))
            try:
                self.run(node.body, item)
            except _Continue:
                continue
            except _Break:
                break
            finally:
                del self._variables[scope_start:]
        if not items:
            self.run(node.otherwise, dot)

    def _list_items(self, node: BlockNode, value: object) -> list[tuple[object, object]]:
        """Return the (key, item) pairs that `range` iterates over for the value.

        Maps are sorted by key, an integer n yields 0 to n - 1, and nil yields nothing. Raises
        TemplateError for other types, including structs and strings.
        """
        if value is None or isinstance(value, NoValue):
            return []
        if isinstance(value, dict) and not isinstance(value, GoStruct):
            return [(key, value[key]) for key in sorted(value)]
        if isinstance(value, list | tuple):
            return list(enumerate(value))
        if isinstance(value, int) and not isinstance(value, bool):
            return [(number, number) for number in range(value)]
        raise self.make_error(node.pipeline, f"range can't iterate over {format_go_value(value)}")

    def _evaluate_pipeline(
        self, node: PipelineNode, dot: object, *, declare: bool = True
    ) -> object:
        """Return a pipeline's value; with `declare`, also declare or assign its variable."""
        value: object = _ABSENT
        for command in node.commands:
            value = self._evaluate_command(command, dot, value)
        if declare and node.names:
            if node.declares:
                self._variables.append((node.names[0], value))
            else:
                self._assign(node, value)
        return value

    def _assign(self, node: PipelineNode, value: object) -> None:
        """Assign to the innermost variable of the pipeline's name. Raises TemplateError if none."""
        for index in range(len(self._variables) - 1, -1, -1):
            if self._variables[index][0] == node.names[0]:
                self._variables[index] = (node.names[0], value)
                return
        raise self.make_error(node, f"undefined variable: {node.names[0]}")

    def _evaluate_command(self, node: CommandNode, dot: object, piped: object) -> object:
        """Evaluate one command of a pipeline; `piped` is the previous command's result.

        Raises TemplateError if anything but a function or a field gets arguments.
        """
        first, *operands = node.arguments
        if isinstance(first, Function):
            return self._call(node, first, operands, dot, piped)
        if isinstance(first, Field):
            arguments = [self._evaluate(argument, dot) for argument in operands]
            if piped is not _ABSENT:
                arguments.append(piped)
            return self._read_field(first, dot, arguments)
        if operands or piped is not _ABSENT:
            raise self.make_error(first, f"can't give argument to non-function {first}")
        return self._evaluate(first, dot)

    def _call(
        self,
        node: CommandNode,
        function: Function,
        operands: Sequence[TemplateNode],
        dot: object,
        piped: object,
    ) -> object:
        """Call a template function with `operands`, followed by the `piped` value if any.

        `and` and `or` short-circuit. Raises TemplateError for a wrong argument count or a
        FunctionError.
        """
        if function.name in {"and", "or"}:
            return self._short_circuit(function.name, operands, dot, piped)
        arguments = [self._evaluate(argument, dot) for argument in operands]
        if piped is not _ABSENT:
            arguments.append(piped)
        min_args, max_args, implementation = self._functions[function.name]
        if len(arguments) < min_args or (max_args is not None and len(arguments) > max_args):
            expected = f"at least {min_args}" if max_args is None else str(min_args)
            raise self.make_error(
                function,
                f"wrong number of args for {function.name}: want {expected} got {len(arguments)}",
            )
        try:
            return implementation(*arguments)
        except FunctionError as error:
            raise self.make_error(node, f"error calling {function.name}: {error}") from error

    def _short_circuit(
        self, name: str, operands: Sequence[TemplateNode], dot: object, piped: object
    ) -> object:
        """Evaluate `and` or `or` lazily; return the argument that decides it, or else the last."""
        value: object = NO_VALUE
        for argument in operands:
            value = self._evaluate(argument, dot)
            if is_true(value) == (name == "or"):
                return value
        return value if piped is _ABSENT else piped

    def _evaluate(self, node: TemplateNode, dot: object) -> object:
        """Return an operand's value, calling a bare function name. Raises TemplateError."""
        if isinstance(node, Constant):
            return node.value
        if isinstance(node, Dot):
            return dot
        if isinstance(node, Field):
            return self._read_field(node, dot, [])
        if isinstance(node, Variable):
            return self._read_variable(node)
        if isinstance(node, Group):
            return self._evaluate_pipeline(node.pipeline, dot)
        if isinstance(node, Function):
            return self._call(CommandNode([node]), node, (), dot, _ABSENT)
        raise self.make_error(node, "not an operand")

    def _read_variable(self, node: Variable) -> object:
        """Return the innermost variable of this name. Raises TemplateError if it is undefined."""
        for name, value in reversed(self._variables):
            if name == node.name:
                return value
        raise self.make_error(node, f"undefined variable: {node.name}")

    def _read_field(self, node: Field, dot: object, arguments: list[object]) -> object:
        """Evaluate a field chain, calling callable members; the last one gets `arguments`.

        The arguments are passed as strings. Raises TemplateError if that member is not callable but
        gets arguments.
        """
        value = dot if node.operand is None else self._evaluate(node.operand, dot)
        for index, name in enumerate(node.names):
            value = self._read_member(node, value, name)
            if callable(value):
                last = index == len(node.names) - 1
                value = value(*map(format_go_value, arguments)) if last else value()
                arguments = [] if last else arguments
        if arguments:
            raise self.make_error(
                node, f"{node.names[-1]} has arguments but cannot be invoked as function"
            )
        return value

    def _read_member(self, node: Field, value: object, name: str) -> object:
        """Return a member of a struct, row or map; NO_VALUE for a missing map key.

        Raises TemplateError for a missing field of a struct or row, and for any other type of
        value.
        """
        if isinstance(value, TemplateRow | GoStruct):
            try:
                return value.find(name)
            except KeyError as error:
                if isinstance(value, GoStruct):
                    reason = f'map has no entry for key "{name}"'
                else:
                    reason = f"can't evaluate field {name} in type {value.type_name}"
                raise self.make_error(node, reason) from error
        if isinstance(value, dict):
            return value.get(name, NO_VALUE)
        if value is None or isinstance(value, NoValue):
            raise self.make_error(node, f"nil pointer evaluating interface {{}}.{name}")
        raise self.make_error(
            node, f"can't evaluate field {name} in type {get_go_type_name(value)}"
        )
