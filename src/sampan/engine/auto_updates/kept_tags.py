"""Keep Compose from taking a service back to the tag in its file, after automatic updates.

The newer version may have migrated the data. An updated container is known by Compose's label,
which still names the file's image. Its tag is stored by service, so that it outlasts a `down`.
"""

import asyncio
from collections.abc import Awaitable, Callable

import msgspec
from msgspec import field
from msgspec.structs import replace

from sampan.engine.containers.features import ContainerFeature
from sampan.engine.containers.kinds import PROJECT_LABEL, SERVICE_LABEL, join_service
from sampan.engine.containers.record import Container
from sampan.errors import Conflict, InvalidArgument, SampanError
from sampan.lib.labels import COMPOSE, UPDATE, read_labels
from sampan.oci.reference import Reference, parse_reference
from sampan.oci.tags import compare_images
from sampan.store.images import ImageStore
from sampan.store.metadata import Documents
from sampan.wire.containers import CreateRequest


class _Kept(msgspec.Struct, frozen=True):
    image: str
    rule: str  # "" for a migration, which follows the services that have its image


class KeptTags(ContainerFeature, kw_only=True):
    documents: Documents
    images: ImageStore
    pull: Callable[[Reference], Awaitable[None]]
    _kept: dict[str, _Kept] = field(default_factory=dict)  # by project/service
    _writing: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def load(self) -> None:
        for key, body in await self.workers.run(self.documents.all):
            self._kept[key] = msgspec.json.decode(body, type=_Kept)

    def follow(self, container: Container) -> None:
        """Take note of a service's newest container."""
        labels = container.given_labels
        if not (container.project and container.kind.is_updated):
            return
        key = container.service
        is_updated = labels.get(f"{COMPOSE}image") not in {None, container.image_id}
        kept = (
            _Kept(container.image_name, container.own_labels.get(UPDATE, ""))
            if is_updated
            else None
        )
        if kept != self._kept.pop(key, None):
            self.background.spawn(self._store(key), what=f"store the tag of {key}")
        if kept:
            self._kept[key] = kept

    async def _store(self, key: str) -> None:
        async with self._writing:
            if kept := self._kept.get(key):
                await self.workers.run(self.documents.put, key, msgspec.json.encode(kept))
            else:
                await self.workers.run(self.documents.remove, key)

    async def adapt(self, request: CreateRequest) -> tuple[CreateRequest, list[str]]:
        """Return the request with the image that its service keeps, and any warning.

        Raises Conflict if that image was removed and can't be pulled.
        """
        labels = request.Labels or {}
        project = labels.get(PROJECT_LABEL, "")
        service = labels.get(SERVICE_LABEL, "")
        if (kept := self._kept.get(join_service(project, service))) is None:
            return request, []
        rules = [read_labels(labels).get(UPDATE, "")]
        if not kept.rule or f"{COMPOSE}hook" in labels:
            same = ((key, one) for key, one in self._kept.items() if one.image == kept.image)
            rules += [one.rule for key, one in same if key.startswith(f"{project}/")]
        try:
            is_kept, text = compare_images(request.Image, kept.image, rules)
        except InvalidArgument:  # an image's id
            return request, []
        name = parse_reference(kept.image).with_default_tag()
        try:
            if is_kept and not await self.workers.run(self.images.find_named, name):
                await self.pull(name)  # the client pulls only the file's tag
        except SampanError as error:
            raise Conflict(
                f"service {service} was automatically updated to {kept.image}, which is gone: "
                + error.message,
                hint=f"pull it, or name it in the file; without {UPDATE} the file's tag applies",
            ) from error
        warnings = [f"service {service} {text}"] if text else []
        return replace(request, Image=kept.image) if is_kept else request, warnings
