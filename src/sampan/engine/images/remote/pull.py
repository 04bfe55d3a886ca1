"""`docker pull`: download an image from a registry into the store.

A pull resolves the name, fetches the config, downloads the layers concurrently (shared with other
pulls), commits the layer chain, adds the image and finally names it.

Nothing is visible until the image's row is committed; until then, leases protect the data from
garbage collection. A failed or cancelled pull deletes its stages. For a retry, complete blobs
remain until the next garbage collection, and partial blobs for a day (fetch_layers.py).

Concurrent pulls of one manifest from one registry share their work. If a mirror fails, the next
endpoint is tried.
"""

import asyncio
import re
import sqlite3
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack

from msgspec import Struct, field

from sampan.engine.images.events import ImageEvents
from sampan.engine.images.layers import LocalLayerFinder
from sampan.engine.images.progress import (
    ProgressReporter,
    ProgressThrottle,
    StorageError,
    make_heading,
    make_status,
    read_progress,
)
from sampan.engine.images.remote.attestations import fetch_attestations
from sampan.engine.images.remote.fetch_layers import (
    DownloadPhase,
    FetchedLayer,
    LayerFetcher,
    LayerState,
)
from sampan.engine.images.remote.layer_tasks import run_concurrently
from sampan.engine.images.remote.source_verification import DiffIdsMismatch, ImageSourceVerifier
from sampan.errors import Denied, SampanError, Unsupported
from sampan.lib.ids import shorten_id
from sampan.oci import image_config
from sampan.oci.descriptor import Descriptor, Platform
from sampan.oci.digest import Digest, InvalidDigest, parse_digest
from sampan.oci.image_config import ImageSpec
from sampan.oci.reference import Reference, parse_reference
from sampan.registry.client import MIRROR_ERRORS
from sampan.registry.keychain import Credentials
from sampan.registry.resolver import (
    MAX_MANIFEST_BYTES,
    ManifestBlob,
    ManifestResolver,
    RemoteManifestNotFound,
    ResolvedManifest,
    fetch_small_blob,
)
from sampan.registry.transfers import Transfers
from sampan.store.images import Image, NoSuchImage
from sampan.store.ingest import IngestedLayer
from sampan.store.leases import Lease
from sampan.store.snapshots import check_depth
from sampan.store.storage import StoreUser
from sampan.wire.progress import Progress

SCRATCH = "scratch"
MAX_ATTEMPTS = 3
_MAX_SUGGESTED_TAGS = 5
_TAG_LIST_TIMEOUT_S = 5.0
_TAG = re.compile(r"\w[\w.-]{0,127}", re.ASCII)


class ImagePullResult(Struct, frozen=True):
    """A pulled image; `is_new` unless the name already referred to it, for any platform."""

    image: Image
    is_new: bool


