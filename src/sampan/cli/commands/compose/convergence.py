"""Flags and steps shared by `up`, `create`, `scale`, `run` and `watch`."""

from __future__ import annotations

from sampan.cli.command import Exit
from sampan.cli.commands.compose.main import CHANGES_STATUS
from sampan.compose.apply.apply import ApplyOptions
from sampan.compose.load.consistency import check_container_names
from sampan.compose.plan.convergence import Convergence, UpOptions
from sampan.compose.plan.images import ImagePlanOptions
from sampan.compose.plan.ordering import scale_services
from sampan.compose.plan.plan import PlanOptions, Recreate
from sampan.lib.text.flags import Flag, Flags

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

    from sampan.cli.commands.compose.context import ComposeContext
    from sampan.cli.commands.compose.display import StepDisplay
    from sampan.compose.model.model import Project
    from sampan.compose.plan.actions import ProjectPlan
    from sampan.lib.text.flags import Flags

PULL_POLICIES = frozenset({"always", "missing", "never", "build", "policy", ""})
# Names in the project's history.
HISTORY_COMMAND_NAMES = {"compose up": "up", "compose scale": "scale"}
REMOVE_ORPHANS_VARIABLE = "COMPOSE_REMOVE_ORPHANS"
IGNORE_ORPHANS_VARIABLE = "COMPOSE_IGNORE_ORPHANS"

SHARED_FLAGS = (
    Flag("--build", "Build images before starting containers"),
    Flag("--force-recreate", "Recreate containers even if nothing has changed"),
    Flag("--no-build", "Don't build an image, even if it's policy"),
    Flag("--no-recreate", "If containers already exist, don't recreate them"),
    Flag(
        "--pull string",
        'Pull image before running ("always"|"missing"|"never"|"build")',
        default="policy",
    ),
    Flag("--quiet-pull", "Pull without printing progress information"),
    Flag("--remove-orphans", "Remove containers for services not in the Compose file"),
    Flag("--scale stringArray", "Scale SERVICE to NUM instances"),
    Flag("-y, --yes", 'Assume "yes" as answer to all prompts'),
    Flag("--y", "Same as --yes", hidden=True, alias_of="yes"),
)


def parse_scale_args(items: Sequence[str]) -> dict[str, int]:
    """Parse SERVICE=NUM items to replica counts by service. Raises Exit for an invalid item."""
    counts = {}
    for item in items:
        name, equals, number = item.partition("=")
        if not equals:
            raise Exit(1, f'invalid --scale option "{item}". Should be SERVICE=NUM')
        if not number.isdecimal():
            raise Exit(1, f'strconv.Atoi: parsing "{number}": invalid syntax')
        counts[name] = int(number)
    return counts


def should_remove_orphans(context: ComposeContext, flags: Flags) -> bool:
    """Return `--remove-orphans` if it is given, else COMPOSE_REMOVE_ORPHANS."""
    is_explicit = flags.is_set("remove-orphans")
    return (
        flags.get_bool("remove-orphans")
        if is_explicit
        else context.is_env_true(REMOVE_ORPHANS_VARIABLE)
    )


