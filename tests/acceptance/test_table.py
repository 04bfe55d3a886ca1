"""Every row of the table has tests with both clients, or something that stands for it."""

import re
import subprocess
import sys

from acceptance.table import STANDS_FOR, read_rows, stand_ins
from integration.harness import ROOT

_LINE = re.compile(r"([AB]\d\d) .* (\d+|missing) +(\d+|missing)")


def test_every_row_has_tests_with_both_clients():
    """As pytest finds them: node ids, then the table with numbers of tests."""
    words = ["-m", "pytest", "--collect-only", "-q", "-p", "no:cacheprovider", "tests/acceptance"]
    shown = subprocess.check_output([sys.executable, *words, *stand_ins()], cwd=ROOT)
    lines = [match for match in map(_LINE.match, shown.decode().splitlines()) if match]
    rows = {line[1]: (line[2], line[3]) for line in lines}
    assert rows.keys() == read_rows().keys()
    assert {row: counts for row, counts in rows.items() if "missing" in counts} == {}


def test_a_substitute_for_a_row_is_a_test_or_a_row_with_tests():
    rows = read_rows().keys()
    assert rows >= STANDS_FOR.keys()
    for row, proofs in STANDS_FOR.items():
        assert proofs, row
        assert {proof for proof in proofs if "::" not in proof} <= rows - STANDS_FOR.keys()
