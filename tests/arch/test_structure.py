"""The structure rules of the code base, as tests: sizes, names, docstrings and imports."""

import ast
import re
from collections import Counter
from graphlib import TopologicalSorter

from arch.sources import SOURCES

FILE_LINES = 500
FUNCTION_LINES = 60
FOLDER_FILES = 25
# A docstring that begins so replaces its subject by a clause.
RIDDLE = re.compile(r"(What|Of|By|With|As|Those|Until|Its|Their|Whether|Who|Which|Where)\b")

# path (and function) -> reason with a date; keep it short
EXCEPTIONS: dict[str, str] = {}


def test_files_and_functions_are_within_the_size_limits():
    assert len(SOURCES) > 50
    long = {}
    for source in SOURCES:
        for name, lines in source.sizes.items():
            if lines > (FUNCTION_LINES if ":" in name else FILE_LINES) and name not in EXCEPTIONS:
                long[name] = lines
    assert long == {}
    assert EXCEPTIONS.keys() <= {name for source in SOURCES for name in source.sizes}


def test_modules_have_docstrings_and_package_inits_have_nothing_else():
    assert [source.name for source in SOURCES if not source.has_docstring] == []
    packages = [source for source in SOURCES if source.name.endswith("/__init__.py")]
    assert [source.name for source in packages if source.statements > 1] == []


def test_directories_are_easy_to_scan():
    folders = Counter(source.name.rpartition("/")[0] for source in SOURCES)
    assert {name: files for name, files in folders.items() if files > FOLDER_FILES} == {}


def test_a_public_class_name_has_one_meaning():
    names = Counter(name for source in SOURCES for name in source.classes if name[0] != "_")
    assert [name for name, count in names.items() if count > 1] == []


def test_docstrings_begin_with_a_verb_or_a_noun_phrase():
    assert [text for source in SOURCES for text in source.docstrings if RIDDLE.match(text)] == []


def _imported(source, modules):
    """Wherever the import stands: at the top, in a function, for type checkers only."""
    imported = set()
    for node in source.imports:
        if isinstance(node, ast.Import):
            imported |= {alias.name for alias in node.names}
        else:
            names = {f"{node.module}.{alias.name}" for alias in node.names}
            imported |= names if names & modules else {str(node.module)}
    return (imported & modules) - {source.module}


def test_there_are_no_import_cycles():
    """A module that is only needed for its types ties the two together all the same."""
    modules = frozenset(source.module for source in SOURCES)
    graph = {source.module: _imported(source, modules) for source in SOURCES}
    TopologicalSorter(graph).prepare()  # its error names the circle, from the imported end
