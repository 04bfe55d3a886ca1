"""Variables have names that say what they hold, and are assigned one at a time."""

import ast

import pytest

from arch.sources import ROOT

VAGUE_NAMES = frozenset({"one", "found", "each", "some"})


def list_vague_names(nodes):
    """Return the line and name of every vague binding, except for the fields of records."""
    fields = {
        statement.target
        for node in nodes
        if isinstance(node, ast.ClassDef)
        for statement in node.body
        if isinstance(statement, ast.AnnAssign)
    }
    bindings = []
    for node in nodes:
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store) and node not in fields:
            bindings.append((node.lineno, node.id))
        elif isinstance(node, ast.arg):
            bindings.append((node.lineno, node.arg))
        elif isinstance(node, ast.ExceptHandler | ast.MatchAs | ast.MatchStar):
            bindings.append((node.lineno, node.name))
    return [(line, name) for line, name in bindings if name in VAGUE_NAMES]


def list_tuple_assignments(nodes):
    """Return the line and code of every `a, b = x, y` that is not a swap."""
    assignments = []
    for node in nodes:
        match node:
            case ast.Assign([ast.Tuple(targets)], ast.Tuple(values)) if not is_swap(
                targets, values
            ):
                assignments.append((node.lineno, ast.unparse(node)))
    return assignments


def is_swap(targets, values):
    """Return whether a value reads the target of another value, as in `old, self.x = self.x, 0`."""
    for target, value in zip(targets, values, strict=False):
        other_targets = {ast.unparse(other) for other in targets if other is not target}
        if other_targets & {ast.unparse(part) for part in ast.walk(value)}:
            return True
    return False


def parse_nodes(text):
    return list(ast.walk(ast.parse(text)))


@pytest.mark.parametrize("directory", ["src", "bench", "tests"])
def test_there_are_no_vague_names_or_tuple_assignments(directory):
    violations = []
    for path in sorted((ROOT / directory).rglob("*.py")):
        nodes = parse_nodes(path.read_text())
        for line, code in [*list_vague_names(nodes), *list_tuple_assignments(nodes)]:
            violations.append(f"{path.relative_to(ROOT)}:{line}: {code}")
    assert violations == []


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        ("found = []", [(1, "found")]),
        ("[one for one in ports]", [(1, "one")]),
        ("lambda each: each", [(1, "each")]),
        ("try: pass\nexcept OSError as some: pass", [(2, "some")]),
        ("class Finding:\n    found: str", []),
        ("port = finding.found", []),
    ],
)
def test_the_check_reports_variables_and_ignores_fields(code, expected):
    assert list_vague_names(parse_nodes(code)) == expected


@pytest.mark.parametrize(
    ("code", "is_reported"),
    [
        ("host, port = read_host(), 80", True),
        ("count, name = count + 1, 'web'", True),
        ("host, port = split_address(text)", False),
        ("left, right = right, left", False),
        ("batch, self.pending = self.pending, []", False),
    ],
)
def test_the_check_reports_tuple_assignments_and_ignores_swaps(code, is_reported):
    assert bool(list_tuple_assignments(parse_nodes(code))) == is_reported
