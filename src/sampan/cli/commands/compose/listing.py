"""`images`, `volumes`, `top` and `wait` of a project, and `ls` of all projects."""

from collections.abc import Iterable
from functools import partial
from typing import Any

from sampan.cli.command import Exit
from sampan.cli.commands.compose.context import ComposeContext
from sampan.cli.commands.compose.main import ComposeSubcommand
from sampan.cli.commands.compose.selection import list_service_containers
from sampan.cli.commands.volumes.listing import make_listing as make_volume_listing
from sampan.cli.human import format_age, format_size, parse_seconds, shorten_id
from sampan.cli.output import align_columns
from sampan.cli.references import shorten_name, split_reference
from sampan.compose.apply.parallel import gather
from sampan.compose.model.labels import CONFIG_FILES, PROJECT, VOLUME
from sampan.compose.plan.observe import ObservedContainer, read_container, read_image
from sampan.lib.jsontext import encode
from sampan.lib.text.flags import Flag, Flags
from sampan.wire.extensions.stack_labels import ATOMIC_TASK

MIN_COLUMN_WIDTH = 20
COLUMN_GAP = 3
NONE = "<none>"


def _make_image_row(context: ComposeContext, container: ObservedContainer) -> dict[str, Any]:
    """Describe a container's image as a row of `compose images`.

    Inspects the image and the container. A missing image has size 0 and no dates.
    """
    details = context.api.find_image(container.image) or {}
    tags = details.get("RepoTags") or []
    reference = context.api.inspect_container(container.id)["Config"]["Image"]
    repository, tag = _split_image_name(reference, tags)
    image = read_image({"Id": container.image, **details})
    return {
        "ID": container.image,
        "ContainerName": container.name,
        "Repository": repository,
        "Tag": tag,
        "Platform": image.platform,
        "Size": int(details.get("Size") or 0),
        "Created": image.created,
        "LastTagTime": image.pulled,
    }


def _split_image_name(reference: str, tags: list[str]) -> tuple[str, str]:
    """Return the repository and tag of `reference`, or of `tags[0]` if `reference` is an ID.

    The repository is shortened, and the tag defaults to `latest`. An untagged ID gives `<none>`
    twice.
    """
    if reference.startswith("sha256:"):
        reference = tags[0] if tags else ""
    if not reference:
        return NONE, NONE
    name, tag = split_reference(reference)
    return shorten_name(name), tag or "latest"


def run_compose_images(context: ComposeContext, flags: Flags, names: list[str]) -> None:
    """Print the image of each container, including one-off ones, as a table or a JSON array.

    --quiet prints each distinct image ID, in full and without `sha256:`.
    """
    containers = list_service_containers(context, names, oneoff=True)
    if flags.get_bool("quiet"):
        for image_id in dict.fromkeys(container.image for container in containers):
            context.println(image_id.removeprefix("sha256:"))
        return
    rows = gather(
        [partial(_make_image_row, context, container) for container in containers], context.parallel
    )
    if flags.get_text("format") == "json":
        context.cli.out(encode([{k: v for k, v in row.items() if k != "Created"} for row in rows]))
        return
    lines = [["CONTAINER", "REPOSITORY", "TAG", "PLATFORM", "IMAGE ID", "SIZE", "CREATED"]]
    for row in sorted(rows, key=lambda row: str(row["ContainerName"])):
        created_s = parse_seconds(row["Created"])
        cells = [row["ContainerName"], row["Repository"], row["Tag"], row["Platform"]]
        cells += [
            shorten_id(row["ID"]),
            format_size(row["Size"]),
            format_age(created_s) if created_s else "N/A",
        ]
        lines.append(cells)
    context.cli.out(align_columns(lines, min_width=MIN_COLUMN_WIDTH, gap=COLUMN_GAP))


def _list_projects(containers: Iterable[ObservedContainer]) -> list[dict[str, str]]:
    """Group containers by Compose project into rows, sorted by name.

    The keys are `Name`, `Status` (the state counts) and `ConfigFiles` (comma-separated, or "N/A").
    """
    by_project: dict[str, list[ObservedContainer]] = {}
    for container in containers:
        if ATOMIC_TASK not in container.labels:  # a task has the project label of its image
            by_project.setdefault(container.labels.get(PROJECT, ""), []).append(container)
    return [
        {
            "Name": name,
            "Status": _format_state_counts(members),
            "ConfigFiles": ",".join(
                dict.fromkeys(member.labels.get(CONFIG_FILES, "") or "N/A" for member in members)
            ),
        }
        for name, members in sorted(by_project.items())
    ]


def _format_state_counts(containers: list[ObservedContainer]) -> str:
    """Return a summary such as "exited(1), running(2)"."""
    states = sorted(container.state for container in containers)
    return ", ".join(f"{state}({states.count(state)})" for state in dict.fromkeys(states))


