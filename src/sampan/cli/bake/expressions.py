"""What the expressions of a bake file do when their values are asked for."""

from __future__ import annotations

import math
import operator
from contextlib import contextmanager

from sampan.cli.bake.values import BadHcl, to_boolean, to_list, to_number, to_text

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence
    from typing import Any, Protocol, TypeVar

    Wanted = TypeVar("Wanted", list[object], dict[str, object])

    class Scope(Protocol):
        """What the names of an expression mean."""

        def find(self, name: str) -> object:
            """Raises BadHcl for an unknown name."""
            ...

        def call(self, name: str, arguments: Sequence[Expression]) -> object:
            """As `find`."""
            ...

        def extend(self, names: Mapping[str, object]) -> Scope: ...

    Expression = Callable[[Scope], object]
    Operator = Callable[[Any, Any], object]


class Spread(list[object]):
    """The value of `list...`: arguments of a call."""


def is_equal(one: object, other: object) -> bool:
    """As `==`, but true isn't 1."""
    return isinstance(one, bool) == isinstance(other, bool) and one == other


def _on(convert: Callable[[object], Any], act: Operator) -> Operator:
    return lambda one, other: act(convert(one), convert(other))


LEVELS: tuple[dict[str, Operator], ...] = (
    {"||": _on(to_boolean, operator.or_)},
    {"&&": _on(to_boolean, operator.and_)},
    {"==": is_equal, "!=": lambda one, other: not is_equal(one, other)},
    {
        "<": _on(to_number, operator.lt),
        ">": _on(to_number, operator.gt),
        "<=": _on(to_number, operator.le),
        ">=": _on(to_number, operator.ge),
    },
    {"+": _on(to_number, operator.add), "-": _on(to_number, operator.sub)},
    {
        "*": _on(to_number, operator.mul),
        "/": _on(to_number, operator.truediv),
        "%": _on(to_number, math.fmod),
    },
)


@contextmanager
def refuse_depth() -> Iterator[None]:
    """Raises BadHcl for what Python's stack is too small for."""
    try:
        yield
    except RecursionError as error:
        raise BadHcl("this is nested too deeply, or a function calls itself") from error


def find_value(
    attributes: Mapping[str, Expression], name: str, scope: Scope, kind: type[Wanted]
) -> Wanted:
    """A list or an object that must be there. Raises BadHcl."""
    value = attributes[name](scope) if name in attributes else None
    if not isinstance(value, kind):
        raise BadHcl(f"{name} must be {'a list' if kind is list else 'an object'}")
    return value


def spread(argument: Expression) -> Expression:
    return lambda scope: Spread(to_list(argument(scope)))


def constant(value: object) -> Expression:
    return lambda _scope: value


def combine(act: Operator, left: Expression, right: Expression) -> Expression:
    def compute(scope: Scope) -> object:
        try:
            found = act(left(scope), right(scope))
        except ZeroDivisionError as error:
            raise BadHcl(str(error)) from error
        return to_number(found) if isinstance(found, float) else found

    return compute


def get_member(whole: Any, key: object) -> object:
    """Raises BadHcl."""
    try:
        return whole[to_number(key) if isinstance(whole, list) else to_text(key)]
    except (LookupError, TypeError) as error:
        raise BadHcl(f"there is no {key!r} in {whole!r}") from error


def find_member(found: Expression, key: Expression) -> Expression:
    return lambda scope: get_member(found(scope), key(scope))


def repeat(found: Expression, member: Expression) -> Expression:
    """`found[*].member`: `member` looks its object up as `*`."""

    def look(scope: Scope) -> object:
        whole = found(scope)
        items = whole if isinstance(whole, list) else [] if whole is None else [whole]
        return [member(scope.extend({"*": item})) for item in items]

    return look


def bind(names: list[str], source: object) -> list[dict[str, object]]:
    """The names of a `for` at each of its rounds."""
    if isinstance(source, dict):
        pairs: list[tuple[object, object]] = sorted(source.items())
    elif isinstance(source, list):
        pairs = list(enumerate(source))
    else:
        raise BadHcl(f"can't iterate over {source!r}")
    if len(names) == 1:
        return [{names[0]: value} for _, value in pairs]
    return [{names[0]: key, names[1]: value} for key, value in pairs]
