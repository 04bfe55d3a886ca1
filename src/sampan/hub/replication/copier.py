"""Byte-for-byte copying of images between registries.

An index's children are copied before the index, and the tag is set last, so the target never has a
partial image. Signatures and other referrers are copied after their image.
"""

from collections.abc import AsyncGenerator, Awaitable, Callable

import msgspec

from sampan.hub.retention.retention import find_subject_digest
from sampan.lib.concurrency.workers import Workers
from sampan.oci.descriptor import Descriptor
from sampan.registry.client import Repository, is_missing
from sampan.registry.failures import ErrorResponse
from sampan.registry.fetcher import stream_blob
from sampan.registry.pusher import BlobPusher
from sampan.registry.referrers import Referrers, add_referrers, format_fallback_tag, list_referrers
from sampan.registry.resolver import ManifestBlob, fetch_manifest, head_manifest

_MAX_DEPTH = 4  # nesting of indexes and referrers
_COSIGN_SUFFIXES = (".sig", ".att", ".sbom")


class _Document(msgspec.Struct, frozen=True):
    manifests: list[Descriptor] = []
    layers: list[Descriptor] = []
    config: Descriptor | None = None


class ImageReplicator:
    """Copies tags between two repositories. `list_children` gives the digests in an index."""

    def __init__(
        self,
        source: Repository,
        target: Repository,
        workers: Workers,
        list_children: Callable[[str], Awaitable[list[str]]],
    ) -> None:
        self._source = source
        self._target = target
        self._pusher = BlobPusher(target, workers)
        self._list_children = list_children
        self._finished_children: set[str] = set()
        self._visited: set[str] = set()  # digests whose referrers were copied

    async def copy_tag(self, tag: str) -> bool:
        """Copy a tag; return False if the target already had it with the same digest.

        Referrers and cosign tags, also of each platform, are copied either way. A referrers
        fallback tag is merged into the target's list instead of replacing it. Raises ErrorResponse,
        Unreachable or DataLoss.
        """
        subject = find_subject_digest(tag)
        if subject and format_fallback_tag(subject) == tag:  # the target may have a list of its own
            referrers = await list_referrers(self._source, subject)
            if referrers.by_tag and referrers.entries:
                return await self._copy_referrers(subject, referrers, _MAX_DEPTH)
        digest = await _resolve_digest(self._source, tag)
        is_new = not digest or digest != await _resolve_digest(self._target, tag)
        if is_new:
            manifest = await fetch_manifest(self._source, tag)
            digest = manifest.descriptor.digest
            await self._copy_content(manifest, _MAX_DEPTH)
            await self._pusher.put_manifest(tag, manifest.data, manifest.descriptor.mediaType)
        await self._copy_referrers(digest, await list_referrers(self._source, digest), _MAX_DEPTH)
        if not find_subject_digest(tag):
            await self._copy_cosign_tags(digest)
            await self._copy_child_signatures(digest)
        return is_new

    async def _copy_child_signatures(self, digest: str) -> None:
        """Copy the referrers and cosign tags of each platform of an index, once per platform."""
        for child in await self._list_children(digest):
            if child not in self._finished_children:
                referrers = await list_referrers(self._source, child)
                await self._copy_referrers(child, referrers, _MAX_DEPTH)
                await self._copy_cosign_tags(child)
                self._finished_children.add(child)

    async def _copy_referrers(self, digest: str, referrers: Referrers, depth: int) -> bool:
        """Copy referrers down to `depth` levels, and add them to the target's referrers list.

        Returns False if the target already had all their manifests.
        """
        is_new = False
        for referrer in referrers.entries if depth else ():
            is_new |= await self._copy_manifest(referrer, 1)
            if referrer.digest in self._visited:
                continue
            self._visited.add(referrer.digest)
            nested = await list_referrers(self._source, referrer.digest)
            is_new |= await self._copy_referrers(referrer.digest, nested, depth - 1)
        if referrers.entries:
            await add_referrers(self._target, digest, referrers.entries)
        return is_new

    async def _copy_cosign_tags(self, digest: str) -> None:
        """Copy cosign's signatures and attestations, whose tags are made of the image's digest."""
        for suffix in _COSIGN_SUFFIXES:
            tag = digest.replace(":", "-") + suffix
            if await _resolve_digest(self._source, tag):
                await self.copy_tag(tag)

    async def _copy_manifest(self, descriptor: Descriptor, depth: int) -> bool:
        """Copy a manifest with its content; return False if the target had it already."""
        if await self._pusher.has_manifest(descriptor.digest):
            return False
        manifest = await fetch_manifest(self._source, descriptor.digest)
        await self._copy_content(manifest, depth)
        await self._pusher.put_manifest(
            descriptor.digest, manifest.data, manifest.descriptor.mediaType
        )
        return True

    async def _copy_content(self, manifest: ManifestBlob, depth: int) -> None:
        """Copy the manifest's missing blobs, and its child manifests down to `depth` levels.

        Skips foreign layers, which have `urls`.
        """
        document = msgspec.json.decode(manifest.data, type=_Document)
        if depth:
            for child in document.manifests:
                await self._copy_manifest(child, depth - 1)
        blobs = [*document.layers, *([document.config] if document.config else [])]
        for child in {blob.digest: blob for blob in blobs}.values():
            if not (child.urls or await self._pusher.has_blob(child.digest)):
                await self._copy_blob(child)

    async def _copy_blob(self, descriptor: Descriptor) -> None:
        def read() -> AsyncGenerator[bytes, None]:
            return stream_blob(self._source, descriptor)

        await self._pusher.upload_stream(descriptor.digest, descriptor.size, read, lambda _: None)


async def _resolve_digest(repository: Repository, tag: str) -> str:
    """Return a tag's digest, or "" if it is missing or forbidden (403).

    Uses HEAD, which doesn't count as a pull.
    """
    try:
        return await head_manifest(repository, tag, strict=True) or ""
    except ErrorResponse as error:
        if is_missing(error) or error.status == 403:  # Artifactory uses 403 for "not found"
            return ""
        raise
