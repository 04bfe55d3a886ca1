"""The functions that bake files can call, each with the types of its arguments.

The list is that of buildx (docs/bake-stdlib.md there). Longer ones are in strings.py, times.py,
cidr.py and versions.py.
"""

import base64
import csv
import hashlib
import itertools
import math
import operator
import os
import posixpath
import re
from urllib.parse import quote_plus
from uuid import NAMESPACE_DNS, NAMESPACE_OID, NAMESPACE_URL, NAMESPACE_X500, UUID, uuid4, uuid5

from sampan.cli.bake import cidr, strings, times
from sampan.cli.bake.constraints import TypeScope
from sampan.cli.bake.expressions import Expression, Scope, get_member, is_equal
from sampan.cli.bake.values import (
    BadHcl,
    to_boolean,
    to_list,
    to_number,
    to_object,
    to_set,
    to_text,
)
from sampan.cli.bake.versions import satisfies_constraint
from sampan.cli.bcrypt import hash_password
from sampan.cli.type_hints import Any, Callable, Sequence
from sampan.lib.jsontext import decode, encode

_ARGUMENT_CONVERTERS: dict[str, Callable[[object], Any]] = {
    "t": to_text,
    "n": to_number,
    "b": to_boolean,
    "l": to_list,
    "o": to_object,
    "a": lambda value: value,
    "T": lambda value: [to_text(item) for item in to_list(value)],
}
_EVALUATION_ERRORS = (
    TypeError,
    ValueError,
    LookupError,
    ArithmeticError,
    AttributeError,
    StopIteration,
)
_UUID_NAMESPACES = {
    "dns": NAMESPACE_DNS,
    "url": NAMESPACE_URL,
    "oid": NAMESPACE_OID,
    "x500": NAMESPACE_X500,
}


def _flatten(items: list[Any]) -> list[Any]:
    """Return the elements of nested lists, at any depth, as one list."""
    return [
        element
        for item in items
        for element in (_flatten(item) if isinstance(item, list) else [item])
    ]


def _merge(*objects: dict[str, Any] | None) -> dict[str, Any]:
    """Merge objects shallowly; later ones take precedence, and None is skipped."""
    return {key: value for mapping in objects for key, value in (mapping or {}).items()}


def _find_first(values: Sequence[Any], predicate: Callable[[Any], bool]) -> Any:
    """Return the first value that `predicate` accepts; raise BadHcl if there is none."""
    for value in values:
        if predicate(value):
            return value
    raise BadHcl("no argument has a value")


def _filter_by_membership(
    sets: Sequence[list[Any]], predicate: Callable[[int], object]
) -> list[Any]:
    """Return the values for which `predicate` accepts the number of sets that contain them.

    A value appears once for each set that contains it.
    """
    return [
        value
        for members in sets
        for value in members
        if predicate(sum(value in other for other in sets))
    ]


def _can_evaluate(evaluate: Callable[[], object]) -> bool:
    """Return whether calling `evaluate` succeeds without raising BadHcl."""
    try:
        evaluate()
    except BadHcl:
        return False
    return True


def _contains(items: list[Any], value: object) -> bool:
    return any(is_equal(item, value) for item in items)


def _find_index(items: list[Any], value: object) -> int:
    """Return the index of the first equal item. Raises StopIteration if there is none."""
    return next(index for index, item in enumerate(items) if is_equal(item, value))


def _chunk(items: list[Any], size: int) -> list[list[Any]]:
    """Split the list into chunks of `size`; 0 gives a single chunk."""
    return (
        [items[index : index + size] for index in range(0, len(items), size)] if size else [items]
    )


def _make_range(*bounds: float) -> list[Any]:
    """Return HCL's `range`: it counts down if the end is lower, and steps may be fractions.

    `bounds` are `[start,] end[, step]`; the end is excluded. Raises BadHcl for more than 1024
    values.
    """
    start, end = bounds[:2] if len(bounds) > 1 else (0, bounds[0])
    step = bounds[2] if len(bounds) > 2 else 1 if end >= start else -1
    size = max(0, math.ceil((end - start) / step))
    if size > 1024:
        raise BadHcl("more than 1024 values were generated")
    return [to_number(start + index * step) for index in range(size)]


def _slice(sequence: Any, start: int, size: int) -> Any:
    """Return `size` items from `start`, or all the rest for a negative size.

    A negative `start` counts from the end.
    """
    start += len(sequence) if start < 0 else 0
    return sequence[start:] if size < 0 else sequence[start : start + size]