def run_compose_ls(context: ComposeContext, flags: Flags, _names: list[str]) -> None:
    """List the projects that have running containers, or any containers with --all.

    The `name` filter matches substrings. Raises Exit for any other filter.
    """
    containers = context.api.list_containers([PROJECT], all_states=flags.get_bool("all"))
    rows = _list_projects(map(read_container, containers))
    for key, values in flags.get_filters().items():
        if key != "name":
            raise Exit(1, f"invalid filter '{key}'")
        rows = [row for row in rows if any(value in row["Name"] for value in values)]
    if flags.get_bool("quiet"):
        for row in rows:
            context.println(row["Name"])
        return
    if flags.get_text("format") == "json":
        context.println(encode(rows))
        return
    lines = [["NAME", "STATUS", "CONFIG FILES"]]
    lines += [[row["Name"], row["Status"], row["ConfigFiles"]] for row in rows]
    context.cli.out(align_columns(lines, min_width=MIN_COLUMN_WIDTH, gap=COLUMN_GAP))


def run_compose_volumes(context: ComposeContext, flags: Flags, names: list[str]) -> None:
    """List the project's volumes; with `names`, only those that the services' containers mount.

    Otherwise a loaded project hides undeclared volumes without Compose's volume label. --quiet
    prints only the names.
    """
    project = context.find_project()
    volumes = context.api.list_volumes([f"{PROJECT}={context.get_project_name()}"])
    if names:
        containers = list_service_containers(context, names)
        used = {name for container in containers for name in container.volumes}
        volumes = [item for item in volumes if item["Name"] in used]
    elif project is not None:
        declared = {volume.name for volume in project.volumes.values()}
        volumes = [
            item
            for item in volumes
            if item["Name"] in declared or (item.get("Labels") or {}).get(VOLUME)
        ]
    if flags.get_bool("quiet"):
        for item in volumes:
            context.println(item["Name"])
        return
    context.cli.out(make_volume_listing().render(volumes, flags.get_text("format")))


IMAGES = ComposeSubcommand(
    run_compose_images,
    flags=(
        Flag("--format string", "Format the output: table or json", default="table"),
        Flag("-q, --quiet", "Only display IDs"),
    ),
)
LS = ComposeSubcommand(
    run_compose_ls,
    "[OPTIONS]",
    flags=(
        Flag("-a, --all", "Show all stopped Compose projects"),
        Flag("--filter filter", "Filter output based on conditions provided"),
        Flag("--format string", "Format the output: table or json", default="table"),
        Flag("-q, --quiet", "Only display project names"),
    ),
    max_args=0,
)
VOLUMES = ComposeSubcommand(
    run_compose_volumes,
    flags=(
        Flag("--format string", "Format output: table, json, or a template", default="table"),
        Flag("-q, --quiet", "Only display volume names"),
    ),
)


def run_compose_top(context: ComposeContext, _flags: Flags, names: list[str]) -> None:
    """Print one table of the processes in the services' running containers, one-offs included."""
    containers = list_service_containers(context, names, all_states=False, oneoff=True)
    process_lists = gather(
        [partial(context.api.list_processes, container.id) for container in containers],
        context.parallel,
    )
    titles: list[str] = []
    for process_list in process_lists:
        titles += [title for title in process_list["Titles"] if title not in titles]
    lines = [["SERVICE", "#", *titles]] if process_lists else []
    for container, process_list in zip(containers, process_lists, strict=True):
        for process in process_list["Processes"] or ():
            cells = dict(zip(process_list["Titles"], process, strict=False))
            row = [container.service, str(container.number or "")]
            lines.append([*row, *(cells.get(title, "-") for title in titles)])
    context.cli.out(align_columns(lines, min_width=0, gap=2) if lines else "\n")


def run_compose_wait(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    """Wait for the services' containers, and return the status of the last one to fail, or 0.

    Prints each exit status at once. --down-project runs `down` afterwards. Raises Exit
    if there are no containers.
    """
    containers = list_service_containers(context, names)
    if not containers:
        raise Exit(1, f'no containers for project "{context.get_project_name()}"')
    failures = []

    def wait(container_id: str) -> None:
        if code := context.api.wait_container(container_id):
            failures.append(code)
        context.println(f'container "{container_id}" exited with status code {code}')

    gather([partial(wait, container.id) for container in containers])
    status = failures[-1] if failures else 0
    if flags.get_bool("down-project"):
        from sampan.cli.commands.compose.down import DOWN

        return DOWN.run(context, Flags(DOWN.flags), []) or status
    return status


TOP = ComposeSubcommand(run_compose_top, "[SERVICES...]")
WAIT = ComposeSubcommand(
    run_compose_wait,
    "SERVICE [SERVICE...] [OPTIONS]",
    flags=(Flag("--down-project", "Drops project when the first container stops"),),
    min_args=1,
)
