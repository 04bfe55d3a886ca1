"""`pull` and `push`: services' images from and to their registries."""

from __future__ import annotations

from functools import partial

from sampan.cli.command import Exit
from sampan.cli.commands.compose.image_provider import CliImages, read_progress
from sampan.cli.commands.compose.main import ComposeSubcommand
from sampan.cli.commands.images.transfer import request_push
from sampan.cli.references import split_reference
from sampan.compose.apply.parallel import gather
from sampan.compose.apply.progress import StepReporter
from sampan.compose.model.model import ComposeService
from sampan.errors import SampanError
from sampan.lib.text.flags import Flag

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.cli.commands.compose.context import ComposeContext
    from sampan.cli.commands.compose.display import StepDisplay
    from sampan.lib.text.flags import Flags

MUST_BUILD_WARNING = "WARNING: Some service image(s) must be built from source by running:"
PULL_POLICIES = frozenset({"", "missing", "always"})


def run_compose_pull(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    """Pull the images of the services and their `pre_start` hooks concurrently.

    Each image is pulled once, and skipped services are reported. A failed pull raises an error
    unless --ignore-pull-failures is set; for a buildable service, a build is suggested first. A dry
    run returns 2 if any image would be pulled.
    """
    policy = flags.get_text("policy")
    if policy not in PULL_POLICIES:
        raise Exit(1, f'invalid --policy "{policy}": must be "missing" or "always"')
    project = context.get_project(
        names, with_dependencies=flags.get_bool("include-deps"), read_env_files=False
    )
    with context.open_display("Pulling") as display:
        images = CliImages(context, project, display, quiet=flags.get_bool("quiet"))
        to_pull: dict[str, ComposeService] = {}
        service_images = {service.image for service in project.list_enabled()}
        for service in project.list_enabled():
            reporter = StepReporter(display, service.name, is_compact=True)
            if reason := _explain_skip(context, flags, service):
                reporter.done(f"Skipped {reason}".strip())
            elif service.image in to_pull:
                other_service = to_pull[service.image].name
                reporter.done(f"Skipped - Image is already being pulled by {other_service}")
            else:
                to_pull[service.image] = service
            for index, hook in enumerate(service.pre_start):
                if hook.image and hook.image not in service_images:
                    name = f"{service.name} pre_start[{index}]"
                    to_pull.setdefault(hook.image, ComposeService(name=name, image=hook.image))
        if context.dry_run:
            return 2 if to_pull else 0
        failures: dict[str, SampanError] = {}
        calls = [
            partial(_pull_service_image, images, service, flags, failures)
            for service in to_pull.values()
        ]
        if calls:
            gather(calls, context.parallel)
    if failures:
        context.err(f"{MUST_BUILD_WARNING}\n    docker compose build {' '.join(failures)}\n")
    if failures and not flags.get_bool("ignore-pull-failures"):
        raise Exit(1, "\n".join(error.message for error in failures.values()))
    return 0


def _explain_skip(context: ComposeContext, flags: Flags, service: ComposeService) -> str:
    """Return why the service's image isn't pulled, or "" if it is.

    The reasons are no `image`, the policy `never` or `build`, --ignore-buildable, and, with the
    policy `missing`, a local image whose tag is not `latest`.
    """
    if not service.image:
        return "- No image to be pulled"
    if service.pull_policy in {"never", "build"}:
        return f"- Pull policy is {service.pull_policy}"
    if service.build is not None and flags.get_bool("ignore-buildable"):
        return "- Image can be built"
    only_if_missing = (flags.get_text("policy") or service.pull_policy) in {
        "missing",
        "if_not_present",
    }
    is_latest = (
        get_image_tag(service.image) == "latest"
    )  # `latest` changes, so it is pulled even if present
    if only_if_missing and not is_latest and context.api.find_image(service.image):
        return "- Image is already present locally"
    return ""


def get_image_tag(image: str) -> str:
    """Return the tag, "latest" by default, or "" for an image that is named by digest."""
    if "@" in image:
        return ""
    return image.rpartition("/")[2].partition(":")[2] or "latest"


def _pull_service_image(
    images: CliImages, service: ComposeService, flags: Flags, failures: dict[str, SampanError]
) -> None:
    """Pull the service's image. If the service can be built, record a failure in `failures`.

    Other failures are raised unless --ignore-pull-failures is set.
    """
    try:
        images.pull(service, service.image)
    except SampanError as error:
        if service.build is not None:
            failures[service.name] = error
        elif not flags.get_bool("ignore-pull-failures"):
            raise


def run_compose_push(context: ComposeContext, flags: Flags, names: list[str]) -> None:
    """Push the images of the services that have both `build` and `image`.

    Pushes run concurrently. Other services are reported as skipped, as are missing images with
    --ignore-missing. A dry run pushes nothing. Raises the first failure unless
    --ignore-push-failures is set.
    """
    project = context.get_project(
        names, with_dependencies=flags.get_bool("include-deps"), read_env_files=False
    )
    with context.open_display("Pushing") as display:
        calls = []
        for service in project.list_enabled():
            if service.build is None or not service.image:
                StepReporter(display, service.name, is_compact=True).done("Skipped")
            elif flags.get_bool("ignore-missing") and not context.api.find_image(service.image):
                StepReporter(display, service.name, is_compact=True).done(
                    "Skipped - Image is missing"
                )
            elif not context.dry_run:
                calls.append(partial(_push_service_image, context, display, service, flags))
        gather(calls, context.parallel)


def _push_service_image(
    context: ComposeContext, display: StepDisplay, service: ComposeService, flags: Flags
) -> None:
    """Push a service's image and report the result.

    Raises SampanError on failure, unless --ignore-push-failures is set.
    """
    reporter = StepReporter(display, service.name, is_compact=True)
    reporter.working("Pushing")
    try:
        name, tag = split_reference(service.image)
        list(read_progress(context, request_push(context.cli, name, tag or "latest")))
    except SampanError as error:
        reporter.failed(detail=error.message)
        if not flags.get_bool("ignore-push-failures"):
            raise
    else:
        reporter.done("Pushed")


PULL = ComposeSubcommand(
    run_compose_pull,
    flags=(
        Flag("--ignore-buildable", "Ignore images that can be built"),
        Flag("--ignore-pull-failures", "Ignore images with pull failures"),
        Flag("--include-deps", "Also pull services declared as dependencies"),
        Flag("--no-parallel", "No effect", hidden=True),
        Flag("--parallel", "No effect", hidden=True, default=True),
        Flag("--policy string", 'Apply pull policy ("missing"|"always")'),
        Flag("-q, --quiet", "Pull without printing progress information"),
    ),
)
PUSH = ComposeSubcommand(
    run_compose_push,
    flags=(
        Flag("--ignore-missing", "Skip images that don't exist locally"),
        Flag("--ignore-push-failures", "Ignore images with push failures"),
        Flag("--include-deps", "Also push images of services declared as dependencies"),
        Flag("-q, --quiet", "Push without printing progress information"),
    ),
)