def _decrypt(text: str, key: str) -> str:
    """Decrypt base64 text with an RSA private key in PEM form (PKCS #1 v1.5)."""
    from cryptography.hazmat.primitives.asymmetric.padding import PKCS1v15
    from cryptography.hazmat.primitives.serialization import load_pem_private_key

    private: Any = load_pem_private_key(key.encode(), None)
    return str(private.decrypt(base64.b64decode(text), PKCS1v15()).decode())


def _make_hasher(name: str) -> Callable[[str], str]:
    """Return a function that gives a text's hex digest by the algorithm `name`."""
    return lambda text: hashlib.new(name, text.encode(), usedforsecurity=False).hexdigest()


# A signature has one _ARGUMENT_CONVERTERS letter per argument. A trailing "*" makes the last
# argument variadic.
FUNCTIONS: dict[str, tuple[str, Callable[..., Any]]] = {
    "absolute": ("n", abs),
    "add": ("nn", operator.add),
    "and": ("bb", operator.and_),
    "base64decode": ("t", lambda text: base64.b64decode(text, validate=True).decode()),
    "base64encode": ("t", lambda text: base64.b64encode(text.encode()).decode()),
    "basename": ("t", lambda path: posixpath.basename(path.rstrip("/")) or path[:1] or "."),
    "bcrypt": ("tn*", hash_password),
    "byteslen": ("t", lambda text: len(text.encode())),
    "bytesslice": ("tnn", lambda text, index, size: text.encode()[index : index + size].decode()),
    "ceil": ("n", math.ceil),
    "chomp": ("t", lambda text: text.rstrip("\r\n")),
    "chunklist": ("ln", _chunk),
    "cidrhost": ("tn", cidr.compute_host),
    "cidrnetmask": ("t", cidr.compute_netmask),
    "cidrsubnet": ("tnn", cidr.compute_subnet),
    "cidrsubnets": ("tn*", cidr.list_subnets),
    "coalesce": ("a*", lambda *values: _find_first(values, lambda value: value is not None)),
    "coalescelist": ("l*", lambda *lists: _find_first(lists, bool)),
    "compact": ("T", lambda items: [item for item in items if item]),
    "concat": ("l*", lambda *lists: [*itertools.chain(*lists)]),
    "contains": ("la", _contains),
    "csvdecode": ("t", lambda text: [*csv.DictReader(text.splitlines(), strict=True)]),
    "dirname": ("t", lambda path: posixpath.normpath(posixpath.dirname(path))),
    "distinct": ("l", lambda items: [x for index, x in enumerate(items) if x not in items[:index]]),
    "divide": ("nn", operator.truediv),
    "element": ("ln", lambda items, index: items[index % len(items)]),
    "equal": ("aa", is_equal),
    "flatten": ("l", _flatten),
    "floor": ("n", math.floor),
    "format": ("ta*", strings.format_values),
    "formatdate": ("tt", times.format_timestamp),
    "formatlist": ("ta*", strings.format_lists),
    "formattimestamp": ("ta", times.format_timestamp),
    "greaterthan": ("nn", operator.gt),
    "greaterthanorequalto": ("nn", operator.ge),
    "hasindex": ("aa", lambda whole, key: _can_evaluate(lambda: get_member(whole, key))),
    "homedir": ("", lambda: os.path.expanduser("~")),
    "indent": ("nt", lambda size, text: text.replace("\n", "\n" + " " * size)),
    "index": ("aa", get_member),
    "indexof": ("la", _find_index),
    "int": ("n", math.trunc),
    "join": ("tT*", lambda between, *lists: between.join(itertools.chain(*lists))),
    "jsondecode": ("t", decode),
    "jsonencode": ("a", lambda value: encode(value, sort_keys=True, escape_html=True)),
    "keys": ("o", sorted),
    "length": ("a", len),
    "lessthan": ("nn", operator.lt),
    "lessthanorequalto": ("nn", operator.le),
    "log": ("nn", math.log),
    "lookup": ("ota*", lambda mapping, key, default=None: mapping.get(key, default)),
    "lower": ("t", str.lower),
    "max": ("n*", lambda *numbers: max(numbers)),
    "md5": ("t", _make_hasher("md5")),
    "merge": ("a*", _merge),
    "min": ("n*", lambda *numbers: min(numbers)),
    "modulo": ("nn", math.fmod),
    "multiply": ("nn", operator.mul),
    "negate": ("n", operator.neg),
    "not": ("b", operator.not_),
    "notequal": ("aa", lambda left, other: not is_equal(left, other)),
    "or": ("bb", operator.or_),
    "parseint": ("tn", int),
    "pow": ("nn", operator.pow),
    "range": ("n*", _make_range),
    "regex": ("tt", strings.get_first_match),
    "regex_replace": ("ttt", strings.replace_matches),
    "regexall": ("tt", strings.list_matches),
    "replace": ("ttt", str.replace),
    "reverse": ("a", lambda whole: whole[::-1]),
    "reverselist": ("l", lambda items: items[::-1]),
    "rfc3339parse": ("t", times.split_timestamp),
    "rsadecrypt": ("tt", _decrypt),
    "sanitize": ("t", lambda text: re.sub("[^a-zA-Z0-9_-]", "_", text)),
    "semvercmp": ("tt", satisfies_constraint),
    "sethaselement": ("la", _contains),
    "setintersection": (
        "l*",
        lambda *lists: to_set(_filter_by_membership(lists, lambda n: n == len(lists))),
    ),
    "setproduct": (
        "l*",
        lambda *lists: [[*combination] for combination in itertools.product(*lists)],
    ),
    "setsubtract": ("ll", lambda left, other: to_set(x for x in left if x not in other)),
    "setsymmetricdifference": (
        "l*",
        lambda *lists: to_set(_filter_by_membership(lists, lambda n: n % 2)),
    ),
    "setunion": ("l*", lambda *lists: to_set(itertools.chain(*lists))),
    "sha1": ("t", _make_hasher("sha1")),
    "sha256": ("t", _make_hasher("sha256")),
    "sha512": ("t", _make_hasher("sha512")),
    "signum": ("n", lambda number: (number > 0) - (number < 0)),
    "slice": ("lnn", lambda items, start, end: items[start:end]),
    "sort": ("T", sorted),
    "split": ("tt", lambda between, text: text.split(between) if between else [*text]),
    "strlen": ("t", len),
    "substr": ("tnn", _slice),
    "subtract": ("nn", operator.sub),
    "timeadd": ("tt", times.add_duration),
    "timestamp": ("", times.format_now),
    "title": ("t", strings.capitalise),
    "trim": ("tt", str.strip),
    "trimprefix": ("tt", str.removeprefix),
    "trimspace": ("t", str.strip),
    "trimsuffix": ("tt", str.removesuffix),
    "unixtimestampparse": ("n", times.split_timestamp),
    "upper": ("t", str.upper),
    "urlencode": ("t", quote_plus),
    "uuidv4": ("", lambda: str(uuid4())),
    "uuidv5": (
        "tt",
        lambda space, name: str(uuid5(_UUID_NAMESPACES.get(space) or UUID(space), name)),
    ),
    "values": ("o", lambda mapping: [mapping[key] for key in sorted(mapping)]),
    "zipmap": ("Tl", lambda keys, values: dict(zip(keys, values, strict=True))),
}