class Puller(StoreUser, kw_only=True):
    resolver: ManifestResolver
    events: ImageEvents
    fetcher: LayerFetcher
    _pulls: Transfers[Progress, Image] = field(default_factory=Transfers)

    def pull(
        self,
        name: str,
        *,
        tag: str = "",
        platform: Platform | None = None,
        credentials: Credentials,
        verify_source: bool = False,
    ) -> AsyncIterator[Progress]:
        """Pull an image, or all tags if none is named, yielding progress; closing stops it.

        `tag` may be a digest. With `verify_source`, local layers count only if the registry has
        them too (source_verification.py). Publishes a "pull" event. Raises InvalidReference and
        Denied (`scratch`) at once; the iterator raises NotFound, Unreachable, ErrorResponse.
        """
        reference = _parse_pull_name(name, tag)
        return self.pull_reference(
            reference, platform=platform, credentials=credentials, verify_source=verify_source
        )

    def pull_reference(
        self,
        reference: Reference,
        *,
        platform: Platform | None,
        credentials: Credentials,
        verify_source: bool = False,
        resolver: ManifestResolver | None = None,
    ) -> AsyncGenerator[Progress, None]:
        """Pull a parsed name, as `pull` does; `resolver` may replace the registries.

        The last message says whether a newer image was downloaded.
        """

        async def work(report: ProgressReporter) -> None:
            pulled = [
                await self._pull_one(
                    tagged_reference,
                    resolver or self.resolver,
                    platform=platform,
                    credentials=credentials,
                    verify_source=verify_source,
                    report=report,
                )
                for tagged_reference in await self._expand_tags(reference, credentials)
            ]
            is_new = any(result.is_new for result in pulled)
            outcome = "Downloaded newer image" if is_new else "Image is up to date"
            report(make_status(f"Status: {outcome} for {reference.familiar}"))
            self.events.publish_transfer("pull", reference, pulled[0].image if pulled else None)

        return read_progress(work)

    async def _expand_tags(self, reference: Reference, credentials: Credentials) -> list[Reference]:
        """Return the reference itself, or one for each tag of the repository if it has none."""
        if reference.tag is not None or reference.digest is not None:
            return [reference]
        tags = await self.resolver.list_tags(reference, credentials=credentials)
        return [reference.with_tag(tag) for tag in tags]

    async def _pull_one(
        self,
        reference: Reference,
        resolver: ManifestResolver,
        *,
        platform: Platform | None,
        credentials: Credentials,
        verify_source: bool,
        report: ProgressReporter,
    ) -> ImagePullResult:
        """Pull one tag or digest, moving on to the next endpoint when a mirror fails.

        Reports the "Pulling from" heading once, and the digest at the end. The error for a missing
        `latest` gets a hint with other tags.
        """
        failed: list[str] = []  # mirrors
        # Swarm nodes do not support HEAD requests.
        stored = self._find_manifest if resolver is self.resolver else None
        while True:
            try:
                resolved = await resolver.resolve(
                    reference,
                    credentials=credentials,
                    platform=platform,
                    skip_mirrors=failed,
                    find_stored=stored,
                )
            except RemoteManifestNotFound as error:
                if reference.tag == "latest" and not reference.digest and resolver is self.resolver:
                    error.hint = await self._suggest_tags(reference, credentials)
                raise
            if not failed:
                row = reference.digest or reference.tag or ""
                report(make_heading(f"Pulling from {reference.path}", row))
            try:
                with self.leases.hold() as lease:
                    if verify_source:
                        await ImageSourceVerifier(**self.stores).verify(resolved, lease, report)
                    pulled = await self._fetch_and_name(resolved, lease, report)
                report(make_status(f"Digest: {resolved.root.descriptor.digest}"))
                return pulled
            except MIRROR_ERRORS:
                if not resolved.repository.endpoint.mirror:
                    raise
                failed.append(resolved.repository.endpoint.base)

    async def _suggest_tags(self, reference: Reference, credentials: Credentials) -> str:
        """Return a hint with the repository's last five tags, without signatures and attestations.

        Return "" if it has `latest` or no tags, or if listing them fails or times out.
        """
        try:
            async with asyncio.timeout(_TAG_LIST_TIMEOUT_S):
                all_tags = await self.resolver.list_tags(reference, credentials=credentials)
        except (SampanError, TimeoutError):
            return ""
        # Tags that begin with "sha256-" are signatures and attestations, not images.
        tags = [tag for tag in all_tags if _TAG.fullmatch(tag) and not tag.startswith("sha256-")]
        if not tags or "latest" in tags:
            return ""
        more = f" and {len(tags) - _MAX_SUGGESTED_TAGS} more" if tags[_MAX_SUGGESTED_TAGS:] else ""
        examples = ", ".join(tags[-_MAX_SUGGESTED_TAGS:])
        return f"the repository has no latest tag; specify one of its tags: {examples}{more}"

    async def _find_manifest(self, digest: Digest) -> ManifestBlob | None:
        """Return a manifest or index from the store; None if it is missing or oversized."""

        def read() -> ManifestBlob | None:
            is_small = self.content.size(digest) <= MAX_MANIFEST_BYTES
            descriptor = self.images.root_manifests.find_descriptor(digest) if is_small else None
            return ManifestBlob(descriptor, self.content.read(digest)) if descriptor else None

        try:
            return await self.workers.run(read)
        except SampanError:  # it is missing, or another kind of blob
            return None

    async def _fetch_and_name(
        self, resolved: ResolvedManifest, lease: Lease, report: ProgressReporter
    ) -> ImagePullResult:
        """Fetch the image, if missing, and its attestations, then name the image.

        Retries if the image is removed concurrently, and raises NoSuchImage after `MAX_ATTEMPTS`.
        """
        for attempt in range(MAX_ATTEMPTS):
            async with AsyncExitStack() as stack:
                attestations = asyncio.ensure_future(
                    fetch_attestations(resolved, self.content, lease, self.workers)
                )
                stack.push_async_callback(_cancel, attestations)
                image = await self._ensure_image(resolved, report, stack)
                await attestations
                try:
                    return await self.workers.run(self._store_names, resolved, image, lease)
                except NoSuchImage:  # an unnamed local image was removed concurrently
                    if attempt == MAX_ATTEMPTS - 1:
                        raise
        raise AssertionError("no attempt was made")

    def _store_names(
        self, resolved: ResolvedManifest, image: Image, lease: Lease
    ) -> ImagePullResult:
        """Store the registry's manifest and index, and give the image its names. Blocks.

        The image gets the repository digest, and the tag unless it was pulled by digest.
        """
        reference = resolved.reference
        root_digest = resolved.root.descriptor.digest
        for blob in (resolved.manifest_blob, resolved.root):
            lease.add_content(blob.descriptor.digest)
            self.content.put(blob.data, blob.descriptor.digest)
        previous = self.images.find_named(reference)
        previous_images = (
            []
            if previous is None
            else [previous.image, *self.images.list_other_platforms(previous)]
        )
        self.images.publish(
            root_digest,
            {resolved.manifest_blob.descriptor.digest: image.id},
            tags=[reference] if reference.digest is None else [],
            repositories=[reference.name],
        )
        return ImagePullResult(image, all(old.id != image.id for old in previous_images))

    async def _ensure_image(
        self, resolved: ResolvedManifest, report: ProgressReporter, stack: AsyncExitStack
    ) -> Image:
        """Return the image, fetching it if missing or joining a concurrent pull's fetch.

        A stored image with a wrong blob is fetched again, which also repairs the images built on
        it. `stack` holds the download's lease.
        """
        try:
            stored = await self.workers.run(self.images.get, resolved.manifest.config.digest)
        except NoSuchImage:
            stored = None
        if stored is not None and (
            stored.layers == resolved.manifest.layers
            or not await self.workers.run(self.images.list_wrong_layers, stored)
        ):
            return stored

        async def work(publish: ProgressReporter, resources: AsyncExitStack) -> Image:
            lease = resources.enter_context(self.leases.hold())
            image = await self._fetch_image(resolved, publish, lease)
            if stored is not None:
                await self.workers.run(self.images.ensure_verified, stored, lease)
            return image

        key = f"{resolved.repository.endpoint.base} {resolved.manifest_blob.descriptor.digest}"
        transfer = await stack.enter_async_context(self._pulls.join(key, work, report))
        return await transfer.wait()

    async def _fetch_image(
        self, resolved: ResolvedManifest, report: ProgressReporter, lease: Lease
    ) -> Image:
        """Fetch and check the config, then download the layers and store the unnamed image.

        Raises the errors of `_check_config`, and StorageError for a disk or database error.
        """
        config = await fetch_small_blob(resolved.repository, resolved.manifest.config)
        spec = image_config.decode(config)
        _check_config(spec, resolved.manifest.layers)
        try:
            return await self._store_image(resolved, config, spec, report, lease)
        except (OSError, sqlite3.Error) as error:
            raise StorageError(what="failed to store image", error=error) from error

    async def _store_image(
        self,
        resolved: ResolvedManifest,
        config: bytes,
        spec: ImageSpec,
        report: ProgressReporter,
        lease: Lease,
    ) -> Image:
        """Download and unpack the missing layers, then add the image to the store.

        Reports "Pull complete" for each downloaded layer. Uncommitted stages are deleted.
        """
        remote_layers = resolved.manifest.layers
        diff_ids = spec.rootfs.diff_ids
        local_blobs = await self.workers.run(
            LocalLayerFinder(**self.stores).find, spec, remote_layers, lease
        )
        layers = tuple(
            local or layer for local, layer in zip(local_blobs, remote_layers, strict=True)
        )
        async with AsyncExitStack() as stack:
            fetched = await self._fetch_layers(resolved, local_blobs, report, stack)
            staged = {
                diff_id: claimed
                for diff_id, layer in zip(diff_ids, fetched, strict=True)
                if layer is not None and (claimed := layer.claim(diff_id)) is not None
            }
            stack.push_async_callback(self._drop_stages, staged)  # drops only uncommitted stages
            usage = await self.workers.run(
                self.unpacker.ensure_unpacked, diff_ids, layers, lease=lease, staged=staged
            )
            for layer, descriptor in zip(fetched, layers, strict=True):
                if layer is not None:
                    report(make_status("Pull complete", shorten_id(descriptor.digest)))
            return await self.workers.run(
                self._commit, resolved, config, layers, usage.size_bytes, lease
            )

    async def _drop_stages(self, staged: dict[Digest, IngestedLayer]) -> None:
        """Delete the unpacked files of the layers that weren't committed."""
        for layer in staged.values():
            await self.workers.run(self.snapshots.drop_stage, layer.stage)

    def _commit(
        self,
        resolved: ResolvedManifest,
        config: bytes,
        layers: Sequence[Descriptor],
        size_bytes: int,
        lease: Lease,
    ) -> Image:
        """Store the manifest and add the image's row: the commit point of a pull."""
        manifest = resolved.manifest_blob
        lease.add_content(manifest.descriptor.digest)
        lease.add_content(resolved.manifest.config.digest)
        self.content.put(manifest.data, manifest.descriptor.digest)
        return self.images.add(config, layers, size_bytes=size_bytes, manifest=manifest.descriptor)

    async def _fetch_layers(
        self,
        resolved: ResolvedManifest,
        local_blobs: Sequence[Descriptor | None],
        report: ProgressReporter,
        stack: AsyncExitStack,
    ) -> list[FetchedLayer | None]:
        """Download the missing layers concurrently; the result has None for local layers.

        First reports "Already exists" or "Pulling fs layer" for every layer.
        """
        layers = resolved.manifest.layers
        for layer, local in zip(layers, local_blobs, strict=True):
            report(
                make_status(
                    "Already exists" if local else "Pulling fs layer", shorten_id(layer.digest)
                )
            )
        fetched: list[FetchedLayer | None] = [None] * len(layers)

        async def fetch(index: int) -> None:
            layer = layers[index]
            watch = _make_watcher(layer, report)
            fetched[index] = await self.fetcher.fetch(stack, resolved.repository, layer, watch)

        await run_concurrently(
            [index for index, local in enumerate(local_blobs) if not local], fetch
        )
        return fetched


