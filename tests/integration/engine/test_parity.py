"""Sampan gives dockerd's output for the scripts in parity_cases.py."""

import pytest

from integration.engine.parity_cases import CASES, run_case
from integration.harness import SAMPAN
from support.ports import find_free_port


@pytest.mark.parametrize("name", CASES)
def test_the_output_equals_that_of_docker(file_engine, tmp_path, name):
    script, expected = CASES[name]
    result = run_case(script, SAMPAN, file_engine.host, tmp_path, find_free_port())
    assert (result.returncode, result.stdout) == (0, expected), result.stderr
