"""The json-file log as Docker writes it: one object per line.

    {"log":"text\\n","stream":"stdout","attrs":{"tag":"x"},"time":"2026-01-02T03:04:05.678Z"}

The writing side is the monitor's (runtime/monitor/logfile.py); this is what readers need. An
invalid line (a torn write in a power failure) is skipped. Rotated files are next to the log:
`<log>.1` is the newest, `.gz` ones are compressed.
"""

from functools import lru_cache
from pathlib import Path

import msgspec

from sampan.lib.go import gotime
from sampan.lib.go.gotime import parse_ns
from sampan.lib.units import NANOS

MAX_RECORD_BYTES = 16384  # longer lines are split into records of this size, or up to 3 bytes less


class JsonLogRecord(msgspec.Struct, frozen=True):
    """One record as stored; derived values are computed on demand."""

    log: str = ""
    stream: str = "stdout"
    time: str = ""
    attrs: dict[str, str] | None = None

    @classmethod
    def make(
        cls, stream: str, time_ns: int, line: bytes, attrs: dict[str, str] | None
    ) -> "JsonLogRecord":
        """Build a record from raw bytes; invalid UTF-8 is preserved as surrogates."""
        text = line.decode(errors="surrogateescape")
        return cls(text, stream, gotime.format_ns(time_ns), attrs)

    @property
    def line(self) -> bytes:
        """The text as bytes. It ends with a newline unless it was split or is the last."""
        return self.log.encode(errors="surrogateescape")

    @property
    def time_ns(self) -> int:
        """The time in nanoseconds since 1970; 0 if it can't be parsed."""
        text = self.time
        try:
            if text[-1:] == "Z" and text[19:20] == ".":
                return _parse_second_ns(text[:19]) + int(text[20:-1].ljust(9, "0"))
            return parse_ns(text)
        except ValueError:
            return 0

    @property
    def fixed_time(self) -> str:
        """The time in RFC 3339 with all nine digits of the fraction."""
        text = self.time
        if text[-1:] == "Z" and text[19:20] == "." and len(text) <= 30:
            return text[:-1].ljust(29, "0") + "Z"
        return gotime.format_ns(self.time_ns, fixed=True)

    @property
    def is_partial(self) -> bool:
        """True if the line continues in the stream's next record."""
        return (
            len(self.log) > MAX_RECORD_BYTES // 4 - 4  # characters of up to four bytes
            and self.log[-1] != "\n"
            and len(self.line) > MAX_RECORD_BYTES - 4
        )


@lru_cache(maxsize=16)
def _parse_second_ns(text: str) -> int:
    """Parse a timestamp into Unix nanoseconds, rounded down to the whole second."""
    return parse_ns(text) // NANOS * NANOS


class JsonLogParser:
    """A parser of the log's lines that skips damaged ones."""

    def __init__(self) -> None:
        self._record_decoder = msgspec.json.Decoder(JsonLogRecord)
        self._list_decoder = msgspec.json.Decoder(list[JsonLogRecord])

    def parse(self, line: bytes) -> JsonLogRecord | None:
        """Parse one line; return None if it is damaged."""
        try:
            return self._record_decoder.decode(line)
        except msgspec.DecodeError:
            return None

    def parse_all(self, lines: list[bytes]) -> list[JsonLogRecord]:
        """Parse the lines in order, skipping damaged ones."""
        try:
            return self._list_decoder.decode(b"[%b]" % b",".join(lines))
        except msgspec.DecodeError:
            return [record for record in map(self.parse, lines) if record is not None]


def find_highest_rotation(path: Path) -> int:
    """Return the highest number among the log's rotated files; 0 if there are none."""
    prefix = f"{path.name}."
    try:
        names = [entry.name for entry in path.parent.iterdir() if entry.name.startswith(prefix)]
    except FileNotFoundError:
        return 0
    numbers = (name.removeprefix(prefix).removesuffix(".gz") for name in names)
    return max(map(int, filter(str.isdecimal, numbers)), default=0)