def read_up_options(context: ComposeContext, flags: Flags, names: Sequence[str]) -> UpOptions:
    """Convert the flags to UpOptions. Raises Exit for conflicting or invalid flags.

    `--renew-anon-volumes` forces recreation, `--atomic` implies `--rolling`, and `--yes` allows
    volumes to be recreated.
    """
    if flags.get_bool("force-recreate") and flags.get_bool("no-recreate"):
        raise Exit(1, "--force-recreate and --no-recreate are incompatible")
    renew_volumes = flags.get_bool("renew-anon-volumes")
    if renew_volumes and flags.get_bool("no-recreate"):
        raise Exit(1, "--no-recreate and --renew-anon-volumes are incompatible")
    if flags.get_bool("build") and flags.get_bool("no-build"):
        raise Exit(1, "--build and --no-build are incompatible")
    pull = flags.get_text("pull")
    if pull not in PULL_POLICIES:
        raise Exit(1, f'invalid --pull option "{pull}"')
    policy = Recreate.DIVERGED
    if flags.get_bool("force-recreate") or renew_volumes:
        policy = Recreate.FORCE
    elif flags.get_bool("no-recreate"):
        policy = Recreate.NEVER
    dependency_policy = Recreate.NEVER if policy is Recreate.NEVER else Recreate.DIVERGED
    if flags.get_bool("always-recreate-deps"):
        dependency_policy = Recreate.FORCE
    return UpOptions(
        images=ImagePlanOptions(
            pull="" if pull == "policy" else pull,
            build=flags.get_bool("build"),
            no_build=flags.get_bool("no-build"),
        ),
        plan=PlanOptions(
            selected=frozenset(names),
            recreate=policy,
            recreate_dependencies=dependency_policy,
            remove_orphans=should_remove_orphans(context, flags),
            recreate_volumes=flags.get_bool("yes"),
            start=not flags.get_bool("no-start"),
            rolling=flags.get_bool("rolling") or flags.get_bool("atomic"),
            atomic=flags.get_bool("atomic"),
        ),
        apply=ApplyOptions(
            stop_timeout_s=flags.get_int("timeout") if flags.is_set("timeout") else None,
            wait_timeout_s=flags.get_int("wait-timeout"),
            renew_volumes=renew_volumes,
            parallel=context.parallel,
            command=HISTORY_COMMAND_NAMES.get(context.cli.command_name, ""),
        ),
    )


def load_scaled_project(
    context: ComposeContext, flags: Flags, names: Sequence[str], *, with_dependencies: bool = True
) -> Project:
    """Load the project with the replica counts of `--scale` applied."""
    return scale_services(
        context.get_project(names, with_dependencies=with_dependencies),
        parse_scale_args(flags.get_list("scale")),
    )


def make_convergence(
    context: ComposeContext,
    project: Project,
    display: StepDisplay,
    options: UpOptions,
    flags: Flags,
) -> Convergence:
    """Create the object that brings a project's containers to their desired state.

    Checks the project's container names first. The quiet flags silence pulls and builds.
    """
    from sampan.cli.commands.compose.image_provider import CliImages

    check_container_names(project)
    quiet, quiet_build = (
        flags.get_bool("quiet") or flags.get_bool(f"quiet-{step}") for step in ("pull", "build")
    )
    images = CliImages(context, project, display, quiet=quiet, quiet_build=quiet_build)
    return Convergence(context.api, project, display, images, options)


def print_dry_run(context: ComposeContext, project: Project, options: UpOptions) -> int:
    """Print the plan without changing anything; return 0 if there is nothing to do, else 2.

    Also prints the downtime preview, the scheduled jobs to create, and the warnings.
    """
    with context.open_display() as display:
        dry_run = make_convergence(context, project, display, options, Flags(())).plan_dry_run()
    for action in (*dry_run.images, *dry_run.plan.actions):
        context.println(str(action))
    for line in dry_run.plan.preview:
        context.println(line)
    missing = [job.name for job in project.jobs.values() if job.schedule]
    if missing:
        from sampan.cli.commands.compose.jobs import ProjectJobs

        existing = ProjectJobs(context, project.name).list_keys(required=True)
        missing = [key for key in missing if key not in existing]
    for key in missing:
        context.println(f"create   job       {project.name}.{key}: it doesn't exist")
    print_warnings(context, dry_run.plan)
    return CHANGES_STATUS if dry_run.images or dry_run.plan.changes or missing else 0


def print_warnings(context: ComposeContext, plan: ProjectPlan) -> None:
    """Print the plan's warnings, and warn about orphans unless COMPOSE_IGNORE_ORPHANS is set."""
    for warning in plan.warnings:
        context.warn(warning)
    if plan.orphans and not context.is_env_true(IGNORE_ORPHANS_VARIABLE):
        names = " ".join(container.name for container in plan.orphans)
        context.warn(
            f"Found orphan containers ([{names}]) for this project. If you removed or renamed "
            "this service in your compose file, you can run this command with the "
            "--remove-orphans flag to clean it up."
        )
