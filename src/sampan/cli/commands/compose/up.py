"""`up`, `create` and `scale`: converge, then stay in the foreground, wait, or return."""

from sampan.cli.command import Exit
from sampan.cli.commands.compose.context import ComposeContext
from sampan.cli.commands.compose.convergence import (
    SHARED_FLAGS,
    load_scaled_project,
    parse_scale_args,
    print_dry_run,
    read_up_options,
)
from sampan.cli.commands.compose.main import ComposeSubcommand
from sampan.cli.commands.compose.releases.deploy import Deployment, plan_jobs
from sampan.compose.model.model import Project
from sampan.compose.plan.convergence import UpOptions
from sampan.compose.plan.ordering import scale_services
from sampan.errors import Unsupported
from sampan.lib.records import replace
from sampan.lib.text.flags import Flag, Flags

ABORT_FLAGS = ("abort-on-container-exit", "abort-on-container-failure", "exit-code-from")


def _check_flags(flags: Flags) -> None:
    """Raise Unsupported for --menu, and Exit for conflicting flags of `compose up`."""
    if flags.get_bool("menu"):
        raise Unsupported(
            "up --menu is not supported: use --watch to watch files and Ctrl-C to stop"
        )
    detached = flags.get_bool("detach") or flags.get_bool("wait")
    if flags.get_bool("abort-on-container-exit") and flags.get_bool("abort-on-container-failure"):
        raise Exit(1, "cannot combine --abort-on-container-exit and --abort-on-container-failure")
    if detached and any(
        flags.is_set(name) for name in (*ABORT_FLAGS, "attach", "attach-dependencies")
    ):
        raise Exit(
            1,
            "--wait and --detach cannot be combined with --abort-on-container-exit, "
            "--abort-on-container-failure, --exit-code-from, --attach or --attach-dependencies",
        )
    if flags.get_list("attach") and flags.get_bool("attach-dependencies"):
        raise Exit(1, "cannot combine --attach and --attach-dependencies")
    if flags.get_bool("no-start") and (detached or flags.get_bool("watch")):
        raise Exit(1, "--no-start can't be combined with --detach, --wait or --watch")
    for name in ("rolling", "atomic"):
        if flags.get_bool(name) and (flags.get_bool("no-start") or flags.get_bool("no-recreate")):
            raise Exit(1, f"--{name} can't be combined with --no-start or --no-recreate")
    if flags.get_bool("detach") and flags.get_bool("watch"):
        raise Exit(1, "--detach and --watch cannot be combined")


