"""Print container output line by line, prefixed with the container name.

    one-1       | text           prefixes are aligned and, on a terminal, coloured in turn
    two-long-1  | text

`LogPrinter` accepts whole lines from any thread. `read_lines` splits a log or attach stream into
lines. It buffers stdout and stderr separately, and yields an unterminated last line at EOF.
"""

import itertools
import sys
from collections.abc import Callable, Iterable, Iterator
from threading import Lock
from typing import TextIO

from sampan.compose.api import EngineApi, Query
from sampan.wire.stdcopy import Demultiplexer

RESET = "\033[0m"
ERASE_LINE = "\033[K"
# cyan, yellow, green, magenta, blue, then the same brighter
COLOURS = tuple(f"\033[{code}m" for code in (36, 33, 32, 35, 34))
STDOUT = 1
STDERR = 2
BRIGHT_COLOURS = tuple(f"\033[{code};1m" for code in (36, 33, 32, 35, 34))


class LogPrinter:
    """Thread-safe printer that prefixes each line with its container's name.

    Without `out`, it uses the current standard streams, which a live display replaces.
    """

    def __init__(
        self,
        out: TextIO | None = None,
        errors: TextIO | None = None,
        *,
        coloured: bool = False,
        prefixed: bool = True,
    ) -> None:
        self._out = out
        self._errors = errors or out
        self._coloured = coloured
        self._prefixed = prefixed
        self._colours: dict[str, str] = {}
        self._colour_cycle = itertools.cycle(COLOURS + BRIGHT_COLOURS)
        self._width = 0
        self._lock = Lock()

    def register(self, names: Iterable[str]) -> None:
        """Give each name a colour, and widen the prefixes to the longest name.

        A hook's name, such as "web-1 ->", gets the colour of its container.
        """
        with self._lock:
            for name in names:
                if name not in self._colours:
                    container_name = name.partition(" ")[0]  # "web-1 ->" is web-1's hook
                    self._colours[name] = self._colours.get(container_name) or next(
                        self._colour_cycle
                    )
                    self._width = max(self._width, len(name))

    def print_line(self, name: str, text: str, *, error: bool = False) -> None:
        """Print a line of a container; `error` says that it is from its standard error."""
        self.register([name])
        out = (self._errors or sys.stderr) if error else (self._out or sys.stdout)
        with self._lock:
            out.write(self._format_prefix(name) + text + "\n")
            out.flush()

    def print_status(self, name: str, text: str) -> None:
        """Print "NAME TEXT" to `out`, without a prefix; in colour mode, erase the line first."""
        with self._lock:
            erase = ERASE_LINE if self._coloured else ""
            out = self._out or sys.stdout
            out.write(f"{erase}{name} {text}\n")
            out.flush()

    def _format_prefix(self, name: str) -> str:
        """Return the padded "NAME  | " prefix, coloured if enabled; "" if prefixes are disabled."""
        if not self._prefixed:
            return ""
        text = f"{name.ljust(self._width)}  | "
        return f"{self._colours[name]}{text}{RESET}" if self._coloured else text


def _read_payloads(chunks: Iterable[bytes], *, framed: bool) -> Iterator[tuple[int, bytes]]:
    """Yield (stream number, bytes) from log chunks; unframed output counts as stdout."""
    if not framed:
        for chunk in chunks:
            yield STDOUT, chunk
        return
    frames = Demultiplexer()
    for chunk in chunks:
        yield from ((int(stream), payload) for stream, payload in frames.feed(chunk))


def read_lines(chunks: Iterable[bytes], *, framed: bool) -> Iterator[str]:
    """Yield each line as soon as it is complete, without its line ending."""
    return (line for _, line in read_streams(chunks, framed=framed))


def read_streams(chunks: Iterable[bytes], *, framed: bool) -> Iterator[tuple[int, str]]:
    """Yield a stream's lines, each with its origin: STDOUT or STDERR."""
    pending: dict[int, bytes] = {}
    for stream, payload in _read_payloads(chunks, framed=framed):
        *lines, rest = (pending.get(stream, b"") + payload).split(b"\n")
        pending[stream] = rest
        for line in lines:
            yield stream, _decode_line(line)
    for stream, rest in pending.items():
        if rest:
            yield stream, _decode_line(rest)


def _decode_line(line: bytes) -> str:
    """Decode UTF-8 with replacement characters, and drop a trailing carriage return."""
    return line.removesuffix(b"\r").decode("utf-8", "replace")


def make_logs_query(
    *, follow: bool = False, since: str = "", tail: str = "", timestamps: bool = False
) -> Query:
    """Return the query for a container's stdout and stderr logs, omitting unset options."""
    query = [("stdout", "1"), ("stderr", "1")]
    query += [
        (name, "1") for name, is_set in (("follow", follow), ("timestamps", timestamps)) if is_set
    ]
    return query + [(name, value) for name, value in (("since", since), ("tail", tail)) if value]


def copy_logs(api: EngineApi, container: str, query: Query, sink: Callable[[str], None]) -> None:
    """Pass each line of a container's log to `sink`, until the log ends."""
    inspected = api.inspect_container(container)
    response = api.stream_logs(container, query)
    for line in read_lines(response.iter_chunks(), framed=not inspected["Config"]["Tty"]):
        sink(line)
