"""No kind of stored state is missing from backups by oversight."""

import ast
import importlib
import re

from arch.sources import ROOT, SOURCES
from sampan.engine.definitions.model import EngineDefinitions
from support.stored_state import DEFINED, NOT_SAVED, SAVED

_ROOT = re.compile(r"data_root\)?$")


def find_state(text, names):
    """Yield the tables, kinds of documents and names in the data root that a module mentions."""
    nodes = list(ast.walk(ast.parse(text)))
    roots = {
        ast.unparse(node.targets[0])
        for node in nodes
        if isinstance(node, ast.Assign) and _ROOT.search(ast.unparse(node.value))
    }

    for node in nodes:  # also those within functions
        for alias in node.names if isinstance(node, ast.ImportFrom) else ():
            if alias.name.isupper():
                names = {
                    alias.asname or alias.name: getattr(
                        importlib.import_module(node.module), alias.name
                    ),
                    **names,
                }

    def read(node):
        value = node.value if isinstance(node, ast.Constant) else names.get(ast.unparse(node))
        return value.partition("/")[0] if isinstance(value, str) else f"({ast.unparse(node)})"

    for node in nodes:
        match node:
            case ast.BinOp(left, ast.Div(), name) if (
                _ROOT.search(ast.unparse(left)) or ast.unparse(left) in roots
            ):
                yield f"file {read(name)}"
            case ast.Call(ast.Attribute(attr="open_documents"), [kind]):
                yield f"document {read(kind)}"
    yield from (
        f"table {name}" for name in re.findall(r"CREATE TABLE (?:IF NOT EXISTS )?(\w+)", text)
    )


def test_the_search_finds_each_kind():
    text = (
        'root = a.data_root\nroot / NAME, b.data_root / "x/y", c.open_documents("z"), '
        '"CREATE TABLE t"'
    )
    state_names = set(find_state(text, {"NAME": "n"}))
    assert state_names == {"file n", "file x", "document z", "table t"}


def test_all_stored_state_is_in_backups_or_has_a_reason():
    state_names = set()
    for source in SOURCES:
        text = (ROOT / source.name).read_text()
        is_ours = not source.module.startswith(("sampan.hub", "sampan.compose", "sampan.cli"))
        if is_ours and re.search(r"data_root|\.documents\(|CREATE TABLE", text):
            state_names |= set(find_state(text, vars(importlib.import_module(source.module))))
    computed = {
        "file (name)",
        "file (tree.engine_file)",
        "document (kind)",
        "file (Path(source).relative_to(DOCKER_DATA))",
    }
    assert state_names - computed - SAVED - NOT_SAVED.keys() == set(), (
        "see tests/support/stored_state.py"
    )
    assert SAVED & NOT_SAVED.keys() == set()
    assert set(DEFINED.values()) <= set(EngineDefinitions.__struct_fields__)
