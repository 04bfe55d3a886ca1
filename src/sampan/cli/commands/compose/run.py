"""`run`: start a service's dependencies, then run a one-off container of the service."""

import os
import sys

from sampan.cli.attachment import Detached, attach_and_wait
from sampan.cli.command import Exit, check_terminal
from sampan.cli.commands.compose.context import ComposeContext
from sampan.cli.commands.compose.convergence import read_up_options
from sampan.cli.commands.compose.display import StepDisplay
from sampan.cli.commands.compose.main import ComposeSubcommand
from sampan.cli.commands.compose.releases.deploy import converge
from sampan.compose.apply.apply import PlanExecutor
from sampan.compose.apply.conditions import ConditionWaiter
from sampan.compose.apply.hooks import run_hooks
from sampan.compose.apply.injection import inject_files
from sampan.compose.apply.oneoff import (
    SLUG_BYTES,
    OneOffOptions,
    apply_run_options,
    make_oneoff_body,
    name_oneoff_container,
)
from sampan.compose.apply.references import hash_resolved_service, resolve_references
from sampan.compose.apply.translate import CreateInputs, choose_platform, get_service_image_name
from sampan.compose.load.selection import NoSuchService
from sampan.compose.model.model import Project
from sampan.compose.plan.observe import observe_images
from sampan.compose.plan.ordering import order_services
from sampan.errors import SampanError
from sampan.lib.records import replace
from sampan.lib.text.flags import Flag, Flags

OVERRIDE_FLAGS = (  # flags that override container settings, which a scheduled job does not allow
    *("cap-add", "cap-drop", "entrypoint", "env", "env-from-file", "label", "name", "publish"),
    *("user", "volume", "workdir"),
)


def _read_environment(context: ComposeContext, flags: Flags) -> dict[str, str | None]:
    """Collect the variables of `--env-from-file` and `--env`.

    `--env` takes precedence. A bare NAME takes its value from the environment or `.env`, and is
    dropped if it is unset.
    """
    environment: dict[str, str | None] = {}
    files = flags.get_list("env-from-file")
    if files:
        from sampan.compose.load.environment import read_env_files

        environment.update(read_env_files(files, context.environment))
    variables = context.variables
    for item in flags.get_list("env"):
        name, equals, value = item.partition("=")
        if equals:
            environment[name] = value
        elif name in variables:
            environment[name] = variables[name]
    return environment


def _should_allocate_tty(flags: Flags) -> bool:
    """Return whether to allocate a TTY. The default is true if stdin and stdout are terminals.

    Raises Exit for conflicting flags, or if an interactive TTY is requested without a terminal.
    """
    if flags.is_set("tty") and flags.is_set("no-tty"):
        raise Exit(1, "--tty and --no-TTY can't be used together")
    if not (flags.is_set("tty") or flags.is_set("no-tty")):
        return sys.stdout.isatty() and sys.stdin.isatty()
    use_tty = flags.get_bool("tty") and not flags.get_bool("no-tty")
    check_terminal(use_tty and flags.get_bool("interactive"))
    return use_tty


def _read_oneoff_options(context: ComposeContext, flags: Flags, args: list[str]) -> OneOffOptions:
    """Convert the flags and command of `compose run` to a one-off container's settings.

    A detached container gets no TTY. Raises Exit for invalid TTY flags.
    """
    detached = flags.get_bool("detach")
    return OneOffOptions(
        command=args,
        entrypoint=flags.get_text("entrypoint") if flags.is_set("entrypoint") else None,
        environment=_read_environment(context, flags),
        labels=flags.get_map("label"),
        volumes=flags.get_list("volume"),
        ports=flags.get_list("publish"),
        service_ports=flags.get_bool("service-ports"),
        user=flags.get_text("user"),
        workdir=flags.get_text("workdir"),
        cap_add=flags.get_list("cap-add"),
        cap_drop=flags.get_list("cap-drop"),
        tty=not detached and _should_allocate_tty(flags),
        stdin=flags.get_bool("interactive"),
        remove=flags.get_bool("rm"),
        name=flags.get_text("name"),
        use_aliases=flags.get_bool("use-aliases"),
    )


