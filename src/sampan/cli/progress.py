"""The progress of pulls, pushes, loads and builds: bars on a terminal, lines elsewhere.

The engine sends JSON objects: `stream` (verbatim text), `status` with an `id` (one line per
layer, redrawn in place on a terminal) and `progressDetail`, `error`, `aux`.
"""

import time

from sampan.cli.command import Exit
from sampan.cli.type_hints import Any, Iterable, TextIO
from sampan.lib.units import format_human_size

BAR_WIDTH = 50
MIN_COLUMNS_FOR_BAR = 110


def format_progress(detail: dict[str, Any], columns: int, now_s: float) -> str:
    """Return "[====> ] 1.2MB/3.4MB", or "1.2MB" while the total is unknown.

    The bar needs more than MIN_COLUMNS_FOR_BAR columns. With `start`, the remaining seconds are
    appended. A detail with `units` gives plain counts, and one without counts gives "".
    """
    current = detail.get("current") or 0
    total = detail.get("total") or 0
    if current <= 0 and total <= 0:
        return ""
    if detail.get("units"):
        return f"{current}/{total} {detail['units']}" if total > 0 else f"{current} units"
    size = format_human_size(current)
    if total <= 0:
        return f"{size:>8}"
    bar = ""
    if columns > MIN_COLUMNS_FOR_BAR:
        filled = min(int(current * BAR_WIDTH / total), BAR_WIDTH)
        head = "=" * filled + ">"
        bar = f"[{head}{' ' * max(BAR_WIDTH - filled, 0)}] "
    counts = "" if detail.get("hidecounts") else f"{size:>8}/{format_human_size(total)}"
    if current > total:
        counts = f"{size:>8}"
    eta = ""
    if columns > 50 and current > 0 and detail.get("start") and current < total:
        elapsed_s = now_s - detail["start"]
        eta = f" {int(elapsed_s / current * (total - current))}s"
    return f"{bar}{counts}{eta}"


class ProgressScreen:
    """Lines by id, redrawn in place: the cursor rests below the last line."""

    def __init__(self, out: TextIO, columns: int, rows: int) -> None:
        self._out = out
        self._columns = columns
        self._max_height = rows - 1
        self._lines: dict[str, list[str]] = {}  # wrapped, by id, while the cursor can reach them

    def print_text(self, text: str) -> None:
        """Print text that remains. Known ids get new lines below it."""
        self._lines.clear()
        self._out.write(text)

    def show(self, message: dict[str, Any]) -> None:
        """Redraw the line of a progress message's id; print a new line if it has no id."""
        from sampan.cli.screen.line_width import wrap_words

        item_id = message.get("id") or ""
        text = self._format_line(message, message.get("progressDetail") or {})
        if not item_id:
            self.print_text(text + "\n")
            return
        previous = self._list_lines()
        self._lines[item_id] = wrap_words(text, self._columns - 1, "  ")
        frame = f"\033[{len(previous)}A" if previous else ""
        for row, line in enumerate(self._list_lines()):
            is_unchanged = previous[row : row + 1] == [line]
            frame += "\n" if is_unchanged else f"\r\033[2K{line}\n"
        self._out.write(frame + "\033[J")
        while len(self._list_lines()) > self._max_height:
            del self._lines[next(iter(self._lines))]

    def _list_lines(self) -> list[str]:
        return [line for lines in self._lines.values() for line in lines]

    def _format_line(self, message: dict[str, Any], detail: dict[str, Any]) -> str:
        """Return `ID: STATUS PROGRESS`, without the parts that the message does not have."""
        item_id = message.get("id") or ""
        prefix = f"{item_id}: " if item_id else ""
        text = f"{prefix}{message.get('status', '')}"
        bar = format_progress(detail, self._columns, time.time())
        return f"{text} {bar}".rstrip() if bar else text


def _format_plain(message: dict[str, Any]) -> str:
    """Return a message's non-terminal output line, or "" for a byte count update."""
    detail = message.get("progressDetail") or {}
    if (detail.get("current") or detail.get("total")) and not detail.get("units"):
        return ""
    item_id = message.get("id") or ""
    return f"{item_id}: {message['status']}\n" if item_id else f"{message['status']}\n"


def show_progress(messages: Iterable[dict[str, Any]], out: TextIO | None) -> None:
    """Print progress messages to `out`, unless it is None. Raises Exit on an error message.

    The exit status is the error's code, or 1. `aux` messages are skipped. Byte counts are shown
    only on a terminal.
    """
    screen = None
    if out is not None and out.isatty():
        from sampan.cli.terminal import get_size

        rows, columns = get_size(out.fileno())
        screen = ProgressScreen(out, columns or 80, rows or 24)
    for message in messages:
        if "error" in message or "errorDetail" in message:
            detail = message.get("errorDetail") or {}
            text = detail.get("message") or message.get("error") or ""
            raise Exit(int(detail.get("code") or 1), str(text))
        if out is None or message.get("aux") is not None:
            continue
        if message.get("stream") and screen is not None:
            screen.print_text(message["stream"])
        elif message.get("stream"):
            out.write(message["stream"])
        elif "status" in message and screen is not None:
            screen.show(message)
        elif "status" in message:
            out.write(_format_plain(message))
        out.flush()
