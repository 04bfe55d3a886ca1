"""`docker import`, `load` and `save`: images as archives."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import aclosing

from msgspec import Struct

from sampan.engine.images.changes import apply_changes
from sampan.engine.images.events import ImageEvents
from sampan.engine.images.new_layer import LayerAdder
from sampan.engine.images.progress import (
    ProgressReporter,
    ProgressThrottle,
    StorageError,
    make_status,
    make_stream,
    read_progress,
)
from sampan.engine.images.remote.url_archive import (
    RemoteArchive,
    RemoteArchives,
    normalize_url,
)
from sampan.engine.images.tag import Tagger, parse_new_name
from sampan.errors import InvalidArgument, SampanError
from sampan.lib.concurrency.thread_streams import DirectSink, stream_from_thread, stream_to_thread
from sampan.lib.go import gotime
from sampan.lib.ids import shorten_id
from sampan.lib.web.url_secrets import redact_address
from sampan.oci.descriptor import Platform
from sampan.oci.digest import Digest
from sampan.oci.image_config import History, ImageRunConfig, ImageSpec
from sampan.oci.platform import host_platform
from sampan.oci.reference import HexRepositoryName, InvalidReference, Reference, parse_reference
from sampan.store.images import Image, NamedImage, NoSuchImage
from sampan.store.layout.load import ImageLoader, LoadedImage
from sampan.store.layout.save import ImageSaver
from sampan.store.layout.save_published import PublishedCopy, find_published_copy
from sampan.store.storage import StoreUser
from sampan.wire.progress import Progress, make_error_message


class _ImportPlan(Struct, frozen=True):
    """The config, history and name of an image that is being imported."""

    spec: ImageSpec
    entry: History
    reference: Reference | None


class Importer(StoreUser, kw_only=True):
    archives: RemoteArchives
    tagger: Tagger
    events: ImageEvents

    async def import_(
        self,
        chunks: AsyncIterator[bytes],
        *,
        repo: str = "",
        tag: str = "",
        changes: Sequence[str] = (),
        message: str = "",
        platform: Platform | None = None,
    ) -> AsyncIterator[Progress]:
        """Create a one-layer image from a file system archive; yield only its ID as progress.

        Names the image if `repo` is given, and publishes "import". Raises InvalidArgument and
        StorageError.
        """
        plan = _plan_import(
            "-", repo=repo, tag=tag, changes=changes, message=message, platform=platform
        )
        image = await self._store(chunks, plan)
        yield make_status(image.id)

    async def import_url(
        self,
        source: str,
        *,
        repo: str = "",
        tag: str = "",
        changes: Sequence[str] = (),
        message: str = "",
        platform: Platform | None = None,
    ) -> AsyncIterator[Progress]:
        """Create a one-layer image from the file system archive at a URL, as `import_` does.

        Yields "Downloading from", "Importing" bars and the image's ID. Also raises the errors of
        `RemoteArchives.open`.
        """
        plan = _plan_import(
            source, repo=repo, tag=tag, changes=changes, message=message, platform=platform
        )
        url = normalize_url(source)

        async def work(report: ProgressReporter) -> None:
            async with self.archives.open(url) as archive:
                report(make_status(f"Downloading from {redact_address(url)}"))
                image = await self._store(_count_progress(archive, report), plan)
            report(make_status(image.id))

        async with aclosing(read_progress(work)) as items:
            async for item in items:
                yield {key: value for key, value in item.items() if value != "" or key != "id"}

    async def _store(self, chunks: AsyncIterator[bytes], plan: _ImportPlan) -> Image:
        """Store a tar stream as an image of one layer, name it, and publish "import".

        Raises StorageError for an OSError.
        """
        try:
            image = await LayerAdder(**self.stores).create_from_stream(
                chunks, plan.spec, plan.entry
            )
        except OSError as error:
            raise StorageError(what="failed to store image", error=error) from error
        if plan.reference is not None:
            await self.tagger.apply_tag(image, plan.reference)
        self.events.publish_named("import", image, image.id)
        return image


class Loader(StoreUser, kw_only=True):
    events: ImageEvents

    async def load(
        self,
        chunks: AsyncIterator[bytes],
        *,
        quiet: bool = False,
        platforms: Sequence[Platform] = (),
    ) -> AsyncGenerator[Progress, None]:
        """Load an archive's images, or only those of `platforms`, yielding progress.

        Publishes a "load" event for each image. A failure is not raised but yielded as the last
        message, where clients look for it.
        """

        async def work(report: ProgressReporter) -> None:
            on_layer = None if quiet else make_layer_progress_callback(report)
            loaded = await stream_to_thread(
                chunks, lambda source: ImageLoader(**self.stores).load(source, on_layer, platforms)
            )
            for loaded_image in loaded:
                self.events.publish_named("load", loaded_image.image, loaded_image.image.id)
                for line in _describe_loaded(loaded_image):
                    report(make_stream(line))

        async with aclosing(read_progress(work)) as items:
            try:
                async for item in items:
                    yield item
            except SampanError as error:
                yield make_error_message(error.message)
            except OSError as error:
                yield make_error_message(
                    StorageError(what="failed to load image", error=error).message
                )


class Saver(StoreUser, kw_only=True):
    events: ImageEvents

    async def save(
        self,
        names: Sequence[str],
        platforms: Sequence[Platform] = (),
        sink: DirectSink | None = None,
    ) -> AsyncGenerator[bytes, None]:
        """Yield one archive of the named images, or only of their `platforms`.

        Raises NoSuchImage, PlatformMismatch and WrongLayerBlob before the first byte. Publishes a
        "save" event for each image after the last byte.
        """
        requested = await self.workers.run(self._resolve, names, platforms)
        plain, published = await self.workers.run(self._split_by_format, requested)
        saver = ImageSaver(self.content)
        async with aclosing(
            stream_from_thread(lambda out: saver.save(plain, out, published), sink)
        ) as chunks:
            async for chunk in chunks:
                yield chunk
        for named_image, _ in requested:
            self.events.publish_named("save", named_image.image, named_image.image.id)

    def _split_by_format(
        self, requested: Sequence[tuple[NamedImage, list[Reference]]]
    ) -> tuple[list[tuple[Image, list[Reference]]], list[PublishedCopy]]:
        """Split images into those written with plain layers and those copied as published."""
        plain = []
        published = []
        for named_image, references in requested:
            copy = find_published_copy(self.images, self.content, named_image, references)
            if copy is None:
                with self.leases.hold() as lease:
                    image = self.images.ensure_verified(named_image.image, lease)
                plain.append((image, references))
            else:
                published.append(copy)
        return plain, published

    def _resolve(
        self, names: Sequence[str], platforms: Sequence[Platform]
    ) -> list[tuple[NamedImage, list[Reference]]]:
        """Return each requested image once, with the names under which it was requested."""
        by_image: dict[tuple[Digest, Digest | None], tuple[NamedImage, list[Reference]]] = {}
        for name in names:
            for named_image, reference in self._resolve_one(name):
                for variant in self._select_platforms(name, named_image, platforms):
                    key = variant.image.id, variant.root_digest
                    _, references = by_image.setdefault(key, (variant, []))
                    if reference is not None and reference not in references:
                        references.append(reference)
        return list(by_image.values())

    def _select_platforms(
        self, name: str, named_image: NamedImage, platforms: Sequence[Platform]
    ) -> list[NamedImage]:
        """Return the image's variant for each platform, or the image if none is given."""
        variants = [
            self.images.select_platform(name, named_image, platform) for platform in platforms
        ]
        return [
            NamedImage(variant.image, self.images.root_manifests.find_platform_manifest(variant))
            for variant in variants
        ] or [named_image]

    def _resolve_one(self, name: str) -> list[tuple[NamedImage, Reference | None]]:
        """Return the images that a name refers to: without a tag, all tags of its repository.

        Each comes with its tag, or None if it was named by id or digest. Raises NoSuchImage.
        """
        try:
            reference = parse_reference(name)
        except (InvalidReference, HexRepositoryName):
            return [(self.images.resolve_named(name), None)]
        if reference.tag is None and reference.digest is None:
            tagged = [
                (resolved, other)
                for others in self.images.list_all_tags().values()
                for other in others
                if other.name == reference.name and (resolved := self.images.find_named(other))
            ]
            if tagged:
                return sorted(tagged, key=lambda pair: str(pair[1]))
        elif named_image := self.images.find_named(reference):
            return [(named_image, reference if reference.digest is None else None)]
        try:
            return [(self.images.resolve_named(name), None)]
        except NoSuchImage:
            raise NoSuchImage(name) from None


