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
from sampan.engine.images.progress import (
    ProgressReporter,
    StorageError,
    make_aux,
    make_status,
    read_progress,
)
from sampan.engine.images.remote.push_new import NewPusher
from sampan.engine.images.remote.push_published import BlobOrigins, BlobUnavailable, PublishedPusher
from sampan.engine.images.remote.pushed_blobs import PushedBlobs
from sampan.errors import InvalidArgument, NotFound
from sampan.oci.descriptor import Descriptor, Platform
from sampan.oci.reference import Reference, parse_reference
from sampan.registry.client import PUSH_ACTIONS, Registries
from sampan.registry.failures import ErrorResponse, NoBasicCredentials
from sampan.registry.keychain import Credentials
from sampan.registry.pusher import BlobPusher
from sampan.store.images import NamedImage
from sampan.store.storage import StoreUser
from sampan.wire.progress import Progress


class DigestPushError(InvalidArgument):
    def __init__(self) -> None:
        super().__init__("cannot push a digest reference")


class NothingToPush(NotFound):
    def __init__(self, reference: Reference) -> None:
        super().__init__(f"An image does not exist locally with the tag: {reference.familiar_name}")


class NoSuchTag(NotFound):
    def __init__(self, reference: Reference) -> None:
        super().__init__(f"tag does not exist: {reference.familiar}")


def suggest_push_fix(
    error: ErrorResponse | NoBasicCredentials, reference: Reference, credentials: Credentials
) -> str:
    """Return a hint for a push that the registry has refused, or an empty string.

    An unexplained 413 suggests raising the proxy's upload limit, and an anonymous 401 or 403
    suggests logging in.
    """
    status_code = error.status if isinstance(error, ErrorResponse) else HTTPStatus.UNAUTHORIZED
    is_explained = isinstance(error, ErrorResponse) and bool(error.items)  # by the registry itself
    if status_code == HTTPStatus.REQUEST_ENTITY_TOO_LARGE and not is_explained:
        return (
            "the registry or its reverse proxy limits the size of uploads: "
            "for nginx, set `client_max_body_size 0;`"
        )
    if status_code in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN} and credentials.is_anonymous:
        return f"log in first: sampan login {reference.domain}"
    return ""


