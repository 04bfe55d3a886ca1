"""Builds of services' images: each is one `build` command line, carried out by that command.

So everything that the builder can do (secrets, agents, named contexts, caches) is there with the
same words. The image gets Docker Compose's labels; services named as contexts are built first.
"""

from __future__ import annotations

import os
import sys
import tempfile
from contextlib import contextmanager, redirect_stderr
from copy import copy

from sampan.cli.command import Exit
from sampan.cli.flags import parse
from sampan.compose.apply.progress import Reporter
from sampan.compose.apply.translate import image_name
from sampan.compose.model.labels import COMPOSE_VERSION, PROJECT, SERVICE, VERSION
from sampan.errors import InvalidArgument

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from sampan.cli.commands.compose.context import ComposeContext
    from sampan.cli.commands.compose.display import Display
    from sampan.compose.model.attributes import Build
    from sampan.compose.model.model import Project, Service

SERVICE_CONTEXT = "service:"
LOGS = {"plain": "plain", "tty": "tty", "json": "rawjson", "quiet": "quiet", "none": "quiet"}
USUAL = "Dockerfile"
PLATFORM = "DOCKER_DEFAULT_PLATFORM"
INSECURE = "security.insecure"
REMOTE = ("http://", "https://", "git://", "git@", "ssh://", "github.com/")


class MissingBuild(InvalidArgument):
    def __init__(self, service: str) -> None:
        super().__init__(f'service "{service}" has no build section')


def in_build_order(project: Project, services: Sequence[Service]) -> list[Service]:
    """Services whose images others build on come first."""
    done: list[Service] = []

    def visit(service: Service) -> None:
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
    services: Sequence[Service],
    display: Display,
    more: Sequence[str] = (),
    *,
    to_run: bool = True,
) -> None:
    """Builds one after another; `more` are words for every build. Raises what `build` raises.

    The log is on standard output. `to_run`: the images are for containers here, one platform does.
    """
    from sampan.cli.commands.images.build import BUILD

    for service in in_build_order(project, services):
        image = image_name(project, service)
        reporter = Reporter(display, image)
        reporter.working("Building")
        with display.suspended(), _dockerfile(service) as inline:
            words = build_words(project, service, inline)
            if platform := choose_platform(project, service, _build(service), to_run=to_run):
                words += ["--platform", platform]
            flags, rest = parse(BUILD.flags, [*words, *more, _context(service)])
            cli = copy(context.cli)
            cli.environment = build_environment(context.environment, project, _build(service))
            if kind := LOGS.get(context.progress):
                cli.environment["BUILDKIT_PROGRESS"] = kind
            try:
                with redirect_stderr(sys.stdout):
                    BUILD.run(cli, flags, rest)
            except Exit as error:
                reporter.failed(detail=error.message)
                raise Exit(error.status, f"failed to solve: {error.message}") from error
        reporter.done("Built")


def build_environment(shell: Mapping[str, str], project: Project, build: Build) -> dict[str, str]:
    """What secrets and arguments of a build see: the project's variables, but the shell's client.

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


def _build(service: Service) -> Build:
    if service.build is None:
        raise MissingBuild(service.name)
    return service.build


def _context(service: Service) -> str:
    return _build(service).context


@contextmanager
def _dockerfile(service: Service) -> Iterator[str]:
    """The path of a file with the inline Dockerfile; "" when there is none."""
    text = _build(service).dockerfile_inline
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


def build_words(project: Project, service: Service, inline: str) -> list[str]:
    """The flags of the service's `build` command."""
    build = _build(service)
    words = [*_names(project, service, build), *_file(build, inline), *_lists(build)]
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
    words += _secrets(project, build)
    return words + _arguments(project, build)


def choose_platform(project: Project, service: Service, build: Build, *, to_run: bool) -> str:
    """The service's, else the user's; empty for this machine's own. An image that isn't to run at
    once is built for all of its platforms, with commas between them. Raises Exit."""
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


def build_labels(project: Project, service: Service, build: Build) -> dict[str, str]:
    return {
        **build.labels,
        PROJECT: project.name,
        SERVICE: service.name,
        VERSION: COMPOSE_VERSION,
    }


def _names(project: Project, service: Service, build: Build) -> list[str]:
    words = []
    for tag in (image_name(project, service), *build.tags):
        words += ["--tag", tag]
    for key, value in build_labels(project, service, build).items():
        words += ["--label", f"{key}={value}"]
    for name, source in build.additional_contexts.items():
        other = project.all_services().get(source.removeprefix(SERVICE_CONTEXT))
        if source.startswith(SERVICE_CONTEXT) and other is not None:
            source = f"docker-image://{image_name(project, other)}"
        words += ["--build-context", f"{name}={source}"]
    return words


def _file(build: Build, inline: str) -> list[str]:
    if inline:
        return ["--file", inline]
    if build.dockerfile in {"", USUAL}:  # `build` itself knows `dockerfile`, too
        return []
    if build.context.startswith(REMOTE) or build.dockerfile.startswith("/"):
        return ["--file", build.dockerfile]
    return ["--file", os.path.normpath(os.path.join(build.context, build.dockerfile))]


def _lists(build: Build) -> list[str]:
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


def _secrets(project: Project, build: Build) -> list[str]:
    words = []
    for reference in build.secrets:
        secret = project.secrets[reference.source]
        identity = reference.target or reference.source
        source = f"src={secret.file}" if secret.file else f"env={secret.environment}"
        words += ["--secret", f"id={identity},{source}"]
    return words


def _arguments(project: Project, build: Build) -> list[str]:
    words = []
    for name, value in build.args.items():
        given = project.environment.get(name) if value is None else value
        if given is not None:
            words += ["--build-arg", f"{name}={given}"]
    return words
