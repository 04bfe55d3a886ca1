"""The registry client for `imagetools` and `manifest`, which uses the user's credentials.

The engine is not involved. A blob is streamed through the client only if the registry cannot mount
it from the source repository.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial

import msgspec

from sampan.cli.commands.imagetools.index import DescriptorJson, IndexSource
from sampan.cli.context import Context
from sampan.cli.credentials import find_credentials
from sampan.lib.concurrency.workers import Workers
from sampan.lib.jsontext import NotJson, decode
from sampan.lib.web.proxies import read_proxies
from sampan.oci.descriptor import Descriptor, Platform
from sampan.oci.digest import Digest, parse_digest
from sampan.oci.manifest import Index, check_index_depth, parse_manifest
from sampan.oci.mediatypes import MANIFESTS
from sampan.oci.platform import normalize_platform
from sampan.oci.reference import Reference
from sampan.registry.client import PUSH_ACTIONS, Registries, Repository
from sampan.registry.fetcher import stream_blob
from sampan.registry.pusher import BlobPusher
from sampan.registry.resolver import (
    ManifestBlob,
    ManifestResolver,
    fetch_manifest,
    fetch_small_blob,
)
from sampan.registry.settings import RegistrySettings


class RemoteImages:
    """Access to images in registries. Create an instance with `open_registries`."""

    def __init__(self, context: Context, registries: Registries) -> None:
        self._context = context
        self._registries = registries

    async def resolve(self, reference: Reference) -> tuple[Repository, ManifestBlob]:
        """Fetch a reference's manifest or index. Raises NotFound or a registry error."""
        resolver = ManifestResolver(self._registries)
        return await resolver.fetch_root(
            reference, credentials=find_credentials(self._context.config, reference)
        )

    async def fetch_source(self, reference: Reference, overrides: DescriptorJson) -> IndexSource:
        """Fetch a source for an index; `overrides` replaces fields of its descriptor.

        An image's descriptor gets the platform from its config; a platform in `overrides` is merged
        over it.
        """
        repository, blob = await self.resolve(reference)
        entry: DescriptorJson = {**msgspec.to_builtins(blob.descriptor), **overrides}
        if blob.descriptor.mediaType in MANIFESTS:
            entry["platform"] = {
                **await self._fetch_platform(repository, blob),
                **entry.get("platform", {}),
            }
        return IndexSource(entry, blob.data)

    async def _fetch_platform(self, repository: Repository, blob: ManifestBlob) -> dict[str, str]:
        """Return the image's normalized platform without empty fields; {} for an artifact."""
        config = await self.fetch_config(repository, blob.data)
        try:
            platform = normalize_platform(msgspec.convert(config, Platform))
        except msgspec.ValidationError:
            return {}  # an artifact
        return {name: value for name, value in msgspec.to_builtins(platform).items() if value}

    @staticmethod
    async def fetch_config(repository: Repository, manifest: bytes) -> dict[str, object]:
        """Fetch an image's configuration; return {} for an index or an artifact without one."""
        parsed = parse_manifest(manifest)
        if isinstance(parsed, Index):
            return {}
        try:
            config = decode(await fetch_small_blob(repository, parsed.config))
        except NotJson:
            return {}
        return config if isinstance(config, dict) else {}

    async def copy(self, digest: str, source: Reference, target: Reference) -> None:
        """Copy an image with its blobs, or an index with its images, to the target's repository."""
        source_repo, _ = await self.resolve(source.without_tag().with_digest(Digest(digest)))
        mount_from = source.path if source.domain == target.domain else ""
        await _copy_manifest(
            source_repo, await self._open_pusher(target), Digest(digest), mount_from
        )

    async def push_manifest(self, target: Reference, data: bytes, media_type: str) -> None:
        """Push a manifest or index under the target's tag, by default `latest`."""
        pusher = await self._open_pusher(target)
        await pusher.put_manifest(target.tag or "latest", data, media_type)

    async def _open_pusher(self, target: Reference) -> BlobPusher:
        credentials = find_credentials(self._context.config, target)
        repository = await self._registries.open_repository(
            target, credentials, actions=PUSH_ACTIONS
        )
        return BlobPusher(repository, Workers())


@asynccontextmanager
async def open_registries(
    context: Context, insecure: Sequence[Reference] = ()
) -> AsyncIterator[RemoteImages]:
    """Open a registry client that uses TLS, except for loopback and `insecure` registries."""
    domains = tuple({reference.domain for reference in insecure})
    proxies = read_proxies(context.environment)
    registries = Registries(RegistrySettings(insecure=domains, proxies=proxies))
    try:
        yield RemoteImages(context, registries)
    finally:
        await registries.close()


async def _copy_manifest(
    source_repo: Repository, pusher: BlobPusher, digest: Digest, mount_from: str, depth: int = 1
) -> None:
    """Copy a manifest and its content unless it exists; try to mount blobs from `mount_from`."""
    if await pusher.has_manifest(digest):
        return
    blob = await fetch_manifest(source_repo, digest)
    parsed = parse_manifest(blob.data, blob.descriptor.mediaType)
    if isinstance(parsed, Index):
        check_index_depth(depth)
        for entry in parsed.manifests:
            await _copy_manifest(source_repo, pusher, entry.digest, mount_from, depth + 1)
    else:
        await _copy_blobs(source_repo, pusher, (*parsed.layers, parsed.config), mount_from)
    await pusher.put_manifest(digest, blob.data, blob.descriptor.mediaType)


async def _copy_blobs(
    source_repo: Repository, pusher: BlobPusher, blobs: Sequence[Descriptor], mount_from: str
) -> None:
    """Copy missing blobs between repositories, first trying a mount from `mount_from`.

    Foreign layers, which have `urls`, are skipped.
    """
    for blob in blobs:
        digest = parse_digest(blob.digest)
        if blob.urls or await pusher.has_blob(digest):
            continue  # clients download a foreign layer from its `urls`
        if mount_from and await pusher.mount(digest, mount_from):
            continue
        chunks = partial(stream_blob, source_repo, blob)
        await pusher.upload_stream(digest, blob.size, chunks, lambda _: None)
