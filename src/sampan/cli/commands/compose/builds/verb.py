"""`build`: the images of services that have a build section."""

from __future__ import annotations

from sampan.cli.command import Exit
from sampan.cli.commands.compose.builds.runner import build_services
from sampan.cli.commands.compose.main import Verb
from sampan.cli.flags import Flag
from sampan.compose.apply.translate import name_image

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.cli.commands.compose.context import ComposeContext
    from sampan.cli.flags import Flags
    from sampan.compose.model.model import ComposeService, Project

BUILDER = "default"
PROGRESS = Flag("progress", "", "string")
PASSED = ("check", "no-cache", "pull", "push", "quiet")


def run_compose_build(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    if flags.given("progress"):
        context.flags.store(PROGRESS, flags.text("progress"))
    project = context.project(names, needed=flags.on("with-dependencies"), complete=False)
    services = [service for service in project.list_enabled() if service.build is not None]
    if not services:
        context.warn("No services to build")
        return 0
    if flags.text("builder") not in {"", BUILDER}:
        raise Exit(1, f'no builder "{flags.text("builder")}" found')
    arguments = _read_build_args(project, flags)
    if flags.on("print"):
        return _print_bake_file(context, flags, project, services, arguments)
    if context.dry_run:
        for service in services:
            context.say(f"build    image     {name_image(project, service)}: it is asked for")
        return 2
    more = [f"--{name}" for name in PASSED if flags.on(name)]
    for name, value in arguments.items():
        more += ["--build-arg", f"{name}={value}"]
    for name in ("provenance", "sbom"):
        if flags.text(name):
            more += [f"--{name}", flags.text(name)]
    if flags.given("ssh"):
        more += ["--ssh", flags.text("ssh") or "default"]
    if flags.number("memory"):
        more += ["--memory", str(flags.number("memory"))]
    with context.display("Building") as display:
        build_services(context, project, services, display, more, to_run=False)
    return 0


def _read_build_args(project: Project, flags: Flags) -> dict[str, str]:
    """Return the `--build-arg` values; a bare name takes the project's variable."""
    found = {}
    for item in flags.items("build-arg"):
        name, equals, value = item.partition("=")
        given = value if equals else project.environment.get(name)
        if given is not None:
            found[name] = given
    return found


def _print_bake_file(
    context: ComposeContext,
    flags: Flags,
    project: Project,
    services: list[ComposeService],
    arguments: dict[str, str],
) -> int:
    from sampan.cli.commands.compose.builds.bakefile import format_bake_file

    more: dict[str, object] = {"args": arguments}
    more |= {name: True for name in ("pull", "no-cache") if flags.on(name)}
    more |= {"ssh": [flags.text("ssh")]} if flags.text("ssh") else {}
    context.cli.out(format_bake_file(project, services, more))
    return 0


BUILD = Verb(
    run_compose_build,
    "[OPTIONS] [SERVICE...]",
    flags=(
        Flag("build-arg", "", "stringArray", "Set build-time variables for services"),
        Flag("builder", "", "string", 'Set builder to use: there is one, "default"'),
        Flag("check", "", "bool", "Check build configuration"),
        Flag("compress", "", "bool", "No effect", hidden=True, default=True),
        Flag("force-rm", "", "bool", "No effect", hidden=True, default=True),
        Flag("memory", "m", "bytes", "Set memory limit for the build container"),
        Flag("no-cache", "", "bool", "Do not use cache when building the image"),
        Flag("no-rm", "", "bool", "No effect", hidden=True),
        Flag("parallel", "", "bool", "No effect", hidden=True, default=True),
        Flag("print", "", "bool", "Print equivalent bake file"),
        Flag("progress", "", "string", "The same before the verb", hidden=True),
        Flag("provenance", "", "string", "Add a provenance attestation"),
        Flag("pull", "", "bool", "Always attempt to pull a newer version of the image"),
        Flag("push", "", "bool", "Push service images"),
        Flag("quiet", "q", "bool", "Suppress the build output"),
        Flag("sbom", "", "string", "Add a SBOM attestation"),
        Flag("ssh", "", "string", "Set SSH authentications used when building service images"),
        Flag("with-dependencies", "", "bool", "Also build dependencies (transitively)"),
    ),
)
