"""`build`: the images of services that have a build section."""

from sampan.cli.command import Exit
from sampan.cli.commands.compose.builds.runner import build_services, resolve_build_args
from sampan.cli.commands.compose.context import ComposeContext
from sampan.cli.commands.compose.main import ComposeSubcommand
from sampan.compose.apply.translate import get_service_image_name
from sampan.lib.text.flags import Flag, Flags

DEFAULT_BUILDER = "default"
PROGRESS_FLAG = Flag("--progress string")
FORWARDED_FLAGS = ("check", "no-cache", "pull", "push", "quiet")


def run_compose_build(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    """Build the selected services, or print a bake file with --print.

    Only warns if no service has a build section. A dry run only lists the builds, and returns 2 if
    there are any. Raises Exit for a builder other than "default", or at the first failed build.
    """
    if flags.is_set("progress"):
        context.flags.store(PROGRESS_FLAG, flags.get_text("progress"))
    project = context.get_project(
        names, with_dependencies=flags.get_bool("with-dependencies"), read_env_files=False
    )
    services = [service for service in project.list_enabled() if service.build is not None]
    if not services:
        context.warn("No services to build")
        return 0
    if flags.get_text("builder") not in {"", DEFAULT_BUILDER}:
        raise Exit(1, f'no builder "{flags.get_text("builder")}" found')
    pairs = (item.partition("=") for item in flags.get_list("build-arg"))
    arguments = resolve_build_args(
        project, {key: text if equals else None for key, equals, text in pairs}
    )
    if flags.get_bool("print"):
        from sampan.cli.commands.compose.builds.bakefile import format_bake_file

        overrides: dict[str, object] = {"args": arguments}
        overrides |= {name: True for name in ("pull", "no-cache") if flags.get_bool(name)}
        overrides |= {"ssh": [flags.get_text("ssh")]} if flags.get_text("ssh") else {}
        context.cli.out(format_bake_file(project, services, overrides))
        return 0
    if context.dry_run:
        for service in services:
            context.println(
                f"build    image     {get_service_image_name(project, service)}: "
                "a build was requested"
            )
        return 2
    extra_args = [f"--{name}" for name in FORWARDED_FLAGS if flags.get_bool(name)]
    for name, value in arguments.items():
        extra_args += ["--build-arg", f"{name}={value}"]
    for name in ("provenance", "sbom"):
        if flags.get_text(name):
            extra_args += [f"--{name}", flags.get_text(name)]
    if flags.is_set("ssh"):
        extra_args += ["--ssh", flags.get_text("ssh") or "default"]
    if flags.get_int("memory"):
        extra_args += ["--memory", str(flags.get_int("memory"))]
    with context.open_display("Building") as display:
        build_services(context, project, services, display, extra_args, for_running=False)
    return 0


BUILD = ComposeSubcommand(
    run_compose_build,
    flags=(
        Flag("--build-arg stringArray", "Set build-time variables for services"),
        Flag("--builder string", 'Set builder to use: the only one is "default"'),
        Flag("--check", "Check build configuration"),
        Flag("--compress", "No effect", hidden=True, default=True),
        Flag("--force-rm", "No effect", hidden=True, default=True),
        Flag("-m, --memory bytes", "Set memory limit for the build container"),
        Flag("--no-cache", "Do not use cache when building the image"),
        Flag("--no-rm", "No effect", hidden=True),
        Flag("--parallel", "No effect", hidden=True, default=True),
        Flag("--print", "Print equivalent bake file"),
        Flag("--progress string", "Same as compose --progress", hidden=True),
        Flag("--provenance string", "Add a provenance attestation"),
        Flag("--pull", "Always attempt to pull a newer version of the image"),
        Flag("--push", "Push service images"),
        Flag("-q, --quiet", "Suppress the build output"),
        Flag("--sbom string", "Add a SBOM attestation"),
        Flag("--ssh string", "Set SSH authentications used when building service images"),
        Flag("--with-dependencies", "Also build dependencies (transitively)"),
    ),
)