class Pusher(StoreUser, kw_only=True):
    registries: Registries
    pushed_blobs: PushedBlobs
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

        An index is pushed completely unless `platform` selects one image. Raises DigestPushError
        immediately. The iterator raises NothingToPush, NoSuchTag, StorageError and registry
        errors.
        """
        reference = parse_reference(name)
        if reference.digest is not None:
            raise DigestPushError
        if tag:
            reference = reference.with_tag(tag)
        return self._push(
            reference,
            lambda: self._list_tags_to_push(reference, platform),
            self.registries,
            credentials,
        )

    async def push_image(
        self,
        named_image: NamedImage,
        reference: Reference,
        *,
        credentials: Credentials,
        insecure: bool = False,
        record_digest: bool = True,
    ) -> AsyncIterator[Progress]:
        """Push an image under a name that need not exist locally; without a tag, push by digest.

        `insecure` allows plain HTTP and any certificate. `record_digest` records the pushed digest.
        """
        async with self.registries.allow_insecure(
            reference.domain if insecure else ""
        ) as registries:
            async for item in self._push(
                reference,
                lambda: [(reference, named_image)],
                registries,
                credentials,
                record_digest=record_digest,
            ):
                yield item

    def _push(
        self,
        reference: Reference,
        find: Callable[[], list[tuple[Reference, NamedImage]]],
        registries: Registries,
        credentials: Credentials,
        *,
        record_digest: bool = True,
    ) -> AsyncIterator[Progress]:
        """Push the images that `find` returns to one repository, in turn, yielding progress.

        Publishes "push" for each. A refusal gets a hint, and an OSError becomes StorageError.
        """

        async def work(report: ProgressReporter) -> None:
            report(make_status(f"The push refers to repository [{reference.name}]"))
            try:
                tagged = await self.workers.run(find)
                repository = await registries.open_repository(
                    reference, credentials, actions=PUSH_ACTIONS
                )
                for tag, named_image in tagged:
                    with self.leases.hold() as lease:
                        pusher = NewPusher(
                            **self.stores,
                            reference=tag,
                            pusher=BlobPusher(repository, self.workers),
                            pushed=self.pushed_blobs,
                            lease=lease,
                            limit=asyncio.Semaphore(registries.settings.max_uploads),
                            report=report,
                        )
                        await self._push_one(
                            pusher, named_image, registries, credentials, record_digest
                        )
                    self.events.publish_transfer("push", tag, named_image.image)
            except (ErrorResponse, NoBasicCredentials) as error:
                error.hint = error.hint or suggest_push_fix(error, reference, credentials)
                raise
            except OSError as error:
                raise StorageError(what="failed to push image", error=error) from error

        return read_progress(work)

    async def _push_one(
        self,
        new_pusher: NewPusher,
        named_image: NamedImage,
        registries: Registries,
        credentials: Credentials,
        record_digest: bool,
    ) -> None:
        """Push the image as it was published, or with a new manifest if it never was.

        A forged manifest is replaced too. Records and reports the pushed digest. A new manifest is
        recorded even without `record_digest`.
        """
        reference = new_pusher.reference
        roots = self.images.root_manifests
        root = None
        if named_image.root_digest is not None:
            new_pusher.lease.add_content(named_image.root_digest)
            root = await self.workers.run(roots.find_descriptor, named_image.root_digest)
        if root is None or await self.workers.run(self.images.has_forged_manifest, named_image):
            root = await new_pusher.run(named_image.image)
        else:
            repositories = await self.workers.run(roots.list_repo_digests, root.digest)
            origins = BlobOrigins(registries, repositories, reference, credentials)
            pusher = PublishedPusher(**asdict(new_pusher), origins=origins)
            root = await self._push_published(pusher, named_image, root)
            if record_digest:
                await self.workers.run(
                    self.images.record_digest, reference.name, root.digest, named_image.image.id
                )
        tag = reference.tag or ""
        new_pusher.report(make_status(f"{tag}: digest: {root.digest} size: {root.size}"))
        new_pusher.report(make_aux({"Tag": tag, "Digest": root.digest, "Size": root.size}))

    async def _push_published(
        self, pusher: PublishedPusher, named_image: NamedImage, root: Descriptor
    ) -> Descriptor:
        """Push the index, or the image's own manifest if other parts are missing; return it.

        The substitution is reported in an `aux` message. Raises BlobUnavailable.
        """
        try:
            await pusher.push(root)
        except BlobUnavailable:
            digest = await self.workers.run(
                self.images.root_manifests.find_platform_manifest, named_image
            )
            manifest = await self.workers.run(
                self.images.root_manifests.find_descriptor, digest or root.digest
            )
            if manifest is None or manifest.digest == root.digest:
                raise
            await pusher.push(manifest)
            pusher.report(make_aux(_describe_substitution(root, manifest)))
            return manifest
        return root

    def _list_tags_to_push(
        self, reference: Reference, platform: Platform | None
    ) -> list[tuple[Reference, NamedImage]]:
        """Return the reference's tag, or all of its repository's, sorted, with their images.

        Raises NothingToPush if the repository has no local tag, and NoSuchTag.
        """
        references = [
            other
            for others in self.images.list_all_tags().values()
            for other in others
            if other.name == reference.name
        ]
        if not references:
            raise NothingToPush(reference)
        matching = [other for other in references if reference.tag in {None, other.tag}]
        if not matching:
            raise NoSuchTag(reference)
        return [(tag, self._select_platform(tag, platform)) for tag in sorted(matching, key=str)]

    def _select_platform(self, reference: Reference, platform: Platform | None) -> NamedImage:
        """Resolve the image to push, narrowed to one platform's manifest if one is given."""
        named_image = self.images.resolve_named(str(reference), platform)
        if platform is None or named_image.root_digest is None:
            return named_image
        return NamedImage(
            named_image.image, self.images.root_manifests.find_platform_manifest(named_image)
        )


def _describe_substitution(root: Descriptor, manifest: Descriptor) -> dict[str, object]:
    """Return the notice that a manifest was pushed instead of its index."""
    return {
        "manifestPushedInsteadOfIndex": True,
        "originalIndex": msgspec.to_builtins(root),
        "selectedManifest": msgspec.to_builtins(manifest),
    }
