"""Builds of services' images: each is one `build` command line, carried out by that command.

So secrets, agents, named contexts and caches work as they do there. The image gets Docker Compose's
labels. Services that others name as contexts are built first.
"""

from __future__ import annotations

import os
import sys
import tempfile
from contextlib import contextmanager, redirect_stderr
from copy import copy

from sampan.cli.command import Exit
from sampan.cli.flags import parse
from sampan.compose.apply.progress import StepReporter
from sampan.compose.apply.translate import name_image
from sampan.compose.model.labels import COMPOSE_VERSION, PROJECT, SERVICE, VERSION
from sampan.errors import InvalidArgument

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from sampan.cli.commands.compose.context import ComposeContext
    from sampan.cli.commands.compose.display import Display
    from sampan.compose.model.attributes import BuildSection
    from sampan.compose.model.model import ComposeService, Project

SERVICE_CONTEXT = "service:"
LOGS = {"plain": "plain", "tty": "tty", "json": "rawjson", "quiet": "quiet", "none": "quiet"}
USUAL = "Dockerfile"
PLATFORM = "DOCKER_DEFAULT_PLATFORM"
INSECURE = "security.insecure"
REMOTE = ("http://", "https://", "git://", "git@", "ssh://", "github.com/")


class MissingBuild(InvalidArgument):
    def __init__(self, service: str) -> None:
        super().__init__(f'service "{service}" has no build section')


def order_builds(project: Project, services: Sequence[ComposeService]) -> list[ComposeService]:
    """Return the services to build, each after those that it uses as a context."""
    done: list[ComposeService] = []

    def visit(service: ComposeService) -> None:
        if service in done or service.build is None:
            return
        for source in service.build.additional_contexts.values():
            other = project.all_services().get(source.removeprefix(SERVICE_CONTEXT))
            if source.startswith(SERVICE_CONTEXT) and other is not None and other is not service:
                visit(other)
        done.append(service)

    for service in services:
        visit(service)
    return done


def build_services(
    context: ComposeContext,
    project: Project,
    services: Sequence[ComposeService],
    display: Display,
    more: Sequence[str] = (),
    *,
    to_run: bool = True,
) -> None:
    """Build the services' images in turn, logging to standard output. Raises what `build` does.

    `more` are flags for every build. With `to_run`, only the platform for containers here is built.
    """
    from sampan.cli.commands.images.build import BUILD

    for service in order_builds(project, services):
        image = name_image(project, service)
        reporter = StepReporter(display, image)
        reporter.working("Building")
        with display.suspended(), _write_inline_dockerfile(service) as inline:
            words = list_build_flags(project, service, inline)
            if platform := choose_platform(project, service, _get_build(service), to_run=to_run):
                words += ["--platform", platform]
            # an image that only has the project's name for it belongs into no registry
            words += [word for word in more if service.image or word != "--push"]
            flags, rest = parse(BUILD.flags, [*words, _get_build_context(service)])
            cli = copy(context.cli)
            cli.environment = build_environment(context.environment, project, _get_build(service))
            if kind := LOGS.get(context.progress):
                cli.environment["BUILDKIT_PROGRESS"] = kind
            try:
                with redirect_stderr(sys.stdout):
                    BUILD.run(cli, flags, rest)
            except Exit as error:
                reporter.failed(detail=error.message)
                why = error.message.removeprefix("ERROR: failed to solve: ")
                raise Exit(error.status, f"failed to solve: {why}") from error
        reporter.done("Built")


def build_environment(
    shell: Mapping[str, str], project: Project, build: BuildSection
) -> dict[str, str]:
    """Return the variables that a build's secrets and arguments see.

    They are the project's, without `DOCKER_` and `BUILDKIT_` settings that the shell doesn't have.
    A secret of an included file has the value that it has there.
    """
    found = {
        name: value
        for name, value in project.environment.items()
        if name in shell or name == PLATFORM or not name.startswith(("DOCKER_", "BUILDKIT_"))
    }
    for reference in build.secrets:
        secret = project.secrets[reference.source]
        if secret.environment and secret.content:
            found[secret.environment] = secret.content
    return found


def _get_build(service: ComposeService) -> BuildSection:
    if service.build is None:
        raise MissingBuild(service.name)
    return service.build


def _get_build_context(service: ComposeService) -> str:
    return _get_build(service).context


@contextmanager
def _write_inline_dockerfile(service: ComposeService) -> Iterator[str]:
    """Yield the path of a temporary file with the inline Dockerfile, or "" if there is none."""
    text = _get_build(service).dockerfile_inline
    if not text:
        yield ""
        return
    descriptor, path = tempfile.mkstemp(prefix="Dockerfile.")
    try:
        with os.fdopen(descriptor, "w", encoding="utf-8") as file:
            file.write(text)
        yield path
    finally:
        os.unlink(path)


