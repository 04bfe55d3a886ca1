"""The platform and attestation manifests of an image, as shown by `docker images --tree`.

Index entries are reported even if their image is not stored locally. An image that never had a
manifest gets a single entry, which describes its config.
"""

from collections.abc import Sequence
from typing import Any

import msgspec

from sampan.engine.images.users import ImageUsers
from sampan.errors import DataLoss, NotFound
from sampan.lib.go import gotime
from sampan.oci.descriptor import Descriptor
from sampan.oci.descriptor import Platform as ImagePlatform
from sampan.oci.digest import Digest
from sampan.oci.manifest import Index
from sampan.oci.mediatypes import DOCKER_CONFIG
from sampan.store.attestations import StoredStatement, find_subject
from sampan.store.images import Image, ImageStore, NamedImage
from sampan.store.storage import StoreUser
from sampan.wire.images import (
    AttestationOf,
    BuildIdentity,
    ImageIdentity,
    ManifestImage,
    ManifestSummary,
    OciDescriptor,
    OciPlatform,
    PullIdentity,
)


class PlatformViews(StoreUser, kw_only=True):
    """Describes the manifests of images; its methods block."""

    users: ImageUsers

    def list_manifests(
        self, named_image: NamedImage, *, identity: bool = False
    ) -> list[ManifestSummary]:
        """Describe each manifest of an image; with `identity` also the image's origin."""
        summaries = self._list_manifests(named_image)
        if not identity:
            return summaries
        origin = self.describe_identity(named_image)
        replace = msgspec.structs.replace
        return [
            replace(summary, ImageData=replace(summary.ImageData, Identity=origin))
            if summary.ImageData is not None
            else summary
            for summary in summaries
        ]

    def _list_manifests(self, named_image: NamedImage) -> list[ManifestSummary]:
        """Summarize each entry of the image's index, or its one manifest if it has no index."""
        roots = self.images.root_manifests
        document = (
            None
            if named_image.root_digest is None
            else roots.find_document(named_image.root_digest)
        )
        if not isinstance(document, Index):
            manifest = (
                roots.find_descriptor(named_image.root_digest) if named_image.root_digest else None
            ) or named_image.image.manifest
            return [self._describe_image(manifest, named_image.image)]
        assert named_image.root_digest is not None
        members = {
            member.manifest: member.image for member in roots.list_members(named_image.root_digest)
        }
        return [
            self._describe_entry(entry, members.get(entry.digest)) for entry in document.manifests
        ]

    def describe_root(self, named_image: NamedImage) -> OciDescriptor | None:
        """Describe the manifest or index that the image was published as, if stored locally."""
        descriptor = (
            None
            if named_image.root_digest is None
            else self.images.root_manifests.find_descriptor(named_image.root_digest)
        )
        return None if descriptor is None else to_api_descriptor(descriptor)

    def describe_identity(self, named_image: NamedImage) -> ImageIdentity | None:
        """Return where the image was pulled from and whether it was built locally, if known."""
        repositories = (
            []
            if named_image.root_digest is None
            else self.images.root_manifests.list_repo_digests(named_image.root_digest)
        )
        created = gotime.format_ns(named_image.image.created_ns)
        if not repositories and not named_image.image.built_here:
            return None
        return ImageIdentity(
            Pull=[PullIdentity(Repository=origin.name) for origin in repositories],
            Build=[BuildIdentity(CreatedAt=created)] if named_image.image.built_here else [],
        )

    def read_statement(self, statement: StoredStatement) -> dict[str, Any]:
        """Read an attestation's statement. Raises DataLoss if it isn't JSON."""
        try:
            return msgspec.json.decode(
                self.content.read(statement.blob.digest), type=dict[str, Any]
            )
        except msgspec.MsgspecError as error:
            raise DataLoss(f"statement {statement.blob.digest}: {error}") from error

    def _describe_entry(self, entry: Descriptor, member: Digest | None) -> ManifestSummary:
        """Summarize an index entry; `member` is the id of its image, if stored locally.

        Otherwise it is an attestation or an absent image: its size counts the stored blobs, and it
        is available only if all are stored.
        """
        if member is not None:
            return self._describe_image(entry, self.images.get(member))
        subject = find_subject(entry)
        digests = list(self.images.root_manifests.walk([entry.digest]))
        sizes = [self.content.size(digest) for digest in digests if self.content.has(digest)]
        size_bytes = sum(sizes)
        return ManifestSummary(
            ID=entry.digest,
            Descriptor=to_api_descriptor(entry),
            Available=bool(sizes) and len(sizes) == len(digests),
            Kind="attestation" if subject else "image",
            Size={"Content": size_bytes, "Total": size_bytes},
            ImageData=None if subject else _make_image_data(entry.platform or ImagePlatform()),
            AttestationData=AttestationOf(For=subject) if subject else None,
        )

    def _describe_image(self, manifest: Descriptor | None, image: Image) -> ManifestSummary:
        """Summarize a local image, with its containers; without a manifest, its config stands in.

        `Content` is the size of manifest and layer blobs, and `Total` adds the unpacked size.
        """
        descriptor = manifest or _describe_config(image)
        content_bytes = descriptor.size + sum(layer.size for layer in image.layers)
        return ManifestSummary(
            ID=descriptor.digest,
            Descriptor=to_api_descriptor(descriptor),
            Size={"Content": content_bytes, "Total": content_bytes + image.size_bytes},
            ImageData=_make_image_data(
                descriptor.platform or image.spec.platform,
                [user.container_id for user in self.users.list_users(image.id)],
                image.size_bytes,
            ),
        )


def find_manifest(images: ImageStore, identifier: Digest) -> OciDescriptor | None:
    """Return the manifest of an image, with its platform; None if it was removed. Blocks."""
    try:
        image = images.get(identifier)
    except NotFound:
        return None
    digest = images.root_manifests.find_platform_manifest(
        NamedImage(image, images.root_manifests.find_for_image(identifier))
    )
    manifest = (images.root_manifests.find_descriptor(digest) if digest else None) or image.manifest
    return to_api_descriptor(
        msgspec.structs.replace(manifest or _describe_config(image), platform=image.spec.platform)
    )


def _describe_config(image: Image) -> Descriptor:
    """Return a placeholder descriptor for an image that never had a manifest."""
    return Descriptor(mediaType=DOCKER_CONFIG, digest=image.id, size=0)


def to_api_descriptor(descriptor: Descriptor) -> OciDescriptor:
    """Convert a descriptor to its form in the engine's API."""
    platform = descriptor.platform
    return OciDescriptor(
        mediaType=descriptor.mediaType,
        digest=descriptor.digest,
        size=descriptor.size,
        annotations=descriptor.annotations,
        platform=None if platform is None else _convert_platform(platform),
    )


def _convert_platform(platform: ImagePlatform) -> OciPlatform:
    return OciPlatform(architecture=platform.architecture, os=platform.os, variant=platform.variant)


def _make_image_data(
    platform: ImagePlatform, containers: Sequence[str] = (), unpacked_bytes: int = 0
) -> ManifestImage:
    return ManifestImage(
        Platform=_convert_platform(platform),
        Containers=list(containers),
        Size={"Unpacked": unpacked_bytes},
    )