class OneOffRun:
    """The steps of one `compose run` invocation."""

    def __init__(
        self, context: ComposeContext, flags: Flags, name: str, options: OneOffOptions
    ) -> None:
        self._context = context
        self._flags = flags
        self._options = options
        self._project = context.get_project([name], with_dependencies=not flags.get_bool("no-deps"))
        service = self._project.services.get(name) or self._project.jobs.get(name)
        if service is None:
            raise NoSuchService(name)
        dependencies = {
            key: dependency
            for key, dependency in service.depends_on.items()
            if key not in self._project.jobs
        }
        service = replace(service, depends_on=dependencies)
        base = str(self._project.working_dir)
        self._service = apply_run_options(service, options, base)

    def prepare(self) -> PlanExecutor:
        """Bring up images, networks, volumes and dependencies, and wait for their conditions.

        The service's own containers are not changed, and --no-deps skips the waiting.
        """
        name = self._service.name
        up_options = read_up_options(self._context, self._flags, [])
        up_options = replace(up_options, plan=replace(up_options.plan, untouched=frozenset({name})))
        services = {**self._project.services, name: self._service}
        project = replace(self._project, services=services, jobs={})
        progress = (
            StepDisplay()
            if self._flags.get_bool("quiet")
            else self._context.open_display("Creating")
        )
        with progress as display:
            executor = converge(self._context, project, display, up_options, self._flags)
            if not self._flags.get_bool("no-deps"):
                waiter = ConditionWaiter(self._context.api, display)
                waiter.wait_for_dependencies(
                    name, self._service.depends_on, executor.containers.group_by_service()
                )
        return executor

    def create(self) -> str:
        """Bring up the service's dependencies, create the container, and return its id.

        Also prints the engine's warnings, and copies injected secrets and configs into the
        container.
        """
        executor = self.prepare()
        slug = os.urandom(SLUG_BYTES).hex()
        name = self._options.name or name_oneoff_container(self._project, self._service, slug)
        reference = get_service_image_name(self._project, self._service)
        image = observe_images(self._context.api, [reference]).get(reference)
        service = resolve_references(self._service, executor.containers.map_ids())
        inputs = CreateInputs(
            slug=slug,
            name=name,
            config_hash=hash_resolved_service(service),
            image=image.id if image else "",
            links=executor.containers.map_names(),
            aliases=self._options.use_aliases,
        )
        body = make_oneoff_body(executor.project, service, self._options, inputs)
        platform = choose_platform(self._project, service)
        response = self._context.api.create_container(name, platform, body)
        for warning in response.get("Warnings") or ():
            self._context.warn(warning)
        container = str(response["Id"])
        inject_files(self._context.api, executor.project, service, container)
        return container

    def start(self, container: str) -> None:
        """Start the container and run its `post_start` hooks.

        A hook failure is only a warning, because the container may exit before the hooks run.
        """
        self._context.api.start_container(container)
        try:
            run_hooks(self._context.api, self._service.name, container, self._service.post_start)
        except SampanError as error:
            self._context.warn(error.message)

    def run_attached(self, container: str) -> int:
        """Start the container with stdio attached, and return its exit status, or 0 on detach."""
        client = self._context.cli.client
        try:
            return attach_and_wait(
                client,
                container,
                ("stderr", "stdin", "stdout") if self._options.stdin else ("stderr", "stdout"),
                lambda _exit_wait: self.start(container),
                tty=self._options.tty,
                signals=not self._options.tty,
                auto_remove=self._options.remove,
            )
        except Detached:
            return 0


def run_compose_run(context: ComposeContext, flags: Flags, args: list[str]) -> int:
    """Run a one-off container or a job, and return its exit status. A dry run returns 2.

    --detach prints the container's id and returns 0. Raises Exit if --service-ports is combined
    with --publish.
    """
    name, *command = args
    if flags.get_bool("service-ports") and flags.get_list("publish"):
        raise Exit(1, "--service-ports and --publish are incompatible")
    if context.dry_run:
        context.println(f"create   container {name}: a one-off container was requested")
        return 2
    options = _read_oneoff_options(context, flags, command)
    project = context.get_project([name], with_dependencies=not flags.get_bool("no-deps"))
    if name in project.jobs:
        return _run_jobs(context, flags, project, name, options)
    one_off = OneOffRun(context, flags, name, options)
    container = one_off.create()
    if flags.get_bool("detach"):
        one_off.start(container)
        context.println(container)
        return 0
    return one_off.run_attached(container)


