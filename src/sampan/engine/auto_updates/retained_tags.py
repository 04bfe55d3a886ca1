"""Keep Compose from downgrading an automatically updated service to the tag in its file.

The newer version may have migrated the data. An updated container is recognized by Compose's label,
which still names the file's image. Its tag is stored by service, so that it outlasts a `down`.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping

import msgspec
from msgspec import field
from msgspec.structs import replace

from sampan.engine.containers.features import ContainerFeature
from sampan.engine.containers.kinds import PROJECT_LABEL, SERVICE_LABEL, make_compose_service_key
from sampan.engine.containers.record import Container
from sampan.errors import Conflict, InvalidArgument, SampanError
from sampan.oci.reference import Reference, parse_reference
from sampan.oci.tags import decide_keep_update
from sampan.store.images import ImageStore
from sampan.store.metadata import Documents
from sampan.wire.containers import CreateRequest
from sampan.wire.extensions.labels import COMPOSE_PREFIX, UPDATE, read_labels


class _RetainedTag(msgspec.Struct, frozen=True):
    image: str
    rule: str  # "" for a migration, which follows the services that have its image


class RetainedTags(ContainerFeature, kw_only=True):
    documents: Documents
    images: ImageStore
    pull: Callable[[Reference], Awaitable[None]]
    _retained: dict[str, _RetainedTag] = field(default_factory=dict)  # by project/service
    _write_lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def load(self) -> None:
        for key, body in await self.workers.run(self.documents.list_all):
            self._retained[key] = msgspec.json.decode(body, type=_RetainedTag)

    def track_container(self, container: Container) -> None:
        """Store the image of a service's newest container if auto-updated, or else forget it.

        Writes in the background. Ignores containers outside projects, and kinds that aren't
        updated.
        """
        labels = container.explicit_labels
        if not (container.project and container.kind.is_updated):
            return
        key = container.service
        previous = self._retained.pop(key, None)
        is_updated = labels.get(f"{COMPOSE_PREFIX}image") not in {None, container.image_id}
        if is_updated:
            self._retained[key] = _RetainedTag(
                container.image_name, container.control_labels.get(UPDATE, "")
            )
        if self._retained.get(key) != previous:
            self.background.spawn(self._store(key), what=f"store the tag of {key}")

    async def _store(self, key: str) -> None:
        """Write the service's retained tag to the database, or delete it if there is none."""
        async with self._write_lock:
            if retained := self._retained.get(key):
                await self.workers.run(self.documents.put, key, msgspec.json.encode(retained))
            else:
                await self.workers.run(self.documents.remove, key)

    async def adapt_request(self, request: CreateRequest) -> tuple[CreateRequest, list[str]]:
        """Return the request with its service's retained image, and any warning.

        The request is unchanged if there is none, or if the service's rule no longer allows that
        image. Pulls the image if it was removed, and raises Conflict if the pull fails.
        """
        labels = request.Labels or {}
        service = labels.get(SERVICE_LABEL, "")
        retained = self._retained.get(
            make_compose_service_key(labels.get(PROJECT_LABEL, ""), service)
        )
        if retained is None:
            return request, []
        try:
            rules = self._list_rules(labels, retained)
            is_retained, warning = decide_keep_update(request.Image, retained.image, rules)
        except InvalidArgument:  # the request names an image by ID
            return request, []
        warnings = [f"service {service} {warning}"] if warning else []
        if not is_retained:
            return request, warnings
        await self._ensure_image(service, retained.image)
        return replace(request, Image=retained.image), warnings

    def _list_rules(self, labels: Mapping[str, str], retained: _RetainedTag) -> list[str]:
        """Return a service's rule; a migration or hook also follows the services with its image."""
        rules = [read_labels(labels).get(UPDATE, "")]
        if retained.rule and f"{COMPOSE_PREFIX}hook" not in labels:
            return rules
        project = labels[PROJECT_LABEL]
        for key, other in self._retained.items():
            if other.image == retained.image and key.startswith(
                make_compose_service_key(project, "")
            ):
                rules.append(other.rule)
        return rules

    async def _ensure_image(self, service: str, image: str) -> None:
        """Pull the image if it is missing. Raises Conflict if that fails."""
        name = parse_reference(image).with_default_tag()
        try:
            if not await self.workers.run(self.images.find_named, name):
                await self.pull(name)  # the client pulls only the file's tag
        except SampanError as error:
            raise Conflict(
                f"service {service} was automatically updated to {image}, which is no longer "
                "available: " + error.message,
                hint=f"pull the image, or set it in the Compose file; without {UPDATE}, the "
                "tag in the file is used",
            ) from error
