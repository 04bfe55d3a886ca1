"""`stats`: the resource usage of a project's containers, or of whole projects."""

from __future__ import annotations

from sampan.cli.command import Exit
from sampan.cli.commands.compose.main import ComposeSubcommand
from sampan.cli.commands.compose.selection import list_service_containers
from sampan.cli.commands.containers import stats
from sampan.cli.output import Listing
from sampan.compose.model.labels import PROJECT
from sampan.compose.plan.observe import read_container
from sampan.lib.text.flags import Flag

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping
    from typing import Any

    from sampan.cli.commands.compose.context import ComposeContext
    from sampan.lib.text.flags import Flags


class ProjectStatsListing(Listing):
    """The `stats` table with one row per project. `projects` maps container IDs to projects."""

    def __init__(self, projects: Mapping[str, str]) -> None:
        super().__init__(
            stats.TYPE_NAME, stats.make_listing(no_trunc=False).columns, stats.DEFAULT_COLUMNS[1:]
        )
        self._projects = projects

    def render(self, items: Iterable[Any], format_text: str = "", *, strict: bool = False) -> str:
        """Render one row of summed samples per project, by name; skip empty readings."""
        samples: dict[str, list[stats.Sample]] = {}
        for reading in filter(lambda row: row.sample, items):
            samples.setdefault(self._projects[reading.container], []).append(reading.sample)
        rows = [stats.StatsReading(name) for name in sorted(samples)]
        for row in rows:
            row.sample = sum_samples(samples[row.container]) | {"name": row.container, "id": ""}
        return super().render(rows, format_text, strict=strict)


def sum_samples(samples: list[stats.Sample]) -> stats.Sample:
    """Return one sample with the summed usage and the highest memory limit.

    Its CPU fields are chosen so that they compute to the sum of the percentages.
    """
    limits = [(sample.get("memory_stats") or {}).get("limit") or 0 for sample in samples]
    usage = sum(map(stats.compute_memory_bytes, samples))
    cpu = {"total_usage": sum(map(stats.compute_cpu_percent, samples))}
    networks = [
        interface for sample in samples for interface in (sample.get("networks") or {}).values()
    ]
    key = "io_service_bytes_recursive"
    disks = [
        entry for sample in samples for entry in (sample.get("blkio_stats") or {}).get(key) or ()
    ]
    pids = sum((sample.get("pids_stats") or {}).get("current") or 0 for sample in samples)
    return {
        "cpu_stats": {"cpu_usage": cpu, "system_cpu_usage": 100, "online_cpus": 1},
        "memory_stats": {"usage": usage, "limit": max(limits)},
        "networks": dict(enumerate(networks)),
        "blkio_stats": {key: disks},
        "pids_stats": {"current": pids},
    }


def run_compose_stats(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    """Show resource usage of the services' containers, or of all projects' containers.

    --aggregate sums them per project. Without containers, prints an empty table, or raises Exit if
    a service is named. Also raises Exit for a service with --all-projects.
    """
    if not flags.get_bool("all-projects"):
        containers = list_service_containers(context, names, all_states=flags.get_bool("all"))
    elif names:
        raise Exit(1, "--all-projects can't be combined with a service")
    else:
        summaries = context.api.list_containers([PROJECT], all_states=flags.get_bool("all"))
        containers = sorted(map(read_container, summaries), key=lambda container: container.name)
    projects = {container.id: container.labels[PROJECT] for container in containers}
    listing = stats.make_listing(no_trunc=flags.get_bool("no-trunc"))
    listing = ProjectStatsListing(projects) if flags.get_bool("aggregate") else listing
    if containers:
        return stats.print_stats(context.cli, flags, list(projects), listing)
    if names:
        raise Exit(1, f'no containers for service "{names[0]}"')
    context.cli.out(listing.render([], flags.get_text("format")))
    return 0


STATS = ComposeSubcommand(
    run_compose_stats,
    "[OPTIONS] [SERVICE]",
    flags=(
        *stats.STATS.flags,
        Flag("--aggregate", "Show one row for each project"),
        Flag("--all-projects", "Show the containers of all projects"),
    ),
)
