"""`docker rmi`: untag images and delete those that are no longer needed.

Removal by name untags the image. Removing the last name also deletes the image and, unless
`no_prune` is set, its unused unnamed parents. Removal by id removes all names.

Child images and running containers are hard conflicts, which `force` cannot override. Names in
several repositories and stopped containers are soft conflicts, which `force` overrides.

A conflict found after untagging is not an error: the name is removed and the image remains.
Removals are serialized, because these rules depend on all images and names.
"""

from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager
from typing import Protocol

from msgspec import Struct, field

from sampan.engine.images.events import ImageEvents
from sampan.engine.images.layers import list_chain_ids, measure_layer
from sampan.engine.images.users import ImageUser, ImageUsers
from sampan.errors import Conflict, InvalidArgument
from sampan.lib.ids import shorten_id
from sampan.oci.descriptor import Platform
from sampan.oci.digest import ChainId, Digest
from sampan.oci.reference import (
    HexRepositoryName,
    InvalidReference,
    Reference,
    parse_reference,
)
from sampan.store.image_batch_removal import RemovalResult
from sampan.store.image_uses import LAYER_PREFIX
from sampan.store.images import Image
from sampan.store.storage import StoreUser
from sampan.wire.images import DeleteItem


class ImageGarbageHooks(Protocol):
    """Blocking garbage collection hooks, called before and after removals."""

    def keep_needed(self, images: Sequence[Digest]) -> None:
        """Retain the images that the trash needs, before a prune removes them."""
        ...

    def collect(self, deleted: Sequence[str] | None) -> None:
        """Free the space of the images that `rmi` deleted; with None (a prune), of all garbage."""
        ...


class ReferenceInUse(Conflict):
    def __init__(self, *, name: str, container_id: str, image: Digest) -> None:
        super().__init__(
            f'conflict: unable to remove repository reference "{name}" (must force) - container '
            f"{shorten_id(container_id)} is using its referenced image {shorten_id(image)}"
        )


class ImageInUse(Conflict):
    """The image cannot be deleted; if `hard`, not even with `force`."""

    def __init__(self, *, image: Digest, hard: bool, reason: str) -> None:
        forcibility = "cannot be forced" if hard else "must be forced"
        super().__init__(
            f"conflict: unable to delete {shorten_id(image)} ({forcibility}) - {reason}"
        )


class RemovalReport(Struct):
    """The names, images and bytes that one request removed, in order."""

    records: list[DeleteItem] = field(default_factory=list)
    freed_bytes: int = 0


class ReleasedLayers(Struct, frozen=True):
    """The layers that only a removed image used, topmost first."""

    chains: Sequence[ChainId] = ()
    size_bytes: int = 0


