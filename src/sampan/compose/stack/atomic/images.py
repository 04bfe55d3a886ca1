"""Choose the exact image of each service: the image that `compose up --build` would run.

That is the manager's image. A pulled image is named by its digest, and any other image by its ID.
If the manager doesn't have the tag, a deployed service keeps its image, so that a deploy through
another manager doesn't upgrade a database.
"""

import time
from collections.abc import Iterator

from sampan.compose.api import EngineApi, Json
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.plan.actions import ActionKind, PlanAction
from sampan.compose.plan.images import ALWAYS, ImagePlanOptions, plan_images
from sampan.compose.plan.observe import read_image
from sampan.compose.plan.stale_images import find_stale_warning
from sampan.compose.stack.atomic.state import ObservedStack
from sampan.compose.stack.plan import KEEP, PlanRow
from sampan.compose.stack.spec import IMAGE_LABEL
from sampan.lib.records import LightRecord, replace
from sampan.oci.reference import parse_reference


class ServiceImage(LightRecord, frozen=True):
    """An image as a spec names it. `details` is None until the manager has the image."""

    reference: str
    id: str = ""  # set if no registry supplies the image
    details: Json | None = None

    @property
    def volumes(self) -> frozenset[str]:
        return read_image(self.details).volumes if self.details else frozenset()


class StackImages:
    """The images of a stack, by service. `pull` overrides the pull policies unless it is ""."""

    def __init__(self, api: EngineApi, project: Project, state: ObservedStack, pull: str) -> None:
        self._api = api
        self._project = project
        self._state = state
        self._pull = pull
        self._built = {service.image for service in project.services.values() if service.build}
        self.by_service = {
            name: self._choose(service) for name, service in project.services.items()
        }

    def _choose(self, service: ComposeService) -> ServiceImage:
        name = service.image
        details = self._api.find_image(name)
        if details is None:
            return self._find_deployed(service) or ServiceImage(name)
        if "@" in name:
            return ServiceImage(name, details=details)
        if name not in self._built:
            for reference in sorted(details.get("RepoDigests") or ()):
                if parse_reference(reference).name == parse_reference(name).name:
                    return ServiceImage(f"{name}@{reference.partition('@')[2]}", details=details)
        return ServiceImage(name, details["Id"], details)

    def _find_deployed(self, service: ComposeService) -> ServiceImage | None:
        """Return the deployed service's image, unless the file asks for another or a newer one."""
        spec = self._state.specs.get(service.name)
        if spec is None or spec["Labels"].get(IMAGE_LABEL) != service.image:
            return None
        if (self._pull or service.pull_policy) == ALWAYS:
            return None
        container = spec["TaskTemplate"]["ContainerSpec"]
        image_id = container.get("ImageID", "")
        details = self._api.find_image(image_id or container["Image"])
        return ServiceImage(container["Image"], image_id, details)

    def plan_actions(self) -> list[PlanAction]:
        """Return the pulls and builds. Every service with a `build` section is built."""
        services = {}
        observed = {}
        for name, image in self.by_service.items():
            service = replace(self._project.services[name], scale=1)
            if image.details:
                observed[service.image] = read_image(image.details)
            elif service.image not in self._built:
                service = replace(service, image=image.reference)
            services[name] = service
        options = ImagePlanOptions(pull=self._pull, build=True, now_s=time.time())
        return plan_images(replace(self._project, services=services), observed, options)

    def list_rows(self) -> Iterator[PlanRow]:
        """Yield the rows of a dry run, which builds nothing and compares modification times."""
        for action in self.plan_actions():
            details = self.by_service[action.key].details
            service = self._project.services[action.key]
            if action.kind is not ActionKind.BUILD:
                yield "pull", "image", action.name, action.reason
            elif details is None:
                yield "build", "image", action.name, "it isn't available locally"
            elif find_stale_warning(self._project, service, read_image(details)):
                yield "build", "image", action.name, "its source files were modified"
            else:
                yield KEEP, "image", action.name, "no newer source file; a deploy still builds it"
