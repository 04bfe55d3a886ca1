"""Plans which images a project's services need pulled or built, and why. Pure.

A service with both `image` and `build` whose image is missing is pulled first and built if that
fails, unless its policy says otherwise; `--build` builds every service that has a `build` section.
An image that one service builds isn't missing for others that name it.
"""

from collections.abc import Mapping

from sampan.compose.apply.translate import get_service_image_name
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.model.scalars import Duration
from sampan.compose.plan.actions import ActionKind, PlanAction, Subject
from sampan.compose.plan.observe import ObservedImage
from sampan.errors import InvalidArgument
from sampan.lib.go.gotime import parse_ns
from sampan.lib.records import LightRecord, replace
from sampan.lib.units import NANOS

ALWAYS = "always"
MISSING = "missing"
NEVER = "never"
BUILD = "build"
REFRESH = "refresh"
_REFRESH_PERIODS_S = {"daily": 86_400, "weekly": 7 * 86_400}
_EVERY_PREFIX = "every_"


class ImagePlanOptions(LightRecord, frozen=True, kw_only=True):
    """The image-related flags; `pull` overrides the services' policies unless it is empty."""

    pull: str = ""
    build: bool = False
    no_build: bool = False
    now_s: float = 0.0


def plan_images(
    project: Project, images: Mapping[str, ObservedImage], options: ImagePlanOptions
) -> list[PlanAction]:
    """Return the pulls and builds that the services need.

    Raises InvalidArgument for an unknown pull policy. Missing mounted and hook images are pulled
    too. A service with zero replicas is skipped unless it is buildable.
    """
    actions: dict[str, PlanAction] = {}
    services = project.services.values()
    buildable = [
        service for service in services if service.build is not None and not options.no_build
    ]
    for service in buildable:  # even with zero replicas: other services may need the image
        for action in _plan_service_image(project, service, images, options):
            actions.setdefault(action.id, action)
    built = {get_service_image_name(project, service) for service in buildable}
    build_only = {action.name for action in actions.values() if action.kind is ActionKind.BUILD}
    build_only -= {action.name for action in actions.values() if action.kind is ActionKind.PULL}
    for service in services:
        if service in buildable or service.replicas == 0 or service.image in build_only:
            continue
        for action in _plan_service_image(project, service, images, options):
            actions.setdefault(action.id, replace(action, optional=service.image in built))
    for service in services:
        for image in list_auxiliary_images(service):
            if image not in images and image not in build_only:
                pull = _make_action(
                    ActionKind.PULL,
                    service,
                    image,
                    "it isn't available locally",
                    optional=image in built,
                )
                actions.setdefault(pull.id, pull)
    return list(actions.values())


def list_mounted_images(service: ComposeService) -> list[str]:
    return [volume.source for volume in service.volumes if volume.type == "image"]


def list_auxiliary_images(service: ComposeService) -> list[str]:
    """Return the images that a service needs besides its own: mounted ones, and those of hooks."""
    return [
        *list_mounted_images(service),
        *(hook.image for hook in service.pre_start if hook.image),
    ]


def _plan_service_image(
    project: Project,
    service: ComposeService,
    images: Mapping[str, ObservedImage],
    options: ImagePlanOptions,
) -> list[PlanAction]:
    """Plan the pull, the build, both or neither that a service's image needs.

    If both are planned, both are optional: the build is the fallback for a failed pull.
    """
    reference = get_service_image_name(project, service)
    local_image = images.get(reference)
    buildable = service.build is not None and not options.no_build
    policy = options.pull or service.pull_policy or MISSING
    if buildable and (options.build or policy == BUILD):
        return [_make_action(ActionKind.BUILD, service, reference, "a build was requested")]
    pull_reason = (
        _explain_pull(service, policy, local_image, options.now_s) if service.image else ""
    )
    actions = []
    if pull_reason:
        actions.append(
            _make_action(ActionKind.PULL, service, reference, pull_reason, optional=buildable)
        )
    if buildable and local_image is None:
        reason = "it can't be pulled" if pull_reason else "it isn't available locally"
        actions.append(
            _make_action(ActionKind.BUILD, service, reference, reason, optional=bool(pull_reason))
        )
    return actions


def _make_action(
    kind: ActionKind,
    service: ComposeService,
    reference: str,
    reason: str,
    *,
    optional: bool = False,
) -> PlanAction:
    """Build the plan's action that pulls or builds a service's image."""
    return PlanAction(
        kind=kind,
        subject=Subject.IMAGE,
        name=reference,
        reason=reason,
        key=service.name,
        optional=optional,
    )


def _explain_pull(
    service: ComposeService, policy: str, local_image: ObservedImage | None, now_s: float
) -> str:
    """Return why the service's image must be pulled, or "" if it needn't.

    The reasons are the policy `always`, a missing image (unless the policy is `never` or `build`)
    and an expired refresh period. Raises InvalidArgument for an unknown policy if the image exists.
    """
    if policy == ALWAYS:
        return "the pull policy is always"
    if policy in {NEVER, BUILD}:
        return ""
    if local_image is None:
        return "it isn't available locally"
    period_s = _get_refresh_period_s(service, policy)
    if period_s and now_s - _get_pull_time_s(local_image) > period_s:
        return f"it was pulled more than {policy.removeprefix(_EVERY_PREFIX)} ago"
    return ""


def _get_refresh_period_s(service: ComposeService, policy: str) -> float:
    """Return the age in seconds at which a pull policy pulls again; 0 means never.

    Raises InvalidArgument for an unknown policy.
    """
    if policy in {MISSING, "if_not_present"}:
        return 0
    if policy in _REFRESH_PERIODS_S:
        return _REFRESH_PERIODS_S[policy]
    if policy == REFRESH:
        return Duration.parse(service.pull_refresh_after).seconds
    if policy.startswith(_EVERY_PREFIX):
        return Duration.parse(policy.removeprefix(_EVERY_PREFIX)).seconds
    raise InvalidArgument(f'service "{service.name}": unknown pull_policy "{policy}"')


def _get_pull_time_s(image: ObservedImage) -> float:
    """Return when the image was pulled, or else created, in Unix seconds; 0 if unknown."""
    try:
        return parse_ns(image.pulled or image.created) / NANOS
    except ValueError:
        return 0.0
