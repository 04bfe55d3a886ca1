"""`down`: removes containers and networks, and on demand volumes and images."""

from sampan.cli.command import Exit
from sampan.cli.commands.compose.context import ComposeContext
from sampan.cli.commands.compose.convergence import should_remove_orphans
from sampan.cli.commands.compose.main import CHANGES_STATUS, ComposeSubcommand
from sampan.cli.commands.compose.selection import check_services
from sampan.compose.apply.lifecycle import ProjectContainerOperations
from sampan.compose.model.model import Project
from sampan.compose.plan.down import (
    ALL,
    LOCAL,
    DownExecutor,
    DownOptions,
    find_removal_candidates,
    is_selected,
    plan_down,
)
from sampan.lib.text.flags import Flag, Flags


def run_compose_down(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    """Remove the project's scheduled jobs, containers and networks.

    Volumes and images are removed only on request. A dry run prints the plan and returns 2 if
    anything would change. Warns if a project that is known only by name has nothing to remove.
    Raises Exit for an invalid --rmi value.
    """
    images = flags.get_text("rmi")
    if images not in {"", ALL, LOCAL}:
        raise Exit(1, f'invalid value for --rmi: "{images}"')
    check_services(context, names)
    project = context.find_project()
    name = context.get_project_name()
    options = DownOptions(
        services=frozenset(names),
        volumes=flags.get_bool("volumes"),
        images=images,
        remove_orphans=should_remove_orphans(context, flags),
        timeout_s=flags.get_int("timeout") if flags.is_set("timeout") else None,
        parallel=context.parallel,
    )
    if not context.dry_run:
        _remove_jobs(context, project, options)
    selection = context.find_project(names, with_dependencies=False) if names else project
    plan = plan_down(
        selection, find_removal_candidates(context.api, name, selection, options), options
    )
    if context.dry_run:
        for action in plan.actions:
            context.println(str(action))
        return CHANGES_STATUS if plan.changes else 0
    if not plan.actions and not names and project is None:
        context.warn(f'Warning: No resource found to remove for project "{name}".')
    with context.open_display() as display:
        operations = ProjectContainerOperations(context.api, display, project, options.timeout_s)
        DownExecutor(operations, options).run(plan)
    return 0


def _remove_jobs(context: ComposeContext, project: Project | None, options: DownOptions) -> None:
    """Remove the scheduled jobs that `down` covers, first, so that they start nothing new.

    With `remove_orphans`, jobs that the project no longer defines are removed too.
    """
    may_have_jobs = project is None or any(
        service.schedule for service in project.get_all_services().values()
    )
    if not (may_have_jobs or options.remove_orphans):
        return
    from sampan.cli.commands.compose.jobs import ProjectJobs

    jobs = ProjectJobs(context, context.get_project_name())
    for key in jobs.list_keys(required=False):
        is_orphan = project is not None and key not in project.get_all_services()
        if is_selected(project, key, options) or (is_orphan and options.remove_orphans):
            with context.open_display() as display:
                jobs.remove(key, display)


DOWN = ComposeSubcommand(
    run_compose_down,
    "[OPTIONS] [SERVICES]",
    flags=(
        Flag("--remove-orphans", "Remove containers for services not in the file"),
        Flag(
            "--rmi string",
            'Remove images used by services. "local" remove only images that don\'t have a '
            'custom tag ("local"|"all")',
        ),
        Flag("-t, --timeout int", "Specify a shutdown timeout in seconds"),
        Flag("--volume", "The same as --volumes", hidden=True, alias_of="volumes"),
        Flag(
            "-v, --volumes",
            'Remove named volumes declared in the "volumes" section of the Compose file and '
            "anonymous volumes attached to containers",
        ),
    ),
)
