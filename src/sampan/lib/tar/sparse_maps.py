"""Maps of sparse files in tar archives: where the stored data goes in the file.

There are four formats: old GNU (type S, in the header and extension blocks), PAX 0.0 and 0.1 (a
record with numbers) and PAX 1.0 (decimal lines at the beginning of the data). A map is a tuple of
(offset, length) in ascending order.
"""

from collections.abc import Callable
from typing import NoReturn

Runs = tuple[tuple[int, int], ...]
Map = tuple[int, int, Runs]  # the map's size within the data, the file's size, its runs

_BLOCK = 512
_PAIR = 24
MAX_RUNS = 1 << 16
_MAX_DIGITS = 20


def read_old_gnu(
    header: bytes, next_block: Callable[[], bytes], number: Callable[[bytes], int]
) -> Map:
    """Read an old GNU sparse map: four pairs in the header, 21 in each extension block."""
    runs = _parse_pairs(header[386:482], number)
    more = header[482]
    while more and len(runs) < MAX_RUNS:
        block = next_block()
        runs += _parse_pairs(block[:504], number)
        more = block[504]
    return 0, number(header[483:495]), tuple(runs)


def _parse_pairs(data: bytes, number: Callable[[bytes], int]) -> list[tuple[int, int]]:
    """Parse the (offset, length) pairs of an old GNU sparse header."""
    pairs = []
    for at in range(0, len(data), _PAIR):
        if data[at] == 0:
            break
        pairs.append((number(data[at : at + 12]), number(data[at + 12 : at + _PAIR])))
    return pairs


def read_pax(records: dict[str, bytes], next_block: Callable[[], bytes]) -> Map | None:
    """Read a PAX sparse map, or return None without one. Raises ValueError or KeyError."""
    if records.get("GNU.sparse.major") == b"1":
        consumed, runs = _read_map_in_data(next_block)
        return consumed, int(records["GNU.sparse.realsize"]), runs
    if "GNU.sparse.map" not in records:
        return None
    numbers = [int(text) for text in records["GNU.sparse.map"].split(b",")]
    size = records.get("GNU.sparse.size") or records["GNU.sparse.realsize"]
    return 0, int(size), _make_pairs(numbers)


def _make_pairs(numbers: list[int]) -> Runs:
    """Group a flat list of numbers into a sparse file's (offset, length) runs."""
    if len(numbers) % 2:
        raise ValueError("odd number of offsets and lengths")
    return tuple(zip(numbers[::2], numbers[1::2], strict=True))


def _read_map_in_data(next_block: Callable[[], bytes]) -> tuple[int, Runs]:
    """Read the sparse map that precedes a file's data; return the bytes used and the runs."""
    consumed = 0
    rest = b""
    numbers: list[int] = []  # how many pairs there are, then the pairs
    while not numbers or len(numbers) <= 2 * numbers[0]:
        block = next_block()
        consumed += len(block)
        *lines, rest = (rest + block).split(b"\n")
        for line in lines:
            if numbers and len(numbers) > 2 * numbers[0]:
                break  # padding
            if not line.isdigit() or len(line) > _MAX_DIGITS:
                raise ValueError("not a number")
            numbers.append(int(line))
        if numbers and numbers[0] > MAX_RUNS:
            raise ValueError("too many runs")
        if len(rest) > _BLOCK:
            raise ValueError("the map has no end")
    return consumed, _make_pairs(numbers[1 : 2 * numbers[0] + 1])


def check(runs: Runs, size: int, stored: int, invalid: Callable[[], NoReturn]) -> None:
    """Call `raise_invalid` unless the runs ascend, fit in the file and total `stored` bytes."""
    end = 0
    for offset, length in runs:
        if length < 0 or offset < end:
            invalid()
        end = offset + length
    if end > size or size < 0 or sum(length for _, length in runs) != stored:
        invalid()
