"""`stats`: the resource usage of containers, once or as a live table."""

from __future__ import annotations

import sys
import time

from sampan.cli.command import Command
from sampan.cli.commands.containers.lifecycle import container_path
from sampan.cli.human import format_size, shorten_id
from sampan.cli.output import Listing
from sampan.cli.terminal import get_size
from sampan.errors import SampanError
from sampan.lib.text.flags import Flag
from sampan.lib.units import format_binary_size

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from sampan.cli.context import Context
    from sampan.lib.text.flags import Flags

    Sample = dict[str, Any]

TYPE_NAME = "*container.statsContext"
DEFAULT_COLUMNS = ("ID", "Name", "CPUPerc", "MemUsage", "MemPerc", "NetIO", "BlockIO", "PIDs")
PLACEHOLDER = "--"
REDRAW_INTERVAL_S = 0.5
FIRST_SAMPLE_TIMEOUT_S = 3.0
CLEAR_SCREEN = "\033[H\033[J"


def compute_cpu_percent(sample: Sample) -> float:
    """Return the CPU usage since the previous sample, in percent: two busy CPUs are 200.

    Returns 0 unless both the container's and the system's counters advanced.
    """
    current = sample["cpu_stats"]
    previous = sample.get("precpu_stats") or {}
    cpu_delta = current["cpu_usage"]["total_usage"] - previous.get("cpu_usage", {}).get(
        "total_usage", 0
    )
    system_delta = current.get("system_cpu_usage", 0) - previous.get("system_cpu_usage", 0)
    if cpu_delta <= 0 or system_delta <= 0:
        return 0.0
    cpus = current.get("online_cpus") or len(current["cpu_usage"].get("percpu_usage") or ())
    return float(cpu_delta / system_delta * cpus * 100)


def compute_memory_bytes(sample: Sample) -> int:
    """Return the memory in use without inactive page cache, for cgroup v1 and v2."""
    memory = sample.get("memory_stats") or {}
    usage = int(memory.get("usage") or 0)
    for key in ("total_inactive_file", "inactive_file"):
        inactive = (memory.get("stats") or {}).get(key)
        if inactive is not None:
            return usage - inactive if inactive < usage else usage
    return usage


def _format_network_io(sample: Sample) -> str:
    """Return "received / sent", summed over all interfaces."""
    networks = (sample.get("networks") or {}).values()
    received = sum(network["rx_bytes"] for network in networks)
    return (
        f"{format_size(received)} / {format_size(sum(network['tx_bytes'] for network in networks))}"
    )


def _format_block_io(sample: Sample) -> str:
    """Return "read / written", summed over all devices."""
    entries = (sample.get("blkio_stats") or {}).get("io_service_bytes_recursive") or ()
    read = sum(entry["value"] for entry in entries if entry["op"].lower() == "read")
    written = sum(entry["value"] for entry in entries if entry["op"].lower() == "write")
    return f"{format_size(read)} / {format_size(written)}"


def _format_memory_percent(sample: Sample) -> str:
    """Return the memory usage as a share of the limit, such as "1.25%"; 0 without a limit."""
    limit = (sample.get("memory_stats") or {}).get("limit") or 0
    return f"{compute_memory_bytes(sample) / limit * 100 if limit else 0:.2f}%"


def _format_memory_usage(sample: Sample) -> str:
    """Return "usage / limit" in binary units."""
    limit = (sample.get("memory_stats") or {}).get("limit") or 0
    return f"{format_binary_size(compute_memory_bytes(sample))} / {format_binary_size(limit)}"


def _format_pids(sample: Sample) -> str:
    """Return the number of processes in a stats sample, as text."""
    return str((sample.get("pids_stats") or {}).get("current") or 0)


class StatsReading:
    """A container's latest sample, written by its reader thread and read by the display loop."""

    def __init__(self, container: str) -> None:
        self.container = container
        self.sample: Sample | None = None
        self.failure: SampanError | None = None
        self.is_done = False

    def follow(self, context: Context, *, stream: bool) -> None:
        """Read the container's stats, keep the newest sample or the failure, and set `is_done`."""
        query = [("stream", "1" if stream else "0")]
        try:
            response = context.client.call(
                "GET", container_path(self.container, "/stats"), query=query
            )
            for sample in context.client.iter_objects(response):
                self.sample = sample
        except SampanError as error:
            self.failure = error
        self.is_done = True


def _make_cell(extract: Any, placeholder: str = PLACEHOLDER) -> Any:
    """Return a cell function that applies `extract` to the latest sample, if there is one."""

    def text(reading: StatsReading) -> str:
        return placeholder if reading.sample is None else str(extract(reading.sample))

    return text