def call_builtin(name: str, arguments: Sequence[object]) -> object:
    """Call a built-in function, after converting its arguments.

    A whole float result becomes an int. Raises BadHcl for an unknown name, the wrong number of
    arguments, or a failed evaluation.
    """
    if name not in FUNCTIONS:
        raise BadHcl(f"unknown function {name!r}")
    signature, function = FUNCTIONS[name]
    extra_count = len(arguments) - len(signature.removesuffix("*"))
    if extra_count and not (signature.endswith("*") and extra_count >= -1):
        raise BadHcl(f"{name} takes {len(signature.removesuffix('*'))} arguments")
    if signature.endswith("*"):
        signature = (
            signature[:-1] + signature[-2] * extra_count if extra_count >= 0 else signature[:-2]
        )
    try:
        result = function(
            *(
                _ARGUMENT_CONVERTERS[kind](value)
                for kind, value in zip(signature, arguments, strict=True)
            )
        )
    except _EVALUATION_ERRORS as error:
        raise BadHcl(f"{name}: {error}") from error
    return to_number(result) if isinstance(result, float) else result


def _try(scope: Scope, *expressions: Expression) -> object:
    """Return the value of the first expression that can be evaluated. Raises BadHcl."""
    for expression in expressions:
        try:
            return expression(scope)
        except BadHcl as error:
            failure = error
    raise BadHcl(f"no argument of try has a value: {failure.message}")


def _convert(scope: Scope, value: Expression, kind: Expression) -> object:
    """Evaluate `value` and convert it to the type that the expression `kind` names."""
    convert: Any = kind(TypeScope())
    return convert(value(scope))


# These functions get their arguments unevaluated
SPECIAL_FORMS: dict[str, Callable[..., object]] = {
    "can": lambda scope, choice: _can_evaluate(lambda: choice(scope)),
    "convert": _convert,
    "try": _try,
}