def run_compose_up(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    """Bring the project up, attached unless --detach, --wait or --no-start is set.

    Returns the exit status. A dry run prints the plan and returns 2 if anything would change.
    Raises Exit for conflicting flags, a flag that names a service outside the selection, or an
    empty selection.
    """
    _check_flags(flags)
    options = read_up_options(context, flags, names)
    if flags.get_bool("always-recreate-deps") and flags.get_bool("no-recreate"):
        raise Exit(1, "--always-recreate-deps and --no-recreate are incompatible")
    with_dependencies = not flags.get_bool("no-deps")
    project = load_scaled_project(context, flags, names, with_dependencies=with_dependencies)
    exit_code_service = flags.get_text("exit-code-from")
    if exit_code_service and exit_code_service not in project.services:
        raise Exit(1, f"no such service: {exit_code_service}")
    if unknown := sorted(set(flags.get_list("attach")) - set(project.services)):
        raise Exit(1, f"cannot attach to services not included in up: {', '.join(unknown)}")
    if not project.list_enabled() and not context.flags.get_bool("all-resources"):
        raise Exit(1, "no service selected")
    if context.dry_run:
        plan_jobs(context, project, options)  # rejects the same jobs as a real `up`
        return print_dry_run(context, project, options)
    if flags.get_bool("detach") or flags.get_bool("wait") or flags.get_bool("no-start"):
        return _converge_detached(context, flags, project, options)
    from sampan.cli.commands.compose.foreground import AttachedUp

    return AttachedUp(context, flags, project, replace(options, is_attached=True), names).run()


def _converge_detached(
    context: ComposeContext, flags: Flags, project: Project, options: UpOptions
) -> int:
    """Bring the project to its desired state without attaching, honouring `--wait`.

    Prints the executor's warnings afterwards, and returns 0.
    """
    deployment = Deployment(context, project, options, flags)
    with context.open_display() as display:
        executor, _ = deployment.run(display)
    for warning in executor.warnings:
        context.warn(warning)
    return 0


def run_compose_create(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    """Create or recreate the services' containers and resources without starting them.

    A dry run prints the plan and returns 2 if anything would change.
    """
    options = read_up_options(context, flags, names)
    options = replace(options, plan=replace(options.plan, start=False))
    project = load_scaled_project(context, flags, names)
    if context.dry_run:
        return print_dry_run(context, project, options)
    return _converge_detached(context, flags, project, options)


UP = ComposeSubcommand(
    run_compose_up,
    flags=(
        *SHARED_FLAGS,
        Flag(
            "--abort-on-container-exit",
            "Stops all containers if any container was stopped. Incompatible with -d",
        ),
        Flag(
            "--abort-on-container-failure",
            "Stops all containers if any container exited with failure. Incompatible with -d",
        ),
        Flag(
            "--always-recreate-deps",
            "Recreate dependent containers. Incompatible with --no-recreate.",
        ),
        Flag("--atomic", "Like --rolling, and roll back the whole project if any service fails"),
        Flag("--attach stringArray", "Restrict attaching to the specified services"),
        Flag("--attach-dependencies", "Automatically attach to log output of dependent services"),
        Flag("-d, --detach", "Detached mode: Run containers in the background"),
        Flag("--exit-code-from string", "Return the exit code of the selected service container"),
        Flag("--menu", "Enable interactive shortcuts (not supported)", hidden=True),
        Flag("--no-attach stringArray", "Do not attach (stream logs) to the specified services"),
        Flag("--no-color", "Produce monochrome output"),
        Flag("--no-deps", "Don't start linked services"),
        Flag("--no-log-prefix", "Don't print prefix in logs"),
        Flag("--no-start", "Don't start the services after creating them"),
        Flag("--quiet-build", "Suppress the build output"),
        Flag(
            "-V, --renew-anon-volumes",
            "Recreate anonymous volumes instead of retrieving data from the previous containers",
        ),
        Flag(
            "--rolling",
            "Replace running containers with a rolling update; "
            "keep the old version if the new one fails",
        ),
        Flag("-t, --timeout int", "Use this timeout in seconds for container shutdown"),
        Flag("--timestamps", "Show timestamps"),
        Flag("--wait", "Wait for services to be running|healthy. Implies detached mode."),
        Flag("--wait-timeout int", "Maximum duration in seconds to wait for the project"),
        Flag("-w, --watch", "Watch source code and rebuild/refresh containers"),
    ),
)

CREATE = ComposeSubcommand(run_compose_create, flags=SHARED_FLAGS)


def run_compose_scale(context: ComposeContext, flags: Flags, args: list[str]) -> int:
    """Apply `SERVICE=REPLICAS` counts, and bring up those services and their dependencies.

    A dry run prints the plan and returns 2 if anything would change. Raises Exit for an invalid
    argument, and NoSuchService for an unknown service.
    """
    try:
        counts = parse_scale_args(args)
    except Exit as error:
        invalid_arg = next(arg for arg in args if not arg.partition("=")[2].isdecimal())
        raise Exit(1, f"invalid scale specifier: {invalid_arg}") from error
    names = list(counts)
    project = context.get_project(names, with_dependencies=not flags.get_bool("no-deps"))
    project = scale_services(project, counts)
    options = read_up_options(context, flags, names)
    if context.dry_run:
        return print_dry_run(context, project, options)
    with context.open_display("Scaling") as display:
        Deployment(context, project, options, flags).run(display)
    return 0


SCALE = ComposeSubcommand(
    run_compose_scale,
    "[SERVICE=REPLICAS...]",
    flags=(Flag("--no-deps", "Don't start linked services"),),
    min_args=1,
)
