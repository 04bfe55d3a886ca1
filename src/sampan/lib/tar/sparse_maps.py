"""Maps of sparse files in tar archives: where the stored data goes in the file.

There are four formats: old GNU (type S, in the header and extension blocks), PAX 0.0 and 0.1 (a
record with numbers) and PAX 1.0 (decimal lines at the beginning of the data). A map is a tuple of
(offset, length) in ascending order.
"""

from collections.abc import Callable
from typing import NoReturn

SparseRuns = tuple[tuple[int, int], ...]
SparseMap = tuple[int, int, SparseRuns]  # the map's size within the data, the file's size, its runs

_BLOCK = 512
_PAIR_BYTES = 24
MAX_RUNS = 1 << 16
_MAX_DIGITS = 20


def read_old_gnu(
    header: bytes, read_block: Callable[[], bytes], parse_number: Callable[[bytes], int]
) -> SparseMap:
    """Read an old GNU sparse map: four pairs in the header, 21 in each extension block.

    Stops reading extension blocks once it has MAX_RUNS runs.
    """
    runs = _parse_pairs(header[386:482], parse_number)
    is_extended = header[482]
    while is_extended and len(runs) < MAX_RUNS:
        block = read_block()
        runs += _parse_pairs(block[:504], parse_number)
        is_extended = block[504]
    return 0, parse_number(header[483:495]), tuple(runs)


def _parse_pairs(data: bytes, parse_number: Callable[[bytes], int]) -> list[tuple[int, int]]:
    """Parse the (offset, length) pairs of an old GNU sparse header, up to the first empty one."""
    pairs = []
    for offset in range(0, len(data), _PAIR_BYTES):
        if data[offset] == 0:
            break
        pairs.append(
            (
                parse_number(data[offset : offset + 12]),
                parse_number(data[offset + 12 : offset + _PAIR_BYTES]),
            )
        )
    return pairs


def read_pax(records: dict[str, bytes], read_block: Callable[[], bytes]) -> SparseMap | None:
    """Read a PAX sparse map, or return None without one. Raises ValueError or KeyError."""
    if records.get("GNU.sparse.major") == b"1":
        consumed, runs = _read_map_in_data(read_block)
        return consumed, int(records["GNU.sparse.realsize"]), runs
    if "GNU.sparse.map" not in records:
        return None
    numbers = [int(text) for text in records["GNU.sparse.map"].split(b",")]
    size = records.get("GNU.sparse.size") or records["GNU.sparse.realsize"]
    return 0, int(size), _make_pairs(numbers)


def _make_pairs(numbers: list[int]) -> SparseRuns:
    """Group numbers into (offset, length) runs. Raises ValueError for an odd count."""
    if len(numbers) % 2:
        raise ValueError("odd number of offsets and lengths")
    return tuple(zip(numbers[::2], numbers[1::2], strict=True))


def _read_map_in_data(read_block: Callable[[], bytes]) -> tuple[int, SparseRuns]:
    """Read the sparse map that precedes a file's data; return the bytes used and the runs.

    Consumes whole blocks. Raises ValueError if the map is malformed or has more than MAX_RUNS runs.
    """
    consumed = 0
    rest = b""
    numbers: list[int] = []  # how many pairs there are, then the pairs
    while not numbers or len(numbers) <= 2 * numbers[0]:
        block = read_block()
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


def check_runs(
    runs: SparseRuns, size: int, stored: int, raise_invalid: Callable[[], NoReturn]
) -> None:
    """Call `raise_invalid` unless the runs ascend, fit in the file and total `stored` bytes."""
    end = 0
    for offset, length in runs:
        if length < 0 or offset < end:
            raise_invalid()
        end = offset + length
    if end > size or size < 0 or sum(length for _, length in runs) != stored:
        raise_invalid()
