"""Cases in data/: one a line, with " | " between cells and `\\n` for the end of a line."""

from pathlib import Path


def read_table(name):
    lines = (Path(__file__).parent / "data" / name).read_text().splitlines()
    return [line.replace("\\n", "\n").split(" | ") for line in lines]