def _run_jobs(
    context: ComposeContext, flags: Flags, project: Project, name: str, options: OneOffOptions
) -> int:
    """Run a job after the jobs that it depends on, and stop at the first nonzero exit status.

    Returns that status, or 0. The container of a successful unscheduled job is removed with its
    anonymous volumes. Raises Exit for --detach, overrides of a scheduled job, or `manual: false`.
    """
    if flags.get_bool("detach"):
        raise Exit(1, "a job can't be run with --detach")
    if project.jobs[name].schedule and (options.command or any(map(flags.is_set, OVERRIDE_FLAGS))):
        raise Exit(1, f'job "{name}" has a schedule: it runs as defined, without other options')
    for key, job in project.jobs.items():
        if job.triggers and job.triggers.manual is False:
            raise Exit(1, f'job "{key}" has `manual: false`: only its schedule runs it')
    for key in order_services(project.jobs):
        one_off = OneOffRun(
            context, flags, key, options if key == name else OneOffOptions(stdin=False)
        )
        if project.jobs[key].schedule:
            from sampan.cli.commands.compose.jobs import ProjectJobs

            one_off.prepare()
            status = ProjectJobs(context, project.name).run(key)
        else:
            container = one_off.create()
            status = one_off.run_attached(container)
            if not status and not (key == name and options.remove):
                context.api.remove_container(container, volumes=True)
        if status:
            return status
    return 0


RUN = ComposeSubcommand(
    run_compose_run,
    "[OPTIONS] SERVICE [COMMAND] [ARGS...]",
    flags=(
        Flag("--build", "Build image before starting container"),
        Flag("--cap-add list", "Add Linux capabilities"),
        Flag("--cap-drop list", "Drop Linux capabilities"),
        Flag("-d, --detach", "Run container in background and print container ID"),
        Flag("--entrypoint string", "Override the entrypoint of the image"),
        Flag("-e, --env stringArray", "Set environment variables"),
        Flag("--env-from-file stringArray", "Set environment variables from file"),
        Flag("-i, --interactive", "Keep STDIN open even if not attached", default=True),
        Flag("-l, --label stringArray", "Add or override a label"),
        Flag("--labels stringArray", "Same as --label", hidden=True, alias_of="label"),
        Flag("--name string", "Assign a name to the container"),
        Flag("--no-deps", "Don't start linked services"),
        Flag("--no-recreate", "Don't recreate dependencies that exist"),
        Flag("-T, --no-TTY", "Disable pseudo-TTY allocation", alias_of="no-tty"),
        Flag("--no-tty", "Same as -T"),
        Flag("-p, --publish stringArray", "Publish a container's port(s) to the host"),
        Flag("--pull string", "Pull image before running", default="policy"),
        Flag("-q, --quiet", "Don't print anything to STDOUT"),
        Flag("--quiet-build", "Suppress progress output from the build process"),
        Flag("--quiet-pull", "Pull without printing progress information"),
        Flag("--remove-orphans", "Remove containers for services not in the file"),
        Flag("--rm", "Automatically remove the container when it exits"),
        Flag("-P, --service-ports", "Run command with all service's ports enabled"),
        Flag("-t, --tty", "Allocate a pseudo-TTY", hidden=True, default=True),
        Flag("--use-aliases", "Use the service's network useAliases"),
        Flag("-u, --user string", "Run as specified username or uid"),
        Flag("-v, --volume stringArray", "Bind mount a volume"),
        Flag("--volumes stringArray", "Same as --volume", hidden=True, alias_of="volume"),
        Flag("-w, --workdir string", "Working directory inside the container"),
    ),
    min_args=1,
    interspersed=False,
)
