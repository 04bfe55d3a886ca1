"""Build service images by running the `build` command once per service.

Secrets, SSH agents, named contexts and caches therefore work as they do in `build`. Each image gets
Docker Compose's labels. A service that is another service's build context is built first.
"""

from __future__ import annotations

import os
import sys
import tempfile
from contextlib import contextmanager, redirect_stderr
from copy import copy

from sampan.cli.command import Exit
from sampan.compose.apply.progress import StepReporter
from sampan.compose.apply.translate import name_image
from sampan.compose.load.normalise import fill_from_environment
from sampan.compose.model.labels import COMPOSE_VERSION, PROJECT, SERVICE, VERSION
from sampan.lib.text.flags import parse

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from sampan.cli.commands.compose.context import ComposeContext
    from sampan.cli.commands.compose.display import StepDisplay
    from sampan.compose.model.attributes import BuildSection
    from sampan.compose.model.model import ComposeService, Project

SERVICE_CONTEXT = "service:"
LOGS = {"plain": "plain", "tty": "tty", "json": "rawjson", "quiet": "quiet", "none": "quiet"}
USUAL = "Dockerfile"
PLATFORM = "DOCKER_DEFAULT_PLATFORM"
INSECURE = "security.insecure"
REMOTE = ("http://", "https://", "git://", "git@", "ssh://", "github.com/")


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


def _list_kept_labels(
    context: ComposeContext, project: Project, service: ComposeService
) -> list[str]:
    """Return the flag that keeps the version label of an image that Docker Compose has built.

    With Sampan's version, an unchanged build would get a new image id and recreate the containers.
    """
    image = context.api.find_image(name_image(project, service)) or {}
    labels = (image.get("Config") or {}).get("Labels") or {}
    return ["--label", f"{VERSION}={labels[VERSION]}"] if VERSION in labels else []


def build_services(
    context: ComposeContext,
    project: Project,
    services: Sequence[ComposeService],
    display: StepDisplay,
    more: Sequence[str] = (),
    *,
    to_run: bool = True,
) -> None:
    """Build the services' images sequentially, logging to stdout.

    `more` are flags for every build. With `to_run`, only the platform that the containers will use
    is built. Raises Exit at the first failed build; other errors from `build` propagate.
    """
    from sampan.cli.commands.images.build import BUILD

    _ = context.cli.client  # create it now, so that the copies below share its SSH login
    for service in order_builds(project, services):
        build = service.build
        assert build is not None
        reporter = StepReporter(display, name_image(project, service))
        reporter.working("Building")
        with display.suspended(), _write_inline_dockerfile(build.dockerfile_inline) as inline:
            words = list_build_flags(project, service, inline)
            words += _list_kept_labels(context, project, service)
            if platform := choose_platform(project, service, build, to_run=to_run):
                words += ["--platform", platform]
            # Do not push an image that has only the default name derived from the project.
            words += [word for word in more if service.image or word != "--push"]
            flags, rest = parse(BUILD.flags, [*words, build.context])
            cli = copy(context.cli)
            cli.environment = build_environment(context.environment, project, build)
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
    """Return the environment variables for a build's secrets and arguments.

    These are the project's variables, except `DOCKER_*` and `BUILDKIT_*` variables that are not set
    in the shell. DOCKER_DEFAULT_PLATFORM is always kept. A secret from an included file keeps the
    value that it has in that file.
    """
    environment = {
        name: value
        for name, value in project.environment.items()
        if name in shell or name == PLATFORM or not name.startswith(("DOCKER_", "BUILDKIT_"))
    }
    for reference in build.secrets:
        secret = project.secrets[reference.source]
        if secret.environment and secret.content:
            environment[secret.environment] = secret.content
    return environment


@contextmanager
def _write_inline_dockerfile(text: str) -> Iterator[str]:
    """Yield the path of a temporary file with the inline Dockerfile, or "" if there is none."""
    if not text:
        yield ""
        return
    with tempfile.NamedTemporaryFile("w", encoding="utf-8", prefix="Dockerfile.") as file:
        file.write(text)
        file.flush()
        yield file.name


def list_build_flags(project: Project, service: ComposeService, inline: str) -> list[str]:
    """Return the service's `build` flags. `inline` is the path of an inline Dockerfile, or ""."""
    build = service.build
    assert build is not None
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
    for name, value in resolve_arguments(project, build.args).items():
        words += ["--build-arg", f"{name}={value}"]
    return words


def choose_platform(
    project: Project, service: ComposeService, build: BuildSection, *, to_run: bool
) -> str:
    """Return the value of `--platform`, or "" for the native platform.

    It is the service's platform, else the user's default. Unless `to_run`, it lists all of the
    build's platforms. Raises Exit if `build.platforms` excludes the default.
    """
    wanted = service.platform
    known = build.platforms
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
    if build.dockerfile in {"", USUAL}:  # `build` also finds a lowercase `dockerfile`
        return []
    if build.context.startswith(REMOTE) or build.dockerfile.startswith("/"):
        return ["--file", build.dockerfile]
    return ["--file", os.path.normpath(os.path.join(build.context, build.dockerfile))]


def _list_repeated_flags(build: BuildSection) -> list[str]:
    ulimits = [limit.translate(name) for name, limit in build.ulimits.items()]
    values: dict[str, Sequence[str]] = {
        "cache-from": build.cache_from,
        "cache-to": build.cache_to,
        "no-cache-filter": build.no_cache_filter,
        "add-host": [
            f"{name}:{address}"
            for name, addresses in build.extra_hosts.items()
            for address in addresses
        ],
        "ulimit": ["{Name}={Soft}:{Hard}".format_map(limit) for limit in ulimits],
        "ssh": [f"{agent.id}={agent.path}" if agent.path else agent.id for agent in build.ssh],
    }
    return [
        word
        for key, flag_values in values.items()
        for value in flag_values
        for word in (f"--{key}", value)
    ]


def _list_secret_flags(project: Project, build: BuildSection) -> list[str]:
    words = []
    for reference in build.secrets:
        secret = project.secrets[reference.source]
        identity = reference.target or reference.source
        source = f"src={secret.file}" if secret.file else f"env={secret.environment}"
        words += ["--secret", f"id={identity},{source}"]
    return words


def resolve_arguments(project: Project, arguments: Mapping[str, str | None]) -> dict[str, str]:
    """Return build arguments; those without a value take the project's variable, or are dropped."""
    return dict(fill_from_environment(dict(arguments), project.environment, keep=False))
