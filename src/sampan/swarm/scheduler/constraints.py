"""Placement constraints: `node.labels.zone == a`, and the platforms of an image.

The grammar, its error texts and its comparison (case-insensitive, no patterns) are swarmkit's. `==`
is searched for before `!=`. An unknown key never matches.
"""

import re
from collections.abc import Iterable, Sequence
from ipaddress import ip_address, ip_network

from msgspec import Struct

from sampan.errors import InvalidArgument
from sampan.swarm.model import Node
from sampan.wire.services import PlatformSpec

OPERATORS = ("==", "!=")
NODE_LABELS = "node.labels."
ENGINE_LABELS = "engine.labels."

_KEY = re.compile(r"[a-z_][a-z0-9\-_.]+", re.IGNORECASE)
_VALUE = re.compile(r"[a-z0-9:\-_\s.*()?+\[\]\\^$|/]+", re.IGNORECASE)
_GO_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


class Constraint(Struct, frozen=True):
    key: str
    is_equality: bool
    value: str

    def is_met_by(self, actual: str) -> bool:
        """Return whether `actual` satisfies the comparison, ignoring case."""
        return (self.value.casefold() == actual.casefold()) == self.is_equality


def parse(expressions: Iterable[str]) -> list[Constraint]:
    """Parse constraints like `key == value`. Raises InvalidArgument."""
    return [_parse_one(text) for text in expressions]


def _parse_one(text: str) -> Constraint:
    """Parse `key == value` or `key != value`. Raises InvalidArgument."""
    for operator in OPERATORS:
        if operator not in text:
            continue
        key, _, value = (part.strip() for part in text.partition(operator))
        if not _KEY.fullmatch(key):
            raise InvalidArgument(f"key '{key}' is invalid")
        if not _VALUE.fullmatch(value):
            raise InvalidArgument(f"value '{value}' is invalid")
        return Constraint(key, operator == "==", value)
    raise InvalidArgument(f"constraint expected one operator from {', '.join(OPERATORS)}")


def is_node_allowed(expressions: Iterable[str], node: Node) -> bool:
    """Return whether the node meets all constraints; True if any constraint is malformed."""
    try:
        parsed = parse(expressions)
    except InvalidArgument:
        return True
    return are_all_met(parsed, node)


def are_all_met(parsed: Iterable[Constraint], node: Node) -> bool:
    return all(_is_met(constraint, node) for constraint in parsed)


def _is_met(constraint: Constraint, node: Node) -> bool:
    """Return whether the node meets the constraint; False for an unknown key.

    A missing label compares as "". `node.ip` also accepts a subnet.
    """
    key = constraint.key.casefold()
    if key == "node.ip":
        return _is_address_allowed(constraint, node.status.addr)
    if key.startswith((NODE_LABELS, ENGINE_LABELS)):
        return constraint.is_met_by(get_label_value(constraint.key, node))
    actual = {
        "node.id": node.id,
        "node.hostname": node.description.hostname,
        "node.role": node.role,
        "node.platform.os": node.description.os,
        "node.platform.arch": node.description.architecture,
    }.get(key)
    return actual is not None and constraint.is_met_by(actual)


def _is_address_allowed(constraint: Constraint, actual: str) -> bool:
    """Return whether the address meets the constraint's address or subnet; False if malformed."""
    try:
        inside = ip_address(actual) in ip_network(constraint.value, strict=False)
    except ValueError:
        return False
    return inside == constraint.is_equality


def has_platform(platforms: Sequence[PlatformSpec], node: Node) -> bool:
    """Return whether the node has one of the platforms; an empty list or field matches all."""
    if not platforms:
        return True
    node_architecture = _get_go_name(node.description.architecture)
    return any(
        (not platform.Architecture or _get_go_name(platform.Architecture) == node_architecture)
        and (not platform.OS or node.description.os == platform.OS)
        for platform in platforms
    )


def get_label_value(descriptor: str, node: Node) -> str:
    """Return the node's value of the label that a constraint or a preference names, or ""."""
    if descriptor.casefold().startswith(NODE_LABELS):
        return (node.spec.Labels or {}).get(descriptor[len(NODE_LABELS) :], "")
    if descriptor.casefold().startswith(ENGINE_LABELS):
        return node.description.engine_labels.get(descriptor[len(ENGINE_LABELS) :], "")
    return ""


def _get_go_name(architecture: str) -> str:
    """Return Go's name for the architecture, like `amd64` for `x86_64`."""
    return _GO_ARCHITECTURES.get(architecture, architecture)