class ImageRemover(StoreUser, kw_only=True):
    users: ImageUsers
    events: ImageEvents
    garbage: ImageGarbageHooks

    async def remove(
        self,
        name: str,
        *,
        force: bool = False,
        no_prune: bool = False,
        platforms: Sequence[Platform] = (),
    ) -> list[DeleteItem]:
        """Remove a name or image, or only its `platforms`, then collect garbage.

        Publishes "untag" and "delete" events. Raises NoSuchImage, PlatformMismatch, ReferenceInUse,
        ImageInUse.
        """
        if not platforms:
            removal = await self.remove_without_gc(name, force=force, no_prune=no_prune)
        else:
            removal = RemovalReport()
            async with self._removal_lock():
                for platform in platforms:  # resolve every platform before removing any
                    await self.workers.run(self.images.resolve, name, platform)
                for platform in platforms:
                    await self._remove_platform(name, platform, removal, force=force)
        deleted = [record.Deleted for record in removal.records if record.Deleted]
        await self.workers.run(self.garbage.collect, deleted)
        return removal.records

    @asynccontextmanager
    async def _removal_lock(self) -> AsyncIterator[None]:
        """Hold the removal lock, after updating the reference counts for the newest images."""
        async with self.users.removal_lock:
            await self.workers.run(self.images.uses.release)
            yield

    async def _remove_platform(
        self, name: str, platform: Platform, removal: RemovalReport, *, force: bool
    ) -> None:
        """Remove one platform of an image; with the last one remove the names too.

        Adds to `removal`. Raises ImageInUse if a container uses the platform's image; `force`
        overrides a stopped one.
        """
        named_image = await self.workers.run(self.images.resolve_named, name, platform)
        others = await self.workers.run(self.images.list_other_platforms, named_image)
        if named_image.root_digest is None or not others:
            report = await self._remove(name, force=force, no_prune=False)
            removal.records += report.records
            return
        self._check_containers(named_image.image.id, hard_only=force)
        await self.workers.run(
            self.images.remove_platform, named_image.root_digest, named_image.image.id
        )
        await self._delete_unnamed([named_image.image], removal, force=force)

    async def remove_without_gc(self, name: str, *, force: bool, no_prune: bool) -> RemovalReport:
        """Remove a name or image, leaving the freeing of space to a later `collect`.

        Raises InvalidArgument for an empty name, and the errors of `remove`.
        """
        if not name:
            raise InvalidArgument("image name cannot be blank")
        async with self._removal_lock():
            return await self._remove(name, force=force, no_prune=no_prune)

    async def remove_batch(
        self, images: Sequence[Image], removal: RemovalReport, *, untagged: bool
    ) -> Sequence[Image]:
        """Remove the unused images with one commit; with `untagged`, only those without a tag.

        Adds to `removal` and publishes events. Stops at the first image that has other platforms,
        and returns that image and the remaining unused images.
        """
        async with self.users.removal_lock:
            unused = [image for image in images if not self.users.list_users(image.id)]
            results = await self.workers.run(self._delete_batch, unused, untagged=untagged)
            for image, (outcome, layers) in zip(unused, results, strict=False):
                for reference in outcome.names:
                    self._report_untagged(image, reference, removal)
                if outcome.is_removed:
                    self._report_deleted(image, layers, removal)
        return unused[len(results) :]

    def _delete_batch(
        self, images: Sequence[Image], *, untagged: bool
    ) -> list[tuple[RemovalResult, ReleasedLayers]]:
        """Remove images in bulk; return each one's outcome and the layers that it freed.

        The trash first retains those that it needs. The result ends where `remove_many` stops.
        """
        removed_ids = [
            image.id for image in images if not (untagged and self.images.list_tags(image.id))
        ]
        self.garbage.keep_needed(removed_ids)
        results = list(
            zip(images, self.images.remove_many(images, only_untagged=untagged), strict=False)
        )
        layers = self._measure_released([image for image, outcome in results if outcome.is_removed])
        return [(outcome, layers.get(image.id, ReleasedLayers())) for image, outcome in results]

    async def _remove(self, name: str, *, force: bool, no_prune: bool) -> RemovalReport:
        """Untag and delete an image and its unnamed other platforms. The caller holds the lock."""
        named_image = await self.workers.run(self.images.resolve_named, name)
        others = await self.workers.run(self.images.list_other_platforms, named_image)
        removal = await self._untag_and_delete(name, named_image.image, others, force, no_prune)
        await self._delete_unnamed(others, removal, force=force)
        return removal

    async def _delete_unnamed(
        self, images: Sequence[Image], removal: RemovalReport, *, force: bool
    ) -> None:
        """Delete the other platforms of a removed image, unless they still have a name.

        Parents are retained, and a conflict is not an error. Adds to `removal`.
        """
        for image in images:
            if not await self.workers.run(self.images.root_manifests.list_tags, image.id):
                await self._delete(image, removal, force=force, no_prune=True, quiet=True)

    async def _untag_and_delete(
        self, name: str, image: Image, others: Sequence[Image], force: bool, no_prune: bool
    ) -> RemovalReport:
        """Untag the image as `name` specifies, and delete it if it has no other name.

        By name, only ReferenceInUse is raised: without `force`, for the last tag of an image that a
        container uses. By id, all names are removed, and conflicts raise ImageInUse.
        """
        removal = RemovalReport()
        by_name = await self.workers.run(self._is_name, name)
        names = await self._list_names(image)
        if by_name:
            if not force and _is_one_repository(names):
                self._check_reference(name, [image, *others])
            reference = parse_reference(name).with_default_tag()
            await self._untag_with_digests(image, reference, removal)
            if await self._list_names(image):
                return removal
        elif _is_one_repository(names):
            await self._check_children(image)
            self._check_containers(image.id, hard_only=force)
            for reference in names:
                await self._untag(image, reference, removal)
        await self._delete(image, removal, force=force, no_prune=no_prune, quiet=by_name)
        return removal

    async def _delete(
        self, image: Image, removal: RemovalReport, *, force: bool, no_prune: bool, quiet: bool
    ) -> None:
        """Remove the image's names and delete it, then its unnamed parents unless `no_prune`.

        Raises ImageInUse for a conflict. With `quiet`, a conflict raises nothing: the image is
        retained, and only passed to `ImageStore.release`.
        """
        names = await self._list_names(image)
        try:
            await self._check_deletable(image, names, force=force)
        except ImageInUse:
            if not quiet:
                raise
            await self.workers.run(self.images.release, image.id)
            return
        for reference in names:
            await self._untag(image, reference, removal)
        await self._delete_and_report(image, removal)
        parent = await self.workers.run(self.images.find_parent, image)
        if parent is not None and not no_prune and not await self._list_names(parent):
            await self._delete(parent, removal, force=False, no_prune=False, quiet=True)

    async def _check_deletable(
        self, image: Image, names: Sequence[Reference], *, force: bool
    ) -> None:
        """Raise ImageInUse if children, containers or names forbid deleting the image."""
        await self._check_children(image)
        self._check_containers(image.id, hard_only=True)
        if names and not force:
            raise ImageInUse(
                image=image.id, hard=False, reason="image is referenced in multiple repositories"
            )
        self._check_containers(image.id, hard_only=force)

    async def _delete_and_report(self, image: Image, removal: RemovalReport) -> None:
        """Delete the image's row and report it: the commit point."""
        self._report_deleted(image, await self.workers.run(self._delete_record, image), removal)

    def _report_deleted(self, image: Image, layers: ReleasedLayers, removal: RemovalReport) -> None:
        """Publish "delete", and add the image, its layers and their size to `removal`."""
        self.events.publish_delete(image.id)
        removal.records.append(DeleteItem(Deleted=image.id))
        removal.records += [DeleteItem(Deleted=chain) for chain in layers.chains]
        removal.freed_bytes += layers.size_bytes

    def _delete_record(self, image: Image) -> ReleasedLayers:
        """Delete the image's record, and return the layers that only it used."""
        self.images.remove(image.id)
        return self._measure_released([image])[image.id]

    def _measure_released(self, removed: Sequence[Image]) -> dict[Digest, ReleasedLayers]:
        """Return the layers that are now unused, by the last removed image that used them."""
        released = {}
        seen = set[ChainId]()
        for image in reversed(removed):
            candidates = [
                chain_id
                for chain_id in reversed(list_chain_ids(image.spec))
                if chain_id not in seen
            ]
            used = self.images.uses.count(LAYER_PREFIX + layer for layer in candidates)
            chains = [layer for layer in candidates if LAYER_PREFIX + layer not in used]
            size_bytes = sum(measure_layer(self.snapshots, chain) for chain in chains)
            released[image.id] = ReleasedLayers(chains, size_bytes)
            seen.update(candidates)
        return released

    def _is_name(self, text: str) -> bool:
        """Return whether the text is an image's name; names win over id prefixes."""
        try:
            return self.images.find(parse_reference(text)) is not None
        except (InvalidReference, HexRepositoryName):
            return False

    async def _untag_with_digests(
        self, image: Image, reference: Reference, removal: RemovalReport
    ) -> None:
        """Remove a name; removing a repository's last tag also removes its digest references."""
        await self._untag(image, reference, removal)
        remaining = [
            other for other in await self._list_names(image) if other.name == reference.name
        ]
        if reference.digest is None and not any(other.tag is not None for other in remaining):
            for other in remaining:
                await self._untag(image, other, removal)

    async def _untag(self, image: Image, reference: Reference, removal: RemovalReport) -> None:
        """Remove one name, publish "untag", and add it to `removal`."""
        await self.workers.run(self.images.untag, reference)
        self._report_untagged(image, reference, removal)

    def _report_untagged(self, image: Image, reference: Reference, removal: RemovalReport) -> None:
        """Publish "untag" with the image's id as the name, and add the reference to `removal`."""
        self.events.publish_named("untag", image, image.id)
        removal.records.append(DeleteItem(Untagged=reference.familiar))

    async def _list_names(self, image: Image) -> Sequence[Reference]:
        """Return the image's tags and digests, sorted."""
        return await self.workers.run(self.images.list_names, image.id)

    def _check_reference(self, name: str, images: Iterable[Image]) -> None:
        """Raise ReferenceInUse if a container uses any of the images behind `name`."""
        for image in images:
            for user in self.users.list_users(image.id):
                raise ReferenceInUse(name=name, container_id=user.container_id, image=image.id)

    async def _check_children(self, image: Image) -> None:
        """Raise ImageInUse, which `force` cannot override, if the image has child images."""
        if await self.workers.run(self.images.has_children, image.id):
            raise ImageInUse(image=image.id, hard=True, reason="image has dependent child images")

    def _check_containers(self, image: Digest, *, hard_only: bool) -> None:
        """Raise if a running container uses the image, or a stopped one unless `hard_only`.

        The error is ImageInUse, which is hard for a running container.
        """
        users = self.users.list_users(image)
        if user := _find_user(users, running=True):
            raise _make_conflict(image, user, hard=True)
        if not hard_only and (user := _find_user(users, running=False)):
            raise _make_conflict(image, user, hard=False)


def _is_one_repository(names: Sequence[Reference]) -> bool:
    """Return whether the names are of one repository, with at most one tag."""
    tags = [reference for reference in names if reference.tag is not None]
    return len(tags) <= 1 and len({reference.name for reference in names}) <= 1


def _find_user(users: Sequence[ImageUser], *, running: bool) -> ImageUser | None:
    """Return the first of an image's containers that is running, or stopped, as requested."""
    return next((user for user in users if user.running == running), None)


def _make_conflict(image: Digest, user: ImageUser, *, hard: bool) -> ImageInUse:
    state = "running" if hard else "stopped"
    reason = f"image is being used by {state} container {shorten_id(user.container_id)}"
    return ImageInUse(image=image, hard=hard, reason=reason)