def make_layer_progress_callback(report: ProgressReporter) -> Callable[[str, int, int], None]:
    """Return a callback that reports rate-limited `Loading layer` bars from a thread."""
    loop = asyncio.get_running_loop()

    def report_from_thread(item: Progress) -> None:
        loop.call_soon_threadsafe(report, item)

    bars = ProgressThrottle(report_from_thread)

    def show(name: str, done_bytes: int, total: int) -> None:
        parts = name.split("/")
        row = shorten_id(parts[-2] if parts[-1] == "layer.tar" and len(parts) > 1 else parts[-1])
        bars.show("Loading layer", row, done_bytes, total)

    return show


async def _count_progress(archive: RemoteArchive, report: ProgressReporter) -> AsyncIterator[bytes]:
    """Yield an archive's chunks, and report their progress."""
    bars = ProgressThrottle(report)
    done_bytes = 0
    async for chunk in archive.chunks:
        done_bytes += len(chunk)
        bars.show("Importing", "", done_bytes, archive.size_bytes)
        yield chunk


def _plan_import(
    source: str,
    *,
    repo: str,
    tag: str,
    changes: Sequence[str],
    message: str,
    platform: Platform | None,
) -> _ImportPlan:
    """Build the config, history entry and name of the image that an import creates.

    The defaults are the host's platform and the comment "Imported from SOURCE", without
    credentials. Raises InvalidArgument for a bad name or change, or an OS other than Linux.
    """
    reference = _parse_import_name(repo, tag) if repo else None
    target = platform or host_platform()
    if target.os != "linux":
        raise InvalidArgument("operating system is not supported")
    created = gotime.format_ns(gotime.now_ns())
    comment = message or f"Imported from {redact_address(source)}"
    spec = ImageSpec(
        architecture=target.architecture,
        os=target.os,
        variant=target.variant,
        created=created,
        comment=comment,
        config=apply_changes(ImageRunConfig(), changes),
    )
    return _ImportPlan(spec, History(created=created, comment=comment), reference)


def _parse_import_name(repo: str, tag: str) -> Reference:
    """Parse an imported image's name as `parse_new_name` does.

    Raises InvalidArgument for a digest.
    """
    reference = parse_reference(repo)
    if reference.digest is not None:
        raise InvalidArgument("cannot import digest reference")
    return parse_new_name(repo, tag)


def _describe_loaded(loaded: LoadedImage) -> list[str]:
    """Return the lines that `load` prints for an image: the names it took over, then each name.

    An image without names gets only "Loaded image ID".
    """
    lines = [
        f"The image {reference.familiar} already exists, renaming the old one with ID {old_id} "
        "to empty string\n"
        for reference, old_id in loaded.replaced
    ]
    lines += [f"Loaded image: {reference.familiar}\n" for reference in loaded.references]
    return lines if loaded.references else [f"Loaded image ID: {loaded.image.id}\n"]
