"""The table of everything the two tutorials show, and the mark that ties tests to its rows.

    @row("A08")                     this test proves the row; several tests may prove one together
    @row("A08", "A16")              ... and one test several rows

A row is proved when, with each client, it has tests and all of them passed. A test that doesn't
take a client counts for both. Rows that aren't commands (host steps of other distributions,
remarks) are in STANDS_FOR, with the rows or tests that stand for them; as a program this module
prints the latter, so that they can be run with the rest.
"""

import csv
import sys
from pathlib import Path

import pytest

CLIENTS = ("docker", "sampan")
_WHEEL = "tests/integration/packaging/test_wheel.py::"
STANDS_FOR: dict[str, tuple[str, ...]] = {
    # the text installs Docker's packages of 2017; ours is a wheel in an environment of its own
    "B04": (_WHEEL + "test_the_installed_setup_command_probes_the_host",),
    "B05": (_WHEEL + "test_the_wheel_has_every_file_of_the_package", "B27"),  # apt-key: B27
    "B06": (_WHEEL + "test_the_sdist_has_the_sources_and_no_host_specific_files", "B27"),
    "B07": (_WHEEL + "test_the_installed_setup_command_probes_the_host",),
    "B08": (_WHEEL + "test_the_installed_setup_command_probes_the_host",),
    "B09": (_WHEEL + "test_the_installed_program_is_independent_of_the_source_tree",),
    "B10": (_WHEEL + "test_containers_run", _WHEEL + "test_units_start_the_installed_program"),
    "B13": (_WHEEL + "test_units_start_the_installed_program",),
    # clients on other systems: the wheel has no compiled part
    "B14": (_WHEEL + "test_the_installed_program_is_independent_of_the_source_tree",),
}

row = pytest.mark.row


def read_rows() -> dict[str, str]:
    """Return each row's command by its id."""
    with Path(__file__).with_name("commands.tsv").open() as lines:
        rows = [*csv.DictReader(lines, delimiter="\t", quoting=csv.QUOTE_NONE)]
    assert all(None not in (*row, *row.values()) for row in rows), "a row has other columns"
    assert len({row["id"] for row in rows}) == len(rows), "an id occurs twice"
    return {row["id"]: row["command"] for row in rows}


def stand_ins() -> list[str]:
    """Tests of elsewhere that stand for rows."""
    return sorted({proof for proofs in STANDS_FOR.values() for proof in proofs if "::" in proof})


if __name__ == "__main__":
    sys.stdout.write("\n".join(stand_ins()) + "\n")
