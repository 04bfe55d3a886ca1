"""A build's result as files, without an image: `type=local`, `type=tar`.

platform-split=true    a folder for each platform (linux_amd64), as if several were asked for;
                       false: all in one place, where no file may be that of two platforms
attestation-prefix=P   begins the names of provenance.json and sbom.spdx.json
mode=delete            local: what the client has there besides goes away
"""

from collections.abc import Mapping
from contextlib import AsyncExitStack
from functools import partial

from sampan.builder.files.directory import DirectoryTree
from sampan.builder.files.trees import FileTree, walk
from sampan.builder.files.virtual_trees import FlatTree, JoinedTree, MergedTree
from sampan.builder.results import ImageState
from sampan.engine.builds.buildkit.build_call import BuildResult
from sampan.engine.builds.buildkit.export.attester import Attester
from sampan.engine.builds.buildkit.export.attributes import is_on
from sampan.engine.builds.buildkit.export.file_send import send_bytes, send_files, write_tar
from sampan.engine.builds.buildkit.session.sessions import ClientSessions
from sampan.engine.builds.builds import Builds
from sampan.lib.concurrency.thread_streams import stream_from_thread
from sampan.lib.concurrency.workers import Workers
from sampan.lib.dataclass import dataclass
from sampan.lib.go import gotime
from sampan.lib.tar.reader import TarEntry, TarKind
from sampan.oci.platform import Platform
from sampan.store.images import Image
from sampan.store.trees.diff import write_tree
from sampan.wire.buildkit.control import Exporter


@dataclass(slots=True, kw_only=True, eq=False, repr=False)
class FilesExporter:
    builds: Builds
    sessions: ClientSessions
    workers: Workers

    async def send(
        self,
        result: BuildResult,
        evidence: Attester,
        exporter: Exporter,
        number: int,
        session: str,
    ) -> None:
        """Send the result's files to the client. Raises FileTwice, and the client's failure."""
        caller = await self.sessions.get(session)
        async with AsyncExitStack() as stack:
            tree = await self._join(result, evidence, exporter, stack)
            if exporter.Type == "tar":
                if isinstance(tree, DirectoryTree):
                    write = partial(write_tree, tree.root, latest_ns=result.epoch_ns)
                else:
                    write = partial(write_tar, tree, result.epoch_ns)
                await send_bytes(caller, number, stream_from_thread(write))
                return
            await send_files(
                caller,
                number,
                tree,
                self.workers,
                latest_ns=result.epoch_ns,
                is_whole=exporter.Attrs.get("mode") == "delete",
            )

    async def _join(
        self, result: BuildResult, evidence: Attester, exporter: Exporter, stack: AsyncExitStack
    ) -> FileTree:
        """Return one tree with the files of all platforms, and their attestations."""
        splits = result.by_platform
        if "platform-split" in exporter.Attrs:
            splits = is_on(exporter, "platform-split")
        trees: dict[str, FileTree] = {}
        for platform, image in result.images.items():
            folder = _name_folder(platform)
            tree: FileTree = await stack.enter_async_context(
                self.builds.files_of(ImageState(image))
            )
            if result.attested:
                told = await self.workers.run(self._attest_files, tree, evidence, platform, image)
                suffix = f".{folder}" if len(result.images) > 1 and not splits else ""
                named = _lay_out(told, exporter, suffix)
                tree = await self.workers.run(MergedTree, {folder: tree, "attestations": named})
            trees[folder] = tree
        if splits:
            return JoinedTree(trees)
        if len(trees) == 1:
            return next(iter(trees.values()))
        return await self.workers.run(MergedTree, trees)

    def _attest_files(
        self, tree: FileTree, evidence: Attester, platform: Platform, image: Image
    ) -> dict[str, bytes]:
        """Return the statements about the tree's files, by file name. Blocks."""

        def files() -> dict[str, str]:
            entries = walk(tree, "")
            return {one.name: tree.digest(one) for one in entries if one.kind is TarKind.REGULAR}

        return evidence.tell_of_files(self.builds.images, image, platform, files)


def _name_folder(platform: Platform) -> str:
    """Return a platform's output folder name, such as "linux_amd64"."""
    return str(platform).replace("/", "_")


def _lay_out(statements: Mapping[str, bytes], exporter: Exporter, suffix: str) -> FileTree:
    """Return attestations as files, with the exporter's prefix and `suffix` in their names."""
    prefix, files = exporter.Attrs.get("attestation-prefix", ""), FlatTree()
    for name, text in statements.items():
        stem, dot, ending = name.rpartition(".")
        name, now_ns = f"{prefix}{stem}{suffix}{dot}{ending}", gotime.now_ns()
        files.add(TarEntry(name=name, mode=0o600, size_bytes=len(text), mtime_ns=now_ns), text)
    return files
