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
from sampan.compose.apply.translate import get_service_image_name
from sampan.compose.load.normalise import fill_from_environment
from sampan.compose.model.labels import COMPOSE_VERSION, PROJECT, SERVICE, VERSION
from sampan.lib.text.flags import parse
from sampan.wire.extensions.labels import EGRESS_ARGUMENT

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from sampan.cli.commands.compose.context import ComposeContext
    from sampan.cli.commands.compose.display import StepDisplay
    from sampan.compose.model.attributes import BuildSection
    from sampan.compose.model.model import ComposeService, Project

SERVICE_CONTEXT_PREFIX = "service:"
BUILD_PROGRESS_MODES = {
    "plain": "plain",
    "tty": "tty",
    "json": "rawjson",
    "quiet": "quiet",
    "none": "quiet",
}
DEFAULT_DOCKERFILE = "Dockerfile"
PLATFORM_VARIABLE = "DOCKER_DEFAULT_PLATFORM"
INSECURE_ENTITLEMENT = "security.insecure"
REMOTE_PREFIXES = ("http://", "https://", "git://", "git@", "ssh://", "github.com/")


def order_builds(project: Project, services: Sequence[ComposeService]) -> list[ComposeService]:
    """Return the services to build, each after those that it uses as a context.

    Those are added if they are not in `services`. Services without a build section are dropped.
    """
    ordered: list[ComposeService] = []

    def visit(service: ComposeService) -> None:
        if service in ordered or service.build is None:
            return
        for source in service.build.additional_contexts.values():
            other = project.get_all_services().get(source.removeprefix(SERVICE_CONTEXT_PREFIX))
            if (
                source.startswith(SERVICE_CONTEXT_PREFIX)
                and other is not None
                and other is not service
            ):
                visit(other)
        ordered.append(service)

    for service in services:
        visit(service)
    return ordered


def _list_version_label_flags(
    context: ComposeContext, project: Project, service: ComposeService
) -> list[str]:
    """Return the flag that keeps the version label of an image that Docker Compose has built.

    With Sampan's version, an unchanged build would get a new image id and recreate the containers.
    """
    image = context.api.find_image(get_service_image_name(project, service)) or {}
    labels = (image.get("Config") or {}).get("Labels") or {}
    return ["--label", f"{VERSION}={labels[VERSION]}"] if VERSION in labels else []


def build_services(
    context: ComposeContext,
    project: Project,
    services: Sequence[ComposeService],
    display: StepDisplay,
    extra_args: Sequence[str] = (),
    *,
    for_running: bool = True,
) -> None:
    """Build the services' images sequentially, logging to stdout.

    `extra_args` are flags for every build, but `--push` is dropped for a service without `image`.
    With `for_running`, only the platform that the containers will use is built. Raises Exit at the
    first failed build; other errors from `build` propagate.
    """
    from sampan.cli.commands.images.build import BUILD

    _ = context.cli.client  # create it now, so that the copies below share its SSH login
    for service in order_builds(project, services):
        build = service.build
        assert build is not None
        reporter = StepReporter(display, get_service_image_name(project, service))
        reporter.working("Building")
        with display.suspended(), _write_inline_dockerfile(build.dockerfile_inline) as inline:
            args = list_build_flags(project, service, inline)
            args += _list_version_label_flags(context, project, service)
            if platform := choose_platform(project, service, build, for_running=for_running):
                args += ["--platform", platform]
            # Do not push an image that has only the default name derived from the project.
            args += [arg for arg in extra_args if service.image or arg != "--push"]
            flags, positionals = parse(BUILD.flags, [*args, build.context])
            cli = copy(context.cli)
            cli.environment = make_build_environment(context.environment, project, build)
            if mode := BUILD_PROGRESS_MODES.get(context.progress):
                cli.environment["BUILDKIT_PROGRESS"] = mode
            try:
                with redirect_stderr(sys.stdout):
                    BUILD.run(cli, flags, positionals)
            except KeyboardInterrupt:
                reporter.failed("Canceled")
                raise
            except Exit as error:
                reporter.failed(detail=error.message)
                reason = error.message.removeprefix("ERROR: failed to solve: ")
                raise Exit(error.status, f"failed to solve: {reason}") from error
        reporter.done("Built")