def make_listing(*, no_trunc: bool) -> Listing:
    """Define the table of `stats`; `no_trunc` shows full container IDs."""
    columns: dict[str, Any] = {
        "Container": ("CONTAINER", lambda reading: reading.container),
        "Name": ("NAME", _make_cell(lambda sample: sample["name"].removeprefix("/"))),
        "ID": ("CONTAINER ID", _make_cell(lambda s: s["id"] if no_trunc else shorten_id(s["id"]))),
        "CPUPerc": ("CPU %", _make_cell(lambda sample: f"{compute_cpu_percent(sample):.2f}%")),
        "MemUsage": (
            "MEM USAGE / LIMIT",
            _make_cell(_format_memory_usage, f"{PLACEHOLDER} / {PLACEHOLDER}"),
        ),
        "MemPerc": ("MEM %", _make_cell(_format_memory_percent)),
        "NetIO": ("NET I/O", _make_cell(_format_network_io)),
        "BlockIO": ("BLOCK I/O", _make_cell(_format_block_io)),
        "PIDs": ("PIDS", _make_cell(_format_pids)),
    }
    return Listing(TYPE_NAME, columns, DEFAULT_COLUMNS)


def _start_readers(
    context: Context, names: list[str], *, stream: bool
) -> list[tuple[StatsReading, Any]]:
    """Start a stats thread for each container; return (reading, thread) pairs."""
    from threading import Thread

    readings = [StatsReading(name) for name in names]
    threads = [
        Thread(target=reading.follow, args=(context,), kwargs={"stream": stream}, daemon=True)
        for reading in readings
    ]
    for thread in threads:
        thread.start()
    return list(zip(readings, threads, strict=True))


def _list_container_ids(context: Context, *, include_stopped: bool) -> list[str]:
    """Return the short IDs of the running containers, or of all with `include_stopped`."""
    query = [("all", "1")] if include_stopped else []
    return [shorten_id(item["Id"]) for item in context.client.get("/containers/json", query)]


def _print_once(context: Context, names: list[str], listing: Listing, format_text: str) -> int:
    """Fetch one stats sample of each container and print a table. Raises the first failure."""
    started = _start_readers(context, names, stream=False)
    for _, thread in started:
        thread.join()
    for reading, _ in started:
        if reading.failure is not None:
            raise reading.failure
    context.out(listing.render([reading for reading, _ in started], format_text))
    return 0


def _print_live(context: Context, names: list[str], listing: Listing, flags: Flags) -> int:
    """Redraw the containers' stats until interrupted or all named containers' streams close.

    Without `names`, the containers are listed again at each redraw, and failures are ignored. With
    `names`, the first failure is raised. The first draw waits up to FIRST_SAMPLE_TIMEOUT_S for
    samples.
    """
    format_text = flags.get_text("format") or context.config.get_string("statsFormat")
    readings: dict[str, StatsReading] = {}
    deadline = time.monotonic() + FIRST_SAMPLE_TIMEOUT_S
    scroll = "\n" * get_size(1)[0]  # moves earlier warnings into the scrollback
    while True:
        current = names or _list_container_ids(context, include_stopped=flags.get_bool("all"))
        for name in [name for name in current if name not in readings]:
            readings[name] = _start_readers(context, [name], stream=True)[0][0]
        rows = [readings[name] for name in current]
        for reading in rows:
            if names and reading.failure is not None:
                raise reading.failure
        waiting = any(row.sample is None and not row.is_done for row in rows)
        if not (waiting and time.monotonic() < deadline):
            context.out(scroll + CLEAR_SCREEN + listing.render(rows, format_text))
            scroll = ""
            sys.stdout.flush()
        if names and all(row.is_done for row in rows):
            return 0
        time.sleep(REDRAW_INTERVAL_S)


def run_stats(context: Context, flags: Flags, names: list[str]) -> int:
    """Show containers' resource usage, or chart the recorded usage with --since or --until."""
    if flags.get_text("since") or flags.get_text("until"):
        from sampan.cli.commands.recorder.history import print_charts

        return print_charts(context, flags, names)
    return print_stats(context, flags, names, make_listing(no_trunc=flags.get_bool("no-trunc")))


def print_stats(context: Context, flags: Flags, names: list[str], listing: Listing) -> int:
    """Show the stats live, or once with --no-stream; no `names` means all running containers.

    --all adds the stopped ones. The default format is the client config's `statsFormat`.
    """
    format_text = flags.get_text("format") or context.config.get_string("statsFormat")
    if flags.get_bool("no-stream"):
        containers = names or _list_container_ids(context, include_stopped=flags.get_bool("all"))
        return _print_once(context, containers, listing, format_text)
    return _print_live(context, names, listing, flags)


STATS = Command(
    run_stats,
    "[OPTIONS] [CONTAINER...]",
    flags=(
        Flag("-a, --all", "Show all containers (default shows just running)"),
        Flag("--format string", "Format output: table, json, or a Go template"),
        Flag("--no-stream", "Print one result and exit"),
        Flag("--no-trunc", "Do not truncate output"),
        Flag(
            "--since string",
            "Chart recorded resource usage since a timestamp or a duration ago (24h)",
        ),
        Flag(
            "--until string", "Chart recorded resource usage before a timestamp or a duration ago"
        ),
    ),
    max_args=None,
)