def _make_watcher(layer: Descriptor, report: ProgressReporter) -> Callable[[LayerState], None]:
    """Return a callback that shows a layer's states in its progress row.

    Download bars are rate-limited, and completion is followed by a full "Extracting" bar.
    """
    bars = ProgressThrottle(report)
    row = shorten_id(layer.digest)

    def watch(state: LayerState) -> None:
        if state.phase is DownloadPhase.DOWNLOADING:
            bars.show(state.phase, row, state.done_bytes, layer.size)
            return
        report(make_status(state.phase, row))
        if state.phase is DownloadPhase.COMPLETE:  # the layer was extracted while downloading
            bars.show("Extracting", row, layer.size, layer.size)

    return watch


def _parse_pull_name(name: str, tag: str) -> Reference:
    """Combine the API's `fromImage` and `tag` (a tag or digest). Raises Denied for `scratch`.

    A nonempty `tag` replaces the tag in the name. Raises InvalidReference for an invalid name.
    """
    reference = parse_reference(name.removesuffix(":"))
    if tag:
        try:
            reference = reference.without_tag().with_digest(parse_digest(tag))
        except InvalidDigest:
            reference = reference.without_tag().with_tag(tag)
    if reference.familiar_name == SCRATCH:
        raise Denied(f"'{SCRATCH}' is a reserved name")
    return reference


async def _cancel(task: asyncio.Future[None]) -> None:
    """Cancel a task and wait until it has finished."""
    task.cancel()
    await asyncio.wait([task])


def _check_config(spec: ImageSpec, layers: Sequence[Descriptor]) -> None:
    """Check an image's config against its manifest's layers.

    Raises Unsupported if it is not for Linux, the error of `check_depth` if it has too many layers,
    and DiffIdsMismatch if the layer counts differ.
    """
    if spec.os not in {"", "linux"}:
        raise Unsupported(f'image operating system "{spec.os}" cannot be used on this platform')
    check_depth(len(layers))
    if len(spec.rootfs.diff_ids) != len(layers):
        raise DiffIdsMismatch