def list_build_flags(project: Project, service: ComposeService, inline: str) -> list[str]:
    """Return the flags of the service's `build` command; `inline` is an inline Dockerfile's
    path.
    """
    build = _get_build(service)
    words = [
        *_list_name_flags(project, service, build),
        *_list_file_flags(build, inline),
        *_list_repeated_flags(build),
    ]
    for key, value in (
        ("target", build.target),
        ("network", build.network),
        ("isolation", build.isolation),
        ("provenance", build.provenance),
        ("sbom", build.sbom),
        ("shm-size", str(int(build.shm_size)) if build.shm_size else ""),
    ):
        if value:
            words += [f"--{key}", value]
    words += ["--no-cache"] if build.no_cache else []
    words += ["--pull"] if build.pull else []
    granted = dict.fromkeys([*build.entitlements, *([INSECURE] if build.privileged else [])])
    words += [word for allowed in granted for word in ("--allow", allowed)]
    words += _list_secret_flags(project, build)
    return words + _list_argument_flags(project, build)


def choose_platform(
    project: Project, service: ComposeService, build: BuildSection, *, to_run: bool
) -> str:
    """Return the value of `--platform`, or "" for this machine's own. Raises Exit.

    It is the service's platform, else the user's default. Unless `to_run`, it lists all of the
    build's platforms.
    """
    wanted, known = service.platform, build.platforms
    if not wanted:
        wanted = project.environment.get(PLATFORM, "")
        if wanted and known and wanted not in known:
            raise Exit(
                1,
                f'service "{service.name}" build.platforms does not support value set by '
                f"{PLATFORM}: {wanted}",
            )
    if wanted and (to_run or not known):
        return wanted
    return ",".join(known) if len(known) == 1 or not to_run else ""


def make_image_labels(
    project: Project, service: ComposeService, build: BuildSection
) -> dict[str, str]:
    return {
        **build.labels,
        PROJECT: project.name,
        SERVICE: service.name,
        VERSION: COMPOSE_VERSION,
    }


def _list_name_flags(project: Project, service: ComposeService, build: BuildSection) -> list[str]:
    """Return the `--tag`, `--label` and `--build-context` flags of a service's build."""
    words = []
    for tag in (name_image(project, service), *build.tags):
        words += ["--tag", tag]
    for key, value in make_image_labels(project, service, build).items():
        words += ["--label", f"{key}={value}"]
    for name, source in build.additional_contexts.items():
        other = project.all_services().get(source.removeprefix(SERVICE_CONTEXT))
        if source.startswith(SERVICE_CONTEXT) and other is not None:
            source = f"docker-image://{name_image(project, other)}"
        words += ["--build-context", f"{name}={source}"]
    return words


def _list_file_flags(build: BuildSection, inline: str) -> list[str]:
    """Return the build's `--file` flag, if needed; `inline` is a path that overrides."""
    if inline:
        return ["--file", inline]
    if build.dockerfile in {"", USUAL}:  # `build` itself knows `dockerfile`, too
        return []
    if build.context.startswith(REMOTE) or build.dockerfile.startswith("/"):
        return ["--file", build.dockerfile]
    return ["--file", os.path.normpath(os.path.join(build.context, build.dockerfile))]


def _list_repeated_flags(build: BuildSection) -> list[str]:
    """Return the build's repeatable flags: cache, `--add-host`, `--ulimit` and `--ssh`."""
    words = []
    for key, values in (
        ("cache-from", build.cache_from),
        ("cache-to", build.cache_to),
        ("no-cache-filter", build.no_cache_filter),
    ):
        for value in values:
            words += [f"--{key}", value]
    for name, addresses in build.extra_hosts.items():
        for address in addresses:
            words += ["--add-host", f"{name}:{address}"]
    for name, limit in build.ulimits.items():
        soft, hard = limit.single or limit.soft, limit.single or limit.hard
        words += ["--ulimit", f"{name}={soft}:{hard}"]
    for agent in build.ssh:
        words += ["--ssh", f"{agent.id}={agent.path}" if agent.path else agent.id]
    return words


def _list_secret_flags(project: Project, build: BuildSection) -> list[str]:
    words = []
    for reference in build.secrets:
        secret = project.secrets[reference.source]
        identity = reference.target or reference.source
        source = f"src={secret.file}" if secret.file else f"env={secret.environment}"
        words += ["--secret", f"id={identity},{source}"]
    return words


def _list_argument_flags(project: Project, build: BuildSection) -> list[str]:
    """Return the `--build-arg` flags, taking missing values from the environment."""
    words = []
    for name, value in build.args.items():
        given = project.environment.get(name) if value is None else value
        if given is not None:
            words += ["--build-arg", f"{name}={given}"]
    return words