def make_build_environment(
    shell_env: Mapping[str, str], project: Project, build: BuildSection
) -> dict[str, str]:
    """Return the environment variables for a build's secrets and arguments.

    These are the project's variables, except `DOCKER_*` and `BUILDKIT_*` variables that are not set
    in the shell. DOCKER_DEFAULT_PLATFORM is always kept. A secret from an included file keeps the
    value that it has in that file.
    """
    environment = {
        name: value
        for name, value in project.environment.items()
        if name in shell_env
        or name == PLATFORM_VARIABLE
        or not name.startswith(("DOCKER_", "BUILDKIT_"))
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
    """Return the service's `build` flags. `inline` is the path of an inline Dockerfile, or "".

    The context and `--platform` are not included. `privileged` allows `security.insecure`.
    """
    build = service.build
    assert build is not None
    args = [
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
            args += [f"--{key}", value]
    args += ["--no-cache"] if build.no_cache else []
    args += ["--pull"] if build.pull else []
    granted = dict.fromkeys(
        [*build.entitlements, *([INSECURE_ENTITLEMENT] if build.privileged else [])]
    )
    args += [arg for allowed in granted for arg in ("--allow", allowed)]
    args += _list_secret_flags(project, build)
    for name, value in resolve_build_args(project, build.args).items():
        args += ["--build-arg", f"{name}={value}"]
    return args


def choose_platform(
    project: Project, service: ComposeService, build: BuildSection, *, for_running: bool
) -> str:
    """Return the value of `--platform`, or "" for the native platform.

    It is the service's platform, else the user's default. Unless `for_running`, it lists all of the
    build's platforms. Raises Exit if `build.platforms` excludes the default.
    """
    platform = service.platform
    build_platforms = build.platforms
    if not platform:
        platform = project.environment.get(PLATFORM_VARIABLE, "")
        if platform and build_platforms and platform not in build_platforms:
            raise Exit(
                1,
                f'service "{service.name}" build.platforms does not support value set by '
                f"{PLATFORM_VARIABLE}: {platform}",
            )
    if platform and (for_running or not build_platforms):
        return platform
    return ",".join(build_platforms) if len(build_platforms) == 1 or not for_running else ""


def make_image_labels(
    project: Project, service: ComposeService, build: BuildSection
) -> dict[str, str]:
    """Return the build's labels, plus Compose's project, service and version labels."""
    return {
        **build.labels,
        PROJECT: project.name,
        SERVICE: service.name,
        VERSION: COMPOSE_VERSION,
    }


def _list_name_flags(project: Project, service: ComposeService, build: BuildSection) -> list[str]:
    """Return the `--tag`, `--label` and `--build-context` flags of a service's build.

    A `service:` context becomes a `docker-image://` reference to that service's image.
    """
    args = []
    for tag in (get_service_image_name(project, service), *build.tags):
        args += ["--tag", tag]
    for key, value in make_image_labels(project, service, build).items():
        args += ["--label", f"{key}={value}"]
    for name, source in build.additional_contexts.items():
        other = project.get_all_services().get(source.removeprefix(SERVICE_CONTEXT_PREFIX))
        if source.startswith(SERVICE_CONTEXT_PREFIX) and other is not None:
            source = f"docker-image://{get_service_image_name(project, other)}"
        args += ["--build-context", f"{name}={source}"]
    return args


def _list_file_flags(build: BuildSection, inline: str) -> list[str]:
    """Return the build's `--file` flag, if needed; `inline` is a path that overrides."""
    if inline:
        return ["--file", inline]
    if build.dockerfile in {"", DEFAULT_DOCKERFILE}:  # `build` also finds a lowercase `dockerfile`
        return []
    if build.context.startswith(REMOTE_PREFIXES) or build.dockerfile.startswith("/"):
        return ["--file", build.dockerfile]
    return ["--file", os.path.normpath(os.path.join(build.context, build.dockerfile))]


def _list_repeated_flags(build: BuildSection) -> list[str]:
    """Return the flags for the build's caches, no-cache stages, hosts, ulimits and SSH agents."""
    ulimits = [limit.to_api(name) for name, limit in build.ulimits.items()]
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
        arg
        for key, flag_values in values.items()
        for value in flag_values
        for arg in (f"--{key}", value)
    ]


def _list_secret_flags(project: Project, build: BuildSection) -> list[str]:
    """Return a `--secret` flag for each build secret, from its file or else its variable."""
    args = []
    for reference in build.secrets:
        secret = project.secrets[reference.source]
        secret_id = reference.target or reference.source
        source = f"src={secret.file}" if secret.file else f"env={secret.environment}"
        args += ["--secret", f"id={secret_id},{source}"]
    return args


def resolve_build_args(project: Project, arguments: Mapping[str, str | None]) -> dict[str, str]:
    """Return build arguments; those without a value take the project's variable, or are dropped."""
    resolved = dict(fill_from_environment(dict(arguments), project.environment, keep_unset=False))
    if EGRESS_ARGUMENT in arguments:  # the engine refuses an empty list
        resolved.setdefault(EGRESS_ARGUMENT, "")
    return resolved
