"""A build's result as files, without an image: `type=local`, `type=tar`.

platform-split=true    a directory for each platform (linux_amd64), as for a multi-platform build;
                       false: one directory, in which two platforms must not have the same file
attestation-prefix=P   prefixes the names of provenance.json and sbom.spdx.json
mode=delete            local: other files in the client's destination are deleted
"""

from collections.abc import Mapping
from contextlib import AsyncExitStack
from functools import partial

from sampan.builder.files.directory import DirectoryTree
from sampan.builder.files.trees import FileTree, walk
from sampan.builder.files.virtual_trees import FlatTree, JoinedTree, MergedTree
from sampan.builder.results import ImageState
from sampan.engine.builds.buildkit.export.attester import ExportCall
from sampan.engine.builds.buildkit.export.attributes import is_enabled
from sampan.engine.builds.buildkit.export.file_send import send_bytes, send_files, write_tar
from sampan.engine.builds.buildkit.session.sessions import ClientSessions
from sampan.engine.builds.builds import Builds
from sampan.lib.concurrency.thread_streams import stream_from_thread
from sampan.lib.concurrency.workers import Workers
from sampan.lib.go import gotime
from sampan.lib.structs import BaseComponent
from sampan.lib.tar.reader import TarEntry, TarKind
from sampan.store.trees.diff import write_tree
from sampan.wire.buildkit.control import Exporter


class FilesExporter(BaseComponent, kw_only=True):
    builds: Builds
    sessions: ClientSessions
    workers: Workers

    async def send(self, call: ExportCall) -> None:
        """Send the result's files to the client: as one archive for `tar`, else one by one.

        Mtimes are clamped to the build's epoch. Raises DuplicateFile, and the client's failure.
        """
        caller = await self.sessions.get(call.session)
        epoch_ns = call.result.epoch_ns
        async with AsyncExitStack() as stack:
            tree = await self._build_tree(call, stack)
            if call.exporter.Type == "tar":
                if isinstance(tree, DirectoryTree):
                    write = partial(write_tree, tree.root, max_mtime_ns=epoch_ns)
                else:
                    write = partial(write_tar, tree, epoch_ns)
                await send_bytes(caller, call.exporter_index, stream_from_thread(write))
                return
            delete_others = call.exporter.Attrs.get("mode") == "delete"
            await send_files(
                caller,
                call.exporter_index,
                tree,
                self.workers,
                max_mtime_ns=epoch_ns,
                delete_others=delete_others,
            )

    async def _build_tree(self, call: ExportCall, stack: AsyncExitStack) -> FileTree:
        """Return one tree with the files of all platforms, and their attestations.

        The images remain mounted until `stack` closes. Without platform directories, the
        attestations of several platforms have the platform in their names. Raises DuplicateFile.
        """
        result = call.result
        exporter = call.exporter
        is_split = result.by_platform
        if "platform-split" in exporter.Attrs:
            is_split = is_enabled(exporter, "platform-split")
        trees: dict[str, FileTree] = {}
        for platform, image in result.images.items():
            directory = str(platform).replace("/", "_")
            tree: FileTree = await stack.enter_async_context(
                self.builds.mount_readonly(ImageState(image))
            )
            if result.attested:
                files = partial(_hash_files, tree)
                statements = await self.workers.run(
                    call.attester.attest_files, image, platform, files
                )
                suffix = f".{directory}" if len(result.images) > 1 and not is_split else ""
                attestations = _make_attestation_tree(statements, exporter, suffix)
                tree = await self.workers.run(
                    MergedTree, {directory: tree, "attestations": attestations}
                )
            trees[directory] = tree
        if is_split:
            return JoinedTree(trees)
        if len(trees) == 1:
            return next(iter(trees.values()))
        return await self.workers.run(MergedTree, trees)


def _hash_files(tree: FileTree) -> dict[str, str]:
    """Return the digest of each regular file, by path."""
    return {
        entry.name: tree.digest(entry) for entry in walk(tree, "") if entry.kind is TarKind.REGULAR
    }


def _make_attestation_tree(
    statements: Mapping[str, bytes], exporter: Exporter, suffix: str
) -> FileTree:
    """Return attestations as files named PREFIX + STEM + `suffix` + EXTENSION, with mode 0600."""
    prefix = exporter.Attrs.get("attestation-prefix", "")
    files = FlatTree()
    for name, text in statements.items():
        stem, dot, extension = name.rpartition(".")
        name = f"{prefix}{stem}{suffix}{dot}{extension}"
        now_ns = gotime.now_ns()
        files.add(TarEntry(name=name, mode=0o600, size_bytes=len(text), mtime_ns=now_ns), text)
    return files
