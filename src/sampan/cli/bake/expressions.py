"""The evaluation of a bake file's expressions, which are functions of a scope."""

from __future__ import annotations

import math
import operator
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Protocol, TypeVar

from sampan.cli.bake.values import BadHcl, to_boolean, to_list, to_number, to_text

CollectionT = TypeVar("CollectionT", list[object], dict[str, object])


class Scope(Protocol):
    """Resolves the names and functions in an expression."""

    def resolve(self, name: str) -> object:
        """Return a name's value. Raises BadHcl for an unknown name."""
        ...

    def call(self, name: str, arguments: Sequence[Expression]) -> object:
        """Call a function on unevaluated arguments. Raises BadHcl for an unknown name."""
        ...

    def extend(self, names: Mapping[str, object]) -> Scope: ...


Expression = Callable[[Scope], object]
Operator = Callable[[Any, Any], object]


class Spread(list[object]):
    """The value of `list...`: arguments of a call."""


def is_equal(left: object, right: object) -> bool:
    """Compare like `==`, except that true doesn't equal 1."""
    return isinstance(left, bool) == isinstance(right, bool) and left == right


def _convert_operands(convert: Callable[[object], Any], operation: Operator) -> Operator:
    """Wrap the binary operator `operation` so that both operands are converted first."""
    return lambda left, other: operation(convert(left), convert(other))


OPERATORS_BY_PRECEDENCE: tuple[dict[str, Operator], ...] = (
    {"||": _convert_operands(to_boolean, operator.or_)},
    {"&&": _convert_operands(to_boolean, operator.and_)},
    {"==": is_equal, "!=": lambda left, other: not is_equal(left, other)},
    {
        "<": _convert_operands(to_number, operator.lt),
        ">": _convert_operands(to_number, operator.gt),
        "<=": _convert_operands(to_number, operator.le),
        ">=": _convert_operands(to_number, operator.ge),
    },
    {
        "+": _convert_operands(to_number, operator.add),
        "-": _convert_operands(to_number, operator.sub),
    },
    {
        "*": _convert_operands(to_number, operator.mul),
        "/": _convert_operands(to_number, operator.truediv),
        "%": _convert_operands(to_number, math.fmod),
    },
)


@contextmanager
def translate_recursion_error() -> Iterator[None]:
    """Turn a RecursionError in the block into BadHcl."""
    try:
        yield
    except RecursionError as error:
        raise BadHcl("the expression is nested too deeply, or a function calls itself") from error


def evaluate_collection(
    attributes: Mapping[str, Expression], name: str, scope: Scope, kind: type[CollectionT]
) -> CollectionT:
    """Evaluate an attribute that must be a list or an object, as `kind` says. Raises BadHcl."""
    value = attributes[name](scope) if name in attributes else None
    if not isinstance(value, kind):
        raise BadHcl(f"{name} must be {'a list' if kind is list else 'an object'}")
    return value


def make_spread(argument: Expression) -> Expression:
    """Return an expression whose list becomes separate arguments of a call (`list...`)."""
    return lambda scope: Spread(to_list(argument(scope)))


def make_constant(value: object) -> Expression:
    return lambda _scope: value


def make_binary(operation: Operator, left: Expression, right: Expression) -> Expression:
    """Return the expression that applies a binary operator to two expressions.

    Both operands are always evaluated. A whole result is an int, and division by zero raises
    BadHcl.
    """

    def compute(scope: Scope) -> object:
        try:
            result = operation(left(scope), right(scope))
        except ZeroDivisionError as error:
            raise BadHcl(str(error)) from error
        return to_number(result) if isinstance(result, float) else result

    return compute


def get_member(collection: Any, key: object) -> object:
    """Return a list's item or an object's member. Raises BadHcl."""
    try:
        return collection[to_number(key) if isinstance(collection, list) else to_text(key)]
    except (LookupError, TypeError) as error:
        raise BadHcl(f"{key!r} not found in {collection!r}") from error


def make_lookup(operand: Expression, key: Expression) -> Expression:
    """Return the expression `operand[key]`."""
    return lambda scope: get_member(operand(scope), key(scope))


def make_splat(operand: Expression, member: Expression) -> Expression:
    """Return the expression `operand[*].member`. Each item is bound to the name `*`.

    Null counts as an empty list, and any other non-list as a single item.
    """

    def evaluate(scope: Scope) -> object:
        value = operand(scope)
        items = value if isinstance(value, list) else [] if value is None else [value]
        return [member(scope.extend({"*": item})) for item in items]

    return evaluate


def list_bindings(names: list[str], source: object) -> list[dict[str, object]]:
    """Return the variable bindings of a `for` expression, one mapping per iteration.

    One name gets the value; two get the key or index, and the value. Objects are iterated in key
    order. Raises BadHcl unless `source` is a list or an object.
    """
    if isinstance(source, dict):
        pairs: list[tuple[object, object]] = sorted(source.items())
    elif isinstance(source, list):
        pairs = list(enumerate(source))
    else:
        raise BadHcl(f"can't iterate over {source!r}")
    if len(names) == 1:
        return [{names[0]: value} for _, value in pairs]
    return [{names[0]: key, names[1]: value} for key, value in pairs]
