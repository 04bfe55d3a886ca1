"""`docker push`: upload the layers and config first, and the manifest last.

A previously published image is pushed byte for byte (push_published.py). A locally created image
gets a new manifest (push_new.py). A failed push leaves the registry's existing images unchanged,
because only the manifest makes the uploads visible.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from http import HTTPStatus

import msgspec
from msgspec.structs import asdict

from sampan.engine.images.events import ImageEvents
from sampan.engine.images.progress import Report, StorageFailed, aux, read_progress, status
from sampan.engine.images.remote.push_new import NewPusher
from sampan.engine.images.remote.push_published import BlobUnavailable, Origins, PublishedPusher
from sampan.engine.images.remote.pushed_blobs import PushedBlobs
from sampan.errors import InvalidArgument, NotFound
from sampan.oci.descriptor import Descriptor, Platform
from sampan.oci.reference import Reference, parse_reference
from sampan.registry.client import PUSH, Registries
from sampan.registry.failures import ErrorAnswer, NoBasicCredentials
from sampan.registry.keychain import Credentials
from sampan.registry.pusher import BlobPusher
from sampan.store.images import NamedImage
from sampan.store.storage import StoreUser
from sampan.wire.progress import Progress


class PushOfDigest(InvalidArgument):
    def __init__(self) -> None:
        super().__init__("cannot push a digest reference")


class NothingToPush(NotFound):
    def __init__(self, reference: Reference) -> None:
        super().__init__(f"An image does not exist locally with the tag: {reference.familiar_name}")


class NoSuchTag(NotFound):
    def __init__(self, reference: Reference) -> None:
        super().__init__(f"tag does not exist: {reference.familiar}")


def advise_on_refusal(
    error: ErrorAnswer | NoBasicCredentials, reference: Reference, credentials: Credentials
) -> str:
    """Return a hint for a push that the registry has refused, or an empty string."""
    status_code = error.status if isinstance(error, ErrorAnswer) else HTTPStatus.UNAUTHORIZED
    is_explained = isinstance(error, ErrorAnswer) and bool(error.items)  # by the registry itself
    if status_code == HTTPStatus.REQUEST_ENTITY_TOO_LARGE and not is_explained:
        return (
            "the registry or its reverse proxy limits the size of uploads: "
            "for nginx, set `client_max_body_size 0;`"
        )
    if status_code in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN} and credentials.anonymous:
        return f"log in first: sampan login {reference.domain}"
    return ""


class Pusher(StoreUser, kw_only=True):
    registries: Registries
    pushed: PushedBlobs
    events: ImageEvents

    def push(
        self,
        name: str,
        *,
        tag: str = "",
        platform: Platform | None = None,
        credentials: Credentials,
    ) -> AsyncIterator[Progress]:
        """Push one tag, or all tags if none is given, yielding progress and publishing "push".

        An index is pushed completely unless `platform` selects one image. Raises PushOfDigest
        immediately. The iterator raises NothingToPush, NoSuchTag, StorageFailed and registry
        errors.
        """
        reference = parse_reference(name)
        if reference.digest is not None:
            raise PushOfDigest
        if tag:
            reference = reference.with_tag(tag)
        return self._push(
            reference, lambda: self._find(reference, platform), self.registries, credentials
        )

    async def push_image(
        self,
        named_image: NamedImage,
        reference: Reference,
        *,
        credentials: Credentials,
        insecure: bool = False,
        remembers: bool = True,
    ) -> AsyncIterator[Progress]:
        """Push an image under a name that need not exist locally; without a tag, push by digest.

        `insecure` allows plain HTTP and any certificate. `record_digest` records the pushed digest.
        """
        async with self.registries.trusting(reference.domain if insecure else "") as registries:
            async for item in self._push(
                reference,
                lambda: [(reference, named_image)],
                registries,
                credentials,
                remembers=remembers,
            ):
                yield item

    def _push(
        self,
        reference: Reference,
        find: Callable[[], list[tuple[Reference, NamedImage]]],
        registries: Registries,
        credentials: Credentials,
        *,
        remembers: bool = True,
    ) -> AsyncIterator[Progress]:
        """Push the images that `find` returns, all to one repository."""

        async def work(report: Report) -> None:
            report(status(f"The push refers to repository [{reference.name}]"))
            try:
                tagged = await self.workers.run(find)
                repository = await registries.repository(reference, credentials, actions=PUSH)
                for tag, named_image in tagged:
                    with self.leases.hold() as lease:
                        pusher = NewPusher(
                            **self.stores,
                            reference=tag,
                            pusher=BlobPusher(repository, self.workers),
                            pushed=self.pushed,
                            lease=lease,
                            limit=asyncio.Semaphore(registries.settings.max_uploads),
                            report=report,
                        )
                        await self._push_one(
                            pusher, named_image, registries, credentials, remembers
                        )
                    self.events.transferred("push", tag, named_image.image)
            except (ErrorAnswer, NoBasicCredentials) as error:
                error.hint = error.hint or advise_on_refusal(error, reference, credentials)
                raise
            except OSError as error:
                raise StorageFailed(what="failed to push image", error=error) from error

        return read_progress(work)

    async def _push_one(
        self,
        new: NewPusher,
        named_image: NamedImage,
        registries: Registries,
        credentials: Credentials,
        remembers: bool,
    ) -> None:
        """Push the image as it was published, or with a new manifest if it never was.

        Records and reports the pushed digest. A new manifest is recorded even without
        `record_digest`.
        """
        reference = new.reference
        tops = self.images.tops
        top = None
        if named_image.top is not None:
            new.lease.add_content(named_image.top)
            top = await self.workers.run(tops.descriptor, named_image.top)
        if top is None:
            top = await new.run(named_image.image)
        else:
            known = await self.workers.run(tops.repositories, top.digest)
            origins = Origins(registries, known, reference, credentials)
            pusher = PublishedPusher(**asdict(new), origins=origins)
            top = await self._push_published(pusher, named_image, top)
            if remembers:
                await self.workers.run(
                    self.images.record_digest, reference.name, top.digest, named_image.image.id
                )
        tag = reference.tag or ""
        new.report(status(f"{tag}: digest: {top.digest} size: {top.size}"))
        new.report(aux({"Tag": tag, "Digest": top.digest, "Size": top.size}))

    async def _push_published(
        self, pusher: PublishedPusher, named_image: NamedImage, top: Descriptor
    ) -> Descriptor:
        """Push the index, or the image's own manifest if other parts are missing; return it."""
        try:
            await pusher.push(top)
        except BlobUnavailable:
            digest = await self.workers.run(self.images.tops.manifest_of, named_image)
            own = await self.workers.run(self.images.tops.descriptor, digest or top.digest)
            if own is None or own.digest == top.digest:
                raise
            await pusher.push(own)
            pusher.report(aux(_describe_substitution(top, own)))
            return own
        return top

    def _find(
        self, reference: Reference, platform: Platform | None
    ) -> list[tuple[Reference, NamedImage]]:
        """Return the tags to push, with their images. Raises NothingToPush, NoSuchTag."""
        references = [
            other
            for others in self.images.all_references().values()
            for other in others
            if other.name == reference.name
        ]
        if not references:
            raise NothingToPush(reference)
        wanted = [other for other in references if reference.tag in {None, other.tag}]
        if not wanted:
            raise NoSuchTag(reference)
        return [(tag, self._select_platform(tag, platform)) for tag in sorted(wanted, key=str)]

    def _select_platform(self, reference: Reference, platform: Platform | None) -> NamedImage:
        """Resolve the image to push, narrowed to one platform's manifest if one is given."""
        named_image = self.images.resolve_named(str(reference), platform)
        if platform is None or named_image.top is None:
            return named_image
        return NamedImage(named_image.image, self.images.tops.manifest_of(named_image))


def _describe_substitution(top: Descriptor, manifest: Descriptor) -> dict[str, object]:
    """Return the notice that a manifest was pushed instead of its index."""
    return {
        "manifestPushedInsteadOfIndex": True,
        "originalIndex": msgspec.to_builtins(top),
        "selectedManifest": msgspec.to_builtins(manifest),
    }
